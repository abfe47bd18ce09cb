"""Replace a failed primary: fence, salvage, promote, in this order.

A fence is a marker beside the data, which the node script reads, and a line in postgresql.auto.conf that makes
PostgreSQL itself refuse to start. The marker's disk space is reserved, so that a full disk cannot prevent a fence. The
marker is flushed, read back, and checked again just before the promotion.

With sync, no standby is promoted if the record of who may have confirmed commits can be neither written nor removed.

If commits may be lost, the sequences skip ahead before a client can log in; see `ids`.

Nothing delays the replay before a promotion: paused replay is resumed, sessions that block it are ended, and a replay
delay is suspended. The settings are restored afterwards, even if haop was killed in between.
"""

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Self

from haop.clients.postgres import replication
from haop.clients.postgres.connection import BoundedConnection
from haop.core.engines import ids
from haop.core.engines.base import ARCHIVED, EventCallback, Promotion, Salvage, ignore_event
from haop.core.engines.streaming import candidates, hints, promotions, recovery, unconfirmed_standbys
from haop.core.engines.streaming.archive import ArchivedWal
from haop.core.engines.streaming.members import Members
from haop.core.engines.streaming.salvage import salvage_wal
from haop.core.project import losses, unskipped_ids
from haop.core.project.audit import record
from haop.core.state.records.failover import Loss
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.hint import Hint, only_up
from haop.model.history import History
from haop.model.lsn import Lsn
from haop.model.promotion import AcceptedLoss, Verdict, after_salvage, most_advanced, standby_wal
from haop.model.server import Role
from haop.model.service import State
from haop.model.settings import ARCHIVE
from haop.model.status import ClusterStatus, Reachable, Unreachable, refusal_hint, refusal_message, replaced_data_error
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

# Replaying this much takes longer than salvaging a quarter of it.
LARGE_BACKLOG_BYTES = 256 * 2**20


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionPolicy:
    """When a standby may be promoted."""

    salvage: bool = True  # first replay the dead primary's WAL that the standby lacks
    accept: AcceptedLoss = AcceptedLoss.NOTHING
    flushed: tuple[str, int, Lsn] | None = None  # the primary, its timeline and its WAL, as the guard last saw them

    @classmethod
    def of(cls, members: Members, *, accept_loss: bool = False) -> Self:
        """Return the policy according to `haop.toml` and the operator."""
        usual = AcceptedLoss.NOTHING if members.spec.synchronous else AcceptedLoss.LAST_COMMITS
        return cls(salvage=members.spec.guard.salvage, accept=AcceptedLoss.LOSS if accept_loss else usual)


def plan(members: Members, status: ClusterStatus, to: str | None, policy: PromotionPolicy) -> Promotion:
    """Plan a failover: fence every node that could start as a primary; promote the most advanced standby, or `to`.

    If there are data of a dead primary, or an archive with all writes, the plan is not refused because a standby may
    lack writes: the salvage decides.

    Raises:
        Refused: a primary answers; or acknowledged writes may be lost, and the operator has not accepted that.
        NoPrimary: no standby answers.
    """
    require_no_primary(status)
    for node in status.nodes:  # a standby has the data that the owner has replaced
        if node.service.put_back and members.promotions.last_primaries <= {node.name}:
            raise replaced_data_error(node.name)
    # Fence everything that is not a standby for certain: a primary whose data were deleted may still be running.
    roles = {name: members.role_of_data(name) for name in _unfenced(status)}
    fence = (*(name for name in roles if roles[name] is not Role.STANDBY), *(n.name for n in status.fence_broken))
    if to and to not in standby_wal(status) and _can_be_reinstated(members, status, to, policy):
        return _plan_reinstatement(members, status, to, tuple(name for name in fence if name != to), policy)
    if not status.standbys:
        hint = hints.without_primary(members, status)
        if any(role is Role.PRIMARY for role in roles.values()):
            hint = only_up("start the nodes")
        raise NoPrimary("no standby answers: there is nothing to promote", hint=hint)
    chosen = candidate(status, to)
    verdict = candidates.of_standby(members, status, chosen, standby_wal(status), policy.accept, dead=fence)
    if not verdict.allowed and (verdict.ahead or not (policy.salvage and _has_source(members, status, roles))):
        raise Refused(str(verdict.risk), hint=hints.after_refusal(members, status, chosen, verdict))
    sooner = ready_sooner(status, chosen) if policy.salvage and to is None else None
    found = candidates.describe(members, status) if policy.accept is AcceptedLoss.LOSS else {}
    return Promotion(chosen, fence, ready_sooner=sooner, risk=verdict.risk if found else None, candidates=found)


