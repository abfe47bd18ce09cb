"""The figures of a drill, computed from its ledger, and the verdict on them. Pure."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial
from itertools import chain
from operator import sub

from haop.drills.ledger import Effects, Ledger, Log, Outcome, Restoration, effects
from haop.model.config.drills import Objectives

_RESOLUTION = 0.0001  # waits are counted in steps of this many seconds

# With fewer acknowledged writes before the fault, lost writes cannot be measured.
ENOUGH_WRITES = 20


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientFigures:
    """The figures of one client, from its first success to the end of the drill.

    A client intends one operation at each tick of its pace, even while it is blocked (no coordinated omission). The
    latency of a tick lasts until the first success of an operation begun at or after that tick, or, if none succeeds,
    until the end of the drill.
    """

    client: str
    intended: int = 0  # the number of ticks
    succeeded: int = 0
    gap_seconds: float = 0.0  # the longest time without a success
    gap_ended: bool = True  # False if the gap lasted until the end of the drill
    calm_gap_seconds: float | None = None  # the longest gap before the fault; None without a success by then
    wait_p50_seconds: float = 0.0
    wait_p99_seconds: float = 0.0


def client_figures(log: Log, *, fault_at: float, until: float, surviving: bool = False) -> ClientFigures:
    """The figures of a client.

    Args:
        log: the client's operations.
        fault_at: when the fault began.
        until: the end of the drill; a later success does not count.
        surviving: count a write as a success only if its row was read back.
    """
    if not len(log):
        return ClientFigures(client=log.client)
    waits, succeeded, gap, baseline_gap = Counter[int](), 0, 0.0, None
    tick = last = log.begun_at
    for begun, ended in log.successes(surviving=surviving):
        if ended > until:
            break
        if succeeded == 0:
            tick, last = begun, ended
        succeeded += 1
        gap, last = max(gap, ended - last), ended
        if ended <= fault_at:
            baseline_gap = gap
        while tick <= begun:
            waits[int((ended - tick) / _RESOLUTION)] += 1
            tick += log.pace
    while tick < until:
        waits[int((until - tick) / _RESOLUTION)] += 1
        tick += log.pace
    return ClientFigures(
        client=log.client,
        intended=waits.total(),
        succeeded=succeeded,
        gap_seconds=max(gap, until - last),
        gap_ended=gap >= until - last,
        calm_gap_seconds=baseline_gap,
        wait_p50_seconds=_percentile(waits, 0.5),
        wait_p99_seconds=_percentile(waits, 0.99),
    )


def _percentile(waits: Counter[int], share: float) -> float:
    """The percentile by the nearest-rank method."""
    left = share * waits.total()
    for wait, count in sorted(waits.items()):
        left -= count
        if left <= 0:
            return wait * _RESOLUTION
    return 0.0  # the drill ended with its first operation


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurement:
    """The figures of a drill. None: not measurable, which is never a good result."""

    write_recovery_seconds: float | None
    longest_write_gap_seconds: float | None  # without a write of any client; it may last until the end
    read_recovery_seconds: float | None
    redundancy_seconds: float | None
    acknowledged_before_fault: int
    acknowledged_writes: int
    indeterminate_writes: int
    refused_writes: int
    lost: tuple[int, ...]
    recovered: tuple[int, ...]
    unexpected: tuple[int, ...]
    old_primary: tuple[int, ...]  # acknowledged by the old primary after the promotion
    # Reports of earlier versions do not have these.
    writers: tuple[ClientFigures, ...] = ()
    readers: tuple[ClientFigures, ...] = ()
    scripts: tuple[ClientFigures, ...] = ()  # statements of the operator; not judged, because they may take long
    pause_seconds: float | None = None  # the longest stall of haop itself
    doubts: tuple[str, ...] = ()  # reasons why the fault may not have happened as intended
    cut_short: str = ""  # why the drill was aborted before the cluster had reacted
    effects: Effects = field(default_factory=Effects)  # transaction anomalies
    restoration: Restoration | None = None  # of a drill that restores a backup

    @property
    def worst_writer(self) -> ClientFigures | None:
        """The writer that had to wait longest."""
        return max(self.writers, key=lambda client: client.gap_seconds, default=None)

    @property
    def worst_reader(self) -> ClientFigures | None:
        """The reader that had to wait longest."""
        return max(self.readers, key=lambda client: client.gap_seconds, default=None)


def measure(ledger: Ledger) -> Measurement:
    """Compare the acknowledged writes with the rows that were read back."""
    counts, lost, recovered, split_brain = dict.fromkeys(Outcome, 0), [], [], []
    before, first = 0, None
    for write in chain.from_iterable([*ledger.writers, ledger.pinned]):
        counts[write.outcome] += 1
        if write.outcome is not Outcome.ACKNOWLEDGED:
            if write.survived:
                recovered.append(write.id)
            continue
        before += write.ended <= ledger.fault_at
        # A write that began before the promotion may still be acknowledged after it.
        if ledger.promoted_at is not None and write.node == ledger.old_primary and write.begun > ledger.promoted_at:
            split_brain.append(write.id)
        if not write.survived:
            lost.append(write.id)
        elif write.ended > ledger.fault_at and write.node != ledger.old_primary:
            first = write.ended if first is None else min(first, write.ended)
    if ledger.fails_over:
        writes = None if first is None else first - ledger.fault_at
        reads = _read_recovery(ledger.readers, ledger.fault_at)
    else:
        writes, reads = _interruption(ledger, ledger.writers), _interruption(ledger, ledger.readers)
    figures = partial(client_figures, fault_at=ledger.fault_at, until=ledger.ended_at)
    return Measurement(
        write_recovery_seconds=writes,
        longest_write_gap_seconds=_longest_gap(ledger),
        read_recovery_seconds=reads,
        redundancy_seconds=None if ledger.redundant_at is None else ledger.redundant_at - ledger.fault_at,
        acknowledged_before_fault=before,
        acknowledged_writes=counts[Outcome.ACKNOWLEDGED],
        indeterminate_writes=counts[Outcome.INDETERMINATE],
        refused_writes=counts[Outcome.REFUSED],
        lost=tuple(sorted(lost)),
        recovered=tuple(sorted(recovered)),
        unexpected=tuple(sorted(ledger.unexpected)),
        old_primary=tuple(sorted(split_brain)),
        writers=tuple(figures(log, surviving=True) for log in ledger.writers),
        scripts=tuple(map(figures, ledger.scripts)),
        readers=tuple(figures(log) for log in ledger.readers),
        pause_seconds=figures(ledger.idle).gap_seconds,
        doubts=(*_unconfirmed_fault(ledger), *ledger.doubts),
        cut_short=ledger.cut_short,
        effects=effects(ledger),
        restoration=ledger.restoration,
    )


def acknowledged_per_bucket(ledger: Ledger, *, start: float, end: float, buckets: int) -> tuple[int, ...]:
    """How many writes any server acknowledged in each of `buckets` equal spans, to clients that follow the primary."""
    counts = [0] * buckets
    width = (end - start) / buckets or 1.0
    for log in ledger.writers:
        for _, ended in log.successes(surviving=False):
            if start <= ended < end:
                counts[int((ended - start) / width)] += 1
    return tuple(counts)


def _longest_gap(ledger: Ledger) -> float | None:
    ended = sorted(ended for log in ledger.writers for _, ended in log.successes(surviving=True))
    return max(map(sub, [*ended[1:], max(ledger.ended_at, ended[-1])], ended, strict=False)) if ended else None


def _read_recovery(readers: Sequence[Log], fault_at: float) -> float | None:
    """Seconds from the fault to the first successful read after the last failed one; 0.0 if none failed."""
    failed_at, reads = None, 0
    for read in chain.from_iterable(readers):
        if read.ended >= fault_at:
            reads += 1
            if read.outcome is not Outcome.ACKNOWLEDGED:
                failed_at = read.begun if failed_at is None else max(failed_at, read.begun)
    if failed_at is None:
        return 0.0 if reads else None
    successes = chain.from_iterable(log.successes(surviving=False) for log in readers)
    recovered_at = min((ended for begun, ended in successes if begun >= failed_at), default=None)
    return None if recovered_at is None else recovered_at - fault_at


def _interruption(ledger: Ledger, logs: Sequence[Log]) -> float | None:
    """The longest time from a client's first failure to its next success, or to the end; 0.0 if none failed.

    None if no operation ended after the fault.
    """
    longest, number = 0.0, 0
    for log in logs:
        since = None
        for each in log:
            if each.ended < ledger.fault_at or each.ended > ledger.ended_at:
                continue
            number += 1
            if each.outcome is not Outcome.ACKNOWLEDGED:
                since = each.begun if since is None else since
            elif since is not None:
                longest, since = max(longest, each.ended - since), None
        if since is not None:
            longest = max(longest, ledger.ended_at - since)
    return longest if number else None


def _unconfirmed_fault(ledger: Ledger) -> tuple[str, ...]:
    """One reason for each witness that did not observe the fault."""
    seen = {moment.source for moment in ledger.moments if moment.node == ledger.target and moment.at >= ledger.fault_at}
    return tuple(
        f"the fault is not proven: the {each} did not notice it" for each in ledger.witnesses if each not in seen
    )


class Result(StrEnum):
    """The result of a drill.

    Inconclusive: something could not be measured, which is never a success.
    """

    PASSED = "passed"
    MISSED = "missed"
    INCONCLUSIVE = "inconclusive"


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of a drill, with the reasons unless it passed."""

    result: Result
    reasons: tuple[str, ...] = ()


