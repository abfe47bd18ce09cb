"""The verdict on the figures of a drill. Pure."""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from haop.drills.measure import ClientFigures, Measurement
from haop.drills.transactions import Effects
from haop.model.config.drills import Objectives

# With fewer acknowledged writes before the fault, lost writes cannot be measured.
ENOUGH_WRITES = 20


class Result(StrEnum):
    """Inconclusive: something could not be measured, which is never a success."""

    PASSED = "passed"
    MISSED = "missed"
    INCONCLUSIVE = "inconclusive"


@dataclass(frozen=True, slots=True)
class Verdict:
    """The word, and the reasons if it is not `passed`."""

    word: Result
    reasons: tuple[str, ...] = ()


def judge(measured: Measurement, objectives: Objectives) -> Verdict:
    """Compare a measurement with the objectives."""
    wrong, unmeasured = tuple(_wrong(measured, objectives)), tuple(_unmeasured(measured))
    if wrong and unmeasured:  # what is certain is told, whatever else could not be measured
        return Verdict(Result.MISSED, (*wrong, *unmeasured))
    if unmeasured:
        return Verdict(Result.INCONCLUSIVE, unmeasured)
    slow = tuple(_slow(measured, objectives))
    # A pause of haop itself makes figures worse, never better.
    pause = measured.pause_seconds or 0.0
    if slow and not wrong and not tuple(_slow(measured, objectives, less=pause)):
        reason = f"the test clients were paused for {pause:.2f} s, which may be the reason: is this machine overloaded?"
        return Verdict(Result.INCONCLUSIVE, (*slow, reason))
    return Verdict(Result.MISSED, (*slow, *wrong)) if slow or wrong else Verdict(Result.PASSED)


def _unmeasured(measured: Measurement) -> Iterator[str]:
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


def _slow(measured: Measurement, objectives: Objectives, *, less: float = 0.0) -> Iterator[str]:
    """Objectives of time that were missed, also if each figure were shorter by so many seconds."""
    write, read = measured.write_recovery_seconds, measured.read_recovery_seconds
    writes_within, reads_within = objectives.write_recovery_seconds, objectives.read_recovery_seconds
    if write is None and not measured.cut_short:
        yield "writes did not recover: no other node acknowledged a write that survived"
    elif write is not None and write - less > writes_within:
        yield f"writes recovered after {write:.2f} s; the objective is {writes_within:g} s"
    elif (worst := measured.worst_writer) and worst.gap_seconds - less > writes_within:
        yield f"{_waited(worst, 'write')}; the objective is {writes_within:g} s"
    if read is None:
        yield "reads did not recover"
    elif read - less > reads_within:
        yield f"reads recovered after {read:.2f} s; the objective is {reads_within:g} s"
    elif (worst := measured.worst_reader) and worst.gap_seconds - less > reads_within:
        yield f"{_waited(worst, 'read')}; the objective is {reads_within:g} s"


def _waited(client: ClientFigures, what: str) -> str:
    end = "" if client.gap_ended else ", until the drill ended"
    return f"{client.client} could not {what} for {client.gap_seconds:.2f} s{end}"


def _wrong(measured: Measurement, objectives: Objectives) -> Iterator[str]:
    if len(measured.lost) > objectives.lost_writes:
        yield f"{len(measured.lost)} acknowledged writes lost; the objective is {objectives.lost_writes}"
    if measured.old_primary:
        yield f"split-brain: the old primary acknowledged {len(measured.old_primary)} writes after the promotion"
    if measured.cut_short:
        yield measured.cut_short
    yield from _inconsistent(measured.effects)
    yield from measured.restoration.problems if measured.restoration else ()
    if measured.redundancy_seconds is None:
        yield "redundancy was not restored"


def _inconsistent(found: Effects) -> Iterator[str]:
    if found.duplicate:
        yield f"{len(found.duplicate)} transactions took effect twice"
    if found.torn:
        yield f"{len(found.torn)} transactions took effect only in part"
    if found.reordered:
        yield f"{len(found.reordered)} transactions took effect in another order than acknowledged"
    if found.unbalanced:
        yield f"the balances of two accounts differ from the transfers between them by {found.unbalanced}"