def _can_be_reinstated(members: Members, status: ClusterStatus, name: str, policy: PromotionPolicy) -> bool:
    """Return whether a node is a former primary that `haop up` does not start.

    Such a node is fenced, or not known to be the last primary.
    """
    if members.role_on_disk(name) is not Role.PRIMARY:
        return False
    if status.node(name).service.fenced:
        return True
    return (
        policy.accept is AcceptedLoss.LOSS
        and not candidates.of_former_primary(members, status, name, AcceptedLoss.NOTHING).allowed
    )


def _plan_reinstatement(
    members: Members, status: ClusterStatus, name: str, fence: tuple[str, ...], policy: PromotionPolicy
) -> Promotion:
    accept = AcceptedLoss.LOSS if policy.accept is AcceptedLoss.LOSS else AcceptedLoss.NOTHING
    verdict = candidates.of_former_primary(members, status, name, accept)
    if not verdict.allowed:
        error = Refused if status.standbys else NoPrimary
        raise error(str(verdict.risk), hint=hints.after_refusal(members, status, name, verdict))
    found = candidates.describe(members, status)
    return Promotion(name, fence, reinstated=True, confirmed=verdict.risk is None, risk=verdict.risk, candidates=found)


def _has_source(members: Members, status: ClusterStatus, roles: Mapping[str, Role | None]) -> bool:
    """Return whether a salvage has anything to read; `roles` are those of the nodes that are not fenced yet."""
    return Role.PRIMARY in roles.values() or bool(_fenced_primaries(members, status)) or _is_archived(members)


def _is_archived(members: Members) -> bool:
    """Return whether the archive has every acknowledged write, because commits waited for it."""
    return members.spec.zero_loss and ARCHIVE not in unconfirmed_standbys.names(members.project)