def judge(measured: Measurement, objectives: Objectives) -> Verdict:
    """Compare a measurement with the objectives."""
    violations, unmeasured = tuple(_violations(measured, objectives)), tuple(_measurement_problems(measured))
    if violations and unmeasured:  # a proven violation outranks an incomplete measurement
        return Verdict(Result.MISSED, (*violations, *unmeasured))
    if unmeasured:
        return Verdict(Result.INCONCLUSIVE, unmeasured)
    slow = tuple(_missed_recovery_times(measured, objectives))
    # A stall of haop itself can only make the figures worse.
    pause = measured.pause_seconds or 0.0
    if slow and not violations and not tuple(_missed_recovery_times(measured, objectives, less=pause)):
        reason = f"the test clients were paused for {pause:.2f} s, which may be the reason: is this machine overloaded?"
        return Verdict(Result.INCONCLUSIVE, (*slow, reason))
    return Verdict(Result.MISSED, (*slow, *violations)) if slow or violations else Verdict(Result.PASSED)


def _measurement_problems(measured: Measurement) -> Iterator[str]:
    if measured.acknowledged_before_fault < ENOUGH_WRITES:
        before = measured.acknowledged_before_fault
        yield f"only {before} writes acknowledged before the fault (minimum {ENOUGH_WRITES})"
    if measured.unexpected:
        yield f"{len(measured.unexpected)} unexpected rows, which no client wrote: the measurement is unreliable"
    if measured.read_recovery_seconds is None and not any(client.intended for client in measured.readers):
        yield "no read after the fault"
    for client in (*measured.writers, *measured.readers):
        if not client.intended:
            yield f"{client.client} did nothing"
    yield from measured.doubts