class Failover:
    """One failover. Fences every node that could be primary, and tries to salvage, before it promotes a standby."""

    def __init__(
        self, members: Members, to: str | None, policy: PromotionPolicy, silent: frozenset[str] = frozenset()
    ) -> None:
        """Prepare a failover; the `silent` nodes are known not to answer, and are not queried."""
        self._members = members
        self._to = to
        self._policy = policy
        self._silent = silent
        self._note: EventCallback = ignore_event

    @property
    def plan(self) -> Promotion:
        return plan(self._members, self._members.observe(self._silent), self._to, self._policy)

    def run(self, progress: Progress, note: EventCallback) -> Promotion:
        """Fence, salvage, promote, and repoint the other standbys. Returns what was done.

        Args:
            progress: unused.
            note: called with "fenced", "salvaged" (if WAL was salvaged), "promoting", "promoted", "skipped ids"
                (if commits may be lost), "follows ...".

        Raises:
            HaopError: no standby was promoted; the message says whether the primary is fenced.
        """
        self._note = note
        with self._members.sessions.reusing():
            return self._run()

    def _run(self) -> Promotion:
        members, status = self._members, self._members.observe(self._silent)
        planned = plan(members, status, self._to, self._policy)
        if planned.reinstated:
            return self._reinstate(status, planned)
        with ThreadPoolExecutor(max_workers=len(status.nodes), thread_name_prefix="fence") as pool:
            fencing = {name: pool.submit(self._members.data.fence, name) for name in planned.fence}
            with self._members.connected(planned.node) as standby:
                for name, fence in fencing.items():
                    promotions.await_fence(members.data, name, fence, self._note)
                # A primary that only haop could not reach kept writing until it was fenced: compare the standbys again.
                has_choice = len(status.standbys) > 1
                status = members.observe(self._silent) if has_choice else status
                best, ready = self._most_advanced(status) if has_choice else (planned.node, None)
                if best == planned.node and not ready:
                    return self._promote(standby, status, planned, self._salvage(standby, status, planned))
        if ready and (done := self._promote_sooner(status, replace(planned, node=ready), best)):
            return done
        planned = replace(planned, node=best)
        with self._members.connected(best) as standby:
            return self._promote(standby, status, planned, self._salvage(standby, status, planned))

    def _reinstate(self, status: ClusterStatus, planned: Promotion) -> Promotion:
        members, name = self._members, planned.node
        for each in (*planned.fence, name):  # its script may be waiting for a primary to follow
            members.data.fence(each)
        if not planned.confirmed:
            self._give_up_later_timelines(status, planned)
            unskipped_ids.require(members.project)
        skips_ids = unskipped_ids.is_due(members.project)
        recovery.reinstate(members, name)
        return self._with_skip_result(planned, unskipped_ids.failure(members.project)) if skips_ids else planned

    def _give_up_later_timelines(self, status: ClusterStatus, planned: Promotion) -> None:
        """Report the loss. The node goes on with its old timeline, so a later one would count as more advanced."""
        members, name = self._members, planned.node
        own = candidates.history_on_disk(members, name)
        later = " or ".join(sorted(members.promotions.last_primaries - {name} or planned.fence)) or "another node"
        why = f"{name} was made primary again without them"
        kept = "the folder abandoned of the backups" if candidates.is_archive_ahead(members, own) else None
        timeline = members.promotions.timeline
        losses.add(members.project, Loss(node=later, timeline=timeline, begin=0, end=None, why=why, kept=kept))
        unconfirmed_standbys.forget(members.project)  # it describes the commits of another primary
        for node in status.nodes:
            if members.role_on_disk(node.name) and own.is_behind(candidates.history_on_disk(members, node.name)):
                members.data.fence(node.name, damaged=True)

    def _most_advanced(self, status: ClusterStatus) -> tuple[str, str | None]:
        """Return the standby to promote, now that every primary is fenced, and a standby that may be ready sooner.

        Raises:
            HaopError: it no longer answers; no standby was promoted.
        """
        try:
            require_no_primary(status)
            best = candidate(status, self._to)
        except Refused as error:
            raise HaopError(f"primary fenced; no standby promoted: {error.message}", hint=error.hint) from error
        return best, ready_sooner(status, best) if self._policy.salvage and self._to is None else None

    def _promote_sooner(self, status: ClusterStatus, planned: Promotion, best: str) -> Promotion | None:
        """Promote this standby if it has all WAL of the best one after the salvage; else change nothing."""
        most_advanced = status.node(best)
        assert isinstance(most_advanced, Reachable)
        salvaged: tuple[Salvage, ...] = ()
        with suppress(HaopError), self._members.connected(planned.node) as standby:  # else the best one is promoted
            salvaged = self._salvage(standby, status, planned)
        if not salvaged or max(each.reached for each in salvaged) < most_advanced.server.wal_end:
            self._clean_up(planned.node)
            return None
        with self._members.connected(planned.node) as standby:
            return self._promote(standby, status, planned, salvaged)

    def _salvage(self, standby: BoundedConnection, status: ClusterStatus, planned: Promotion) -> tuple[Salvage, ...]:
        """Salvage if the policy allows it: from the dead primary's disk, then from the archive. Clean up on error."""
        if not self._policy.salvage:
            return ()
        members, name = self._members, planned.node
        found: tuple[Salvage, ...]
        try:
            highest = members.promotions.highest_timeline(status)
            found = (salvaged := self._read_last_primary(standby, status, planned, highest, replay=True),)
            if not salvaged.complete and members.archive:
                with tolerated(f"salvaged WAL files of {name} may hide those of the archive"):
                    members.data.unshare_files(name)  # it may have a damaged file of the same name
                found = (salvaged, self._salvage_archive(standby, members.archive, name, highest))
        except BaseException:
            self._clean_up(name)
            raise
        if any(each.bytes for each in found):
            self._note("salvaged", name)
        return found

    def _read_last_primary(
        self, standby: BoundedConnection, status: ClusterStatus, planned: Promotion, highest: int, *, replay: bool
    ) -> Salvage:
        """Compare the standby with the last primary's disk. The WAL of an earlier primary does not make it complete."""
        members, recorded = self._members, self._members.promotions.last_primaries
        # A node that is being cloned has no data, and was fenced only for safety.
        fenced = [each for each in planned.fence if not recorded or each in recorded or members.role_on_disk(each)]
        dead = [*fenced, *_fenced_primaries(members, status)]
        salvaged = salvage_wal(members.data, dead, planned.node, standby, highest, replay=replay)
        if salvaged.complete and (lost := candidates.last_primaries(members, status, read=dead) - {*dead}):
            trouble = f"{' or '.join(sorted(lost))} was the last primary, and has no usable data"
            return replace(salvaged, node=None, end=None, trouble=trouble)
        return salvaged

    def _salvage_archive(self, standby: BoundedConnection, archive: ArchivedWal, name: str, highest: int) -> Salvage:
        """Salvage from the archive, which has every acknowledged write if commits waited for it."""
        at, archived = replication.standby_position(standby), _is_archived(self._members)
        if archived and archive.is_behind(at, highest):
            here = at.received
            return Salvage(node=ARCHIVED, standby=name, begin=here, end=here, reached=here, seconds=0.0)
        salvaged = salvage_wal(archive, [ARCHIVED], name, standby, highest)
        if salvaged.complete and not archived:
            return replace(salvaged, end=None, trouble="commits did not wait for the archive")
        return salvaged

    def _promote(
        self, standby: BoundedConnection, status: ClusterStatus, planned: Promotion, salvaged: tuple[Salvage, ...]
    ) -> Promotion:
        """Promote the standby if it has all acknowledged writes, then repoint the others. If it fails, clean up."""
        done = replace(planned, salvaged=salvaged)
        try:
            at = replication.standby_position(standby)
            own = History(at.timeline, max([at.received, *(each.reached for each in salvaged)]), at.forks)
            verdict = self._require_all_writes(status, done, own)
            if verdict.relies_on_waiting:
                verdict = self._with_commits_that_did_not_wait(standby, status, done, own, verdict)
            loss = self._loss(standby, status, done, own, verdict) if verdict.risk else None
            done = replace(done, confirmed=loss is None, risk=verdict.risk if loss else None)
            if loss:
                self._record_loss(done)
                losses.add(self._members.project, loss)
            project = self._members.project
            # An earlier failover may have left its skip undone.
            skips_ids = unskipped_ids.require(project) if loss else unskipped_ids.is_due(project)
            if skips_ids:
                ids.close_standby(self._members, planned.node, standby)
            self._members.promote(standby, status, planned.node, self._note)
            if skips_ids:
                done = self._with_skip_result(done, ids.skip_ahead(self._members, planned.node))
        except BaseException:
            self._clean_up(planned.node)
            raise
        for damaged in (each.node for each in salvaged if each.damaged and each.node and each.node != ARCHIVED):
            self._mark_damaged(damaged)
        self._members.repoint_standbys(status, planned.node, self._note)
        self._clean_up(planned.node)
        return done

    def _with_skip_result(self, done: Promotion, failure: HaopError | None) -> Promotion:
        self._note("has not skipped ids" if failure else "skipped ids", done.node)
        return replace(done, skipped_ids=not failure, skip_failure=failure)

    def _require_all_writes(self, status: ClusterStatus, done: Promotion, own: History) -> Verdict:
        """Apply the promotion rule to the standby, with the WAL that it has after the salvage.

        Raises:
            HaopError: it may lack acknowledged writes, and that is not accepted.
        """
        members, copies = self._members, standby_wal(status)
        complete = {ARCHIVE if each.node == ARCHIVED else str(each.node) for each in done.salvaged if each.complete}
        if complete - {ARCHIVE}:  # the salvage has compared their timelines
            complete |= members.promotions.last_primaries - copies.keys()
        elif not complete:
            copies = {**candidates.former_primaries(members, status), **copies}
        copies = {name: replace(copy, eligible=False) if name in done.fence else copy for name, copy in copies.items()}
        copies = after_salvage(copies, done.node, own, frozenset(complete))
        verdict = candidates.of_standby(members, status, done.node, copies, self._policy.accept)
        if not verdict.allowed:
            reason = "; ".join([str(verdict.risk), *done.salvage_summaries])
            hint = hints.after_refusal(members, members.observe(self._silent), done.node, verdict)
            raise HaopError(f"primary fenced; no standby promoted: {reason}", hint=hint)
        return verdict

    def _with_commits_that_did_not_wait(
        self, standby: BoundedConnection, status: ClusterStatus, done: Promotion, own: History, verdict: Verdict
    ) -> Verdict:
        """Return the verdict with a risk if a setting let commits skip the wait; else record the unconfirmed commits.

        The promotion goes on in both cases: whoever has turned the wait off has accepted that risk.
        """
        members = self._members
        unread = replace(verdict, unknown=tuple(sorted(members.promotions.last_primaries)))
        if why := replication.why_commits_did_not_wait(standby):
            return replace(unread, risk=f"{done.node} may lack acknowledged writes: {why}")
        without = replace(unread, risk=f"{done.node} was promoted without the last primary's WAL")
        if commits := self._loss(standby, status, done, own, without):
            losses.add_discarded(members.project, commits)
        return verdict

    def _loss(
        self, standby: BoundedConnection, status: ClusterStatus, done: Promotion, own: History, verdict: Verdict
    ) -> Loss | None:
        """Return the WAL that the standby lacks, or may lack.

        Returns None if the last primary's disk shows that there is none.
        """
        salvaged = done.salvaged
        if not self._policy.salvage:
            highest = self._members.promotions.highest_timeline(status)
            salvaged = (self._read_last_primary(standby, status, done, highest, replay=False),)
            if salvaged[0].complete and not verdict.ahead:
                return None
        lost = partial(Loss, timeline=own.timeline, begin=own.end.position)
        why = f"{done.node} was promoted without them"
        for each in salvaged:
            if each.node and (each.end > own.end if each.end else each.damaged):
                kept = ARCHIVED if each.node == ARCHIVED else f"pg_wal of {each.node}, later in .haop/salvage/"
                end = each.end.position if each.end else None
                return lost(node=each.node, end=end, why=f"{why} ({each.trouble})", kept=kept)
        if self._policy.flushed:
            node, timeline, flushed = self._policy.flushed
            if timeline == own.timeline and flushed > own.end:
                return lost(
                    node=node, end=flushed.position, why=f"{why}, and perhaps without later ones", kept=self._kept(node)
                )
        node = verdict.ahead or next(reversed(verdict.unknown), "the last primary")
        return lost(node=node, end=None, why=str(verdict.risk), kept=self._kept(*verdict.unknown, node))

    def _kept(self, *names: str) -> str | None:
        """Return where the WAL of these nodes may still be."""
        nodes = [node.name for node in self._members.spec.nodes if node.name in names]
        with_data = [name for name in nodes if self._members.role_on_disk(name)]
        return f"pg_wal of {' or '.join(with_data)}, later in .haop/salvage/" if with_data else None

    def _record_loss(self, done: Promotion) -> None:
        """Audit the loss before the promotion, in case haop is killed. A full disk does not prevent the promotion."""
        with suppress(OSError):
            record(
                self._members.project,
                "promotion",
                "; ".join(done.salvage_summaries) or str(done.risk),
                outcome="begun",
                node=done.node,
            )

    def _mark_damaged(self, name: str) -> None:
        """Mark a node that cannot be rewound. If marking fails, the node's rejoin detects the damage."""
        try:
            if self._members.role_on_disk(name):  # data that vanished during the salvage look damaged, too
                self._members.data.fence(name, damaged=True)
        except (HaopError, OSError) as error:
            self._note(f"has damaged WAL, but cannot be marked for a rebuild: {error}", name)

    def _clean_up(self, name: str) -> None:
        """Clean up after the promotion. If that fails, the next failover, the guard or a rejoin cleans up."""
        try:
            self._members.finish_skip(name)
            self._members.clean_up_promotion(name)
        except (HaopError, OSError) as error:
            self._note(f"cleanup failed: {error}", name)