def _missed_recovery_times(measured: Measurement, objectives: Objectives, *, less: float = 0.0) -> Iterator[str]:
    """The recovery time objectives that were missed, even with `less` seconds subtracted from each figure."""
    write, read = measured.write_recovery_seconds, measured.read_recovery_seconds
    writes_within, reads_within = objectives.write_recovery_seconds, objectives.read_recovery_seconds
    if write is None and not measured.cut_short:
        yield "writes did not recover: no other node acknowledged a write that survived"
    elif write is not None and write - less > writes_within:
        yield f"writes recovered after {write:.2f} s; the objective is {writes_within:g} s"
    elif (worst := measured.worst_writer) and worst.gap_seconds - less > writes_within:
        yield f"{_describe_gap(worst, 'write')}; the objective is {writes_within:g} s"
    if read is None:
        yield "reads did not recover"
    elif read - less > reads_within:
        yield f"reads recovered after {read:.2f} s; the objective is {reads_within:g} s"
    elif (worst := measured.worst_reader) and worst.gap_seconds - less > reads_within:
        yield f"{_describe_gap(worst, 'read')}; the objective is {reads_within:g} s"


def _describe_gap(client: ClientFigures, what: str) -> str:
    end = "" if client.gap_ended else ", until the drill ended"
    return f"{client.client} could not {what} for {client.gap_seconds:.2f} s{end}"


def _violations(measured: Measurement, objectives: Objectives) -> Iterator[str]:
    if len(measured.lost) > objectives.lost_writes:
        yield f"{len(measured.lost)} acknowledged writes lost; the objective is {objectives.lost_writes}"
    if measured.old_primary:
        yield f"split-brain: the old primary acknowledged {len(measured.old_primary)} writes after the promotion"
    if measured.cut_short:
        yield measured.cut_short
    yield from _anomalies(measured.effects)
    yield from measured.restoration.problems if measured.restoration else ()
    if measured.redundancy_seconds is None:
        yield "redundancy was not restored"


def _anomalies(found: Effects) -> Iterator[str]:
    if found.duplicate:
        yield f"{len(found.duplicate)} transactions took effect twice"
    if found.torn:
        yield f"{len(found.torn)} transactions took effect only in part"
    if found.reordered:
        yield f"{len(found.reordered)} transactions took effect in another order than acknowledged"
    if found.unbalanced:
        yield f"the balances of two accounts differ from the transfers between them by {found.unbalanced}"