def _unfenced(status: ClusterStatus) -> list[str]:
    """Return the unfenced nodes that do not answer, but may be running."""
    return [
        node.name
        for node in status.nodes
        if isinstance(node, Unreachable) and not node.service.fenced and node.service.state is not State.ABSENT
    ]


def _fenced_primaries(members: Members, status: ClusterStatus) -> list[str]:
    """Return the former primaries that were fenced before this failover, perhaps by an incomplete attempt.

    Not those that need a rebuild: they were already to follow a later primary, and their WAL was kept.
    """
    gone = [n for n in status.nodes if isinstance(n, Unreachable) and n.service.fenced and not n.service.needs_rebuild]
    return [node.name for node in gone if members.role_on_disk(node.name) is Role.PRIMARY]


def require_no_primary(status: ClusterStatus) -> None:
    """Refuse if a primary answers, or is running but refuses haop."""
    if status.primaries:
        name = status.primaries[0].name
        raise Refused(
            f"{name} is primary and answers; a failover only replaces a failed primary",
            hint=Hint(
                "planned change: haop switchover; rehearsal of a failure: haop drill failover", "drill", "switchover"
            ),
        )
    if refusing := status.refusing_primary:
        raise Refused(
            f"{refusal_message(refusing)}; a failover only replaces a failed primary", hint=refusal_hint(refusing)
        )


def candidate(status: ClusterStatus, to: str | None) -> str:
    """Return the standby to promote: `to`, or the most advanced; of equal ones, that with the least left to replay.

    Raises:
        Refused: that standby does not answer, or none does.
    """
    for name in most_advanced(standby_wal(status)):
        if to in {None, name}:
            return name
    hint = Hint("start it: haop up; or leave the choice to haop: haop failover", "failover", "up") if to else only_up()
    raise Refused(f"{to} is not a standby that answers" if to else "no standby answers", hint=hint)


def ready_sooner(status: ClusterStatus, most_advanced: str) -> str | None:
    """Return a standby that would be ready much sooner than the most advanced one and lacks little of its WAL, or None.

    The most advanced standby may have much left to replay, because its replay was paused or delayed.
    """
    best = status.node(most_advanced)
    assert isinstance(best, Reachable)
    close = [node for node in status.standbys if _lacks_little(node, best)]
    ready = max(close, key=lambda node: node.server.lsn)
    return ready.name if ready.server.lsn - best.server.lsn > LARGE_BACKLOG_BYTES else None


def _lacks_little(node: Reachable, best: Reachable) -> bool:
    missing_bytes = best.server.wal_end - node.server.wal_end
    is_same_timeline = node.server.timeline == best.server.timeline and not History.of(node.server).is_rival(
        History.of(best.server)
    )
    return is_same_timeline and missing_bytes <= LARGE_BACKLOG_BYTES // 4
