"""Replace a failed primary: fence, salvage, promote, in this order."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Self

from haop.engines.base import ARCHIVED, EventCallback, Promotion, Salvage, ignore_event
from haop.engines.streaming import promotions, recovery, unconfirmed_standbys
from haop.engines.streaming.archive import ArchivedWal
from haop.engines.streaming.members import Members
from haop.engines.streaming.salvage import salvage_wal
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.lsn import Lsn
from haop.model.server import Role
from haop.model.service import State
from haop.model.settings import ARCHIVE
from haop.model.status import ClusterStatus, Reachable, Unreachable, refusal, remedy, share_timeline_number
from haop.model.text import size
from haop.postgres import replication
from haop.postgres.connection import BoundedConnection
from haop.project import losses
from haop.project.audit import record
from haop.system.progress import Progress

# Replaying this much takes longer than salvaging a quarter of it.
LARGE_BACKLOG_BYTES = 256 * 2**20


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionPolicy:
    """When a standby may be promoted."""

    salvage: bool = True  # first replay the dead primary's WAL that the standby lacks
    unconfirmed: frozenset[str] = frozenset()  # standbys that may lack acknowledged writes
    archived: bool = False  # the archive has every acknowledged write, because commits waited for it
    last_primaries: frozenset[str] = frozenset()  # the last primary; two if the last promotion may have failed
    accept_loss: bool = False  # the operator's decision: promote even if acknowledged writes may be lost
    flushed: tuple[str, int, Lsn] | None = None  # the primary, its timeline and its WAL, as the guard last saw them

    @classmethod
    def of(cls, members: Members, *, accept_loss: bool = False) -> Self:
        """The policy according to `haop.toml` and the guard's state files."""
        unconfirmed = unconfirmed_standbys.names(members.project)
        return cls(
            salvage=members.spec.guard.salvage,
            unconfirmed=unconfirmed - {ARCHIVE},
            archived=members.spec.zero_loss and ARCHIVE not in unconfirmed,
            last_primaries=members.promotions.last_primaries,
            accept_loss=accept_loss,
        )


def plan(members: Members, status: ClusterStatus, to: str | None, policy: PromotionPolicy) -> Promotion:
    """Fence every node that could start as a primary; promote the most advanced standby.

    If there are data of a dead primary, or an archive with all writes, the plan is not refused because a standby may
    lack writes: the salvage decides.

    Raises:
        Refused: a primary answers; or acknowledged writes may be lost, and the operator has not accepted that.
        NoPrimary: no standby answers.
    """
    if to and policy.accept_loss and _only_fenced_primaries_have_data(members, status, to):
        return Promotion(to, (), reinstated=True)
    chosen = candidate(status, to)
    # Fence everything that is not a standby for certain: a primary whose data were deleted may still be running.
    fence = tuple(name for name in _unfenced(status) if members.role_of_data(name) is not Role.STANDBY)
    fence += tuple(node.name for node in status.fence_broken)
    if policy.accept_loss or (policy.salvage and (fence or _fenced_primaries(members, status) or policy.archived)):
        may_choose = policy.salvage and to is None
        return Promotion(chosen, fence, ready_sooner=ready_sooner(status, chosen) if may_choose else None)
    if unreachable := _unreachable_standbys(members, status, to):
        raise Refused(
            f"{chosen} may lack acknowledged writes: no answer from {', '.join(unreachable)}",
            hint=f"start what is down: haop up; or accept the loss: haop failover --to {chosen} --accept-loss",
        )
    if chosen in policy.unconfirmed:
        raise Refused(f"{chosen} may lack acknowledged writes", hint=_hint(chosen))
    return Promotion(chosen, fence)


class Failover:
    """One failover. Fences every node that could be primary, and tries to salvage, before it promotes a standby."""

    def __init__(
        self, members: Members, to: str | None, policy: PromotionPolicy, silent: frozenset[str] = frozenset()
    ) -> None:
        """`silent`: nodes that are known not to answer; they are not queried."""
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
            note: called with "fenced", "salvaged" (if WAL was salvaged), "promoting", "promoted", "follows ...".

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
            recovery.reinstate(members, planned.node)
            return planned
        with ThreadPoolExecutor(max_workers=len(status.nodes), thread_name_prefix="fence") as pool:
            fencing = {name: pool.submit(self._members.data.fence, name) for name in planned.fence}
            with self._members.connected(planned.node) as standby:
                for name, fence in fencing.items():
                    promotions.await_fence(members.data, name, fence, self._note)
                # A primary that only haop could not reach kept writing until it was fenced: compare the standbys again.
                status = members.observe(self._silent) if len(status.standbys) > 1 else status
                best, ready = self._most_advanced(status) if len(status.standbys) > 1 else (planned.node, None)
                if best == planned.node and not ready:
                    return self._promote(standby, status, planned, self._salvage(standby, status, planned))
        if ready and (done := self._promote_sooner(status, replace(planned, node=ready), best)):
            return done
        planned = replace(planned, node=best)
        with self._members.connected(best) as standby:
            return self._promote(standby, status, planned, self._salvage(standby, status, planned))

    def _most_advanced(self, status: ClusterStatus) -> tuple[str, str | None]:
        """The standby to promote, now that every primary is fenced, and a standby that may be ready sooner.

        Raises:
            HaopError: the operator's choice lacks WAL that another standby has; no standby was promoted.
        """
        try:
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
        try:
            dead = [*planned.fence, *_fenced_primaries(members, status)]
            highest = members.promotions.highest_timeline(status)
            salvaged = salvage_wal(members.data, dead, name, standby, highest)
            others = self._policy.last_primaries - {salvaged.node, name} if salvaged.complete else ()
            if lost := [other for other in others if members.role_on_disk(other) is None]:
                trouble = f"{' or '.join(lost)} was the last primary, and has no data"
                salvaged = replace(salvaged, node=None, end=None, trouble=trouble)
            found: tuple[Salvage, ...] = (salvaged,)
            if not salvaged.complete and members.archive:
                with suppress(HaopError):
                    members.data.unshare_files(name)  # it may have a damaged file of the same name
                found = (salvaged, self._salvage_archive(standby, members.archive, name, highest))
        except BaseException:
            self._clean_up(name)
            raise
        if any(each.bytes for each in found):
            self._note("salvaged", name)
        return found

    def _salvage_archive(self, standby: BoundedConnection, archive: ArchivedWal, name: str, highest: int) -> Salvage:
        """Salvage from the archive, which has every acknowledged write if commits waited for it."""
        at = replication.standby_position(standby)
        if self._policy.archived and archive.is_behind(at, highest):
            here = at.received
            return Salvage(node=ARCHIVED, standby=name, begin=here, end=here, reached=here, seconds=0.0)
        salvaged = salvage_wal(archive, [ARCHIVED], name, standby, highest)
        if salvaged.complete and not self._policy.archived:
            return replace(salvaged, end=None, trouble="commits did not wait for the archive")
        return salvaged

    def _promote(
        self, standby: BoundedConnection, status: ClusterStatus, planned: Promotion, salvaged: tuple[Salvage, ...]
    ) -> Promotion:
        """Promote the standby if it has all acknowledged writes, then repoint the others. If it fails, clean up."""
        done = replace(planned, salvaged=salvaged)
        try:
            self._require_all_writes(status, done)
            done = replace(done, confirmed=self._is_confirmed(status, done))
            if not done.complete:
                self._record_loss(done)
            if loss := self._known_loss(standby, done):
                losses.add(self._members.project, loss)
            self._members.promote(standby, status, planned.node, self._note)
        except BaseException:
            self._clean_up(planned.node)
            raise
        for damaged in (each.node for each in salvaged if each.damaged and each.node and each.node != ARCHIVED):
            self._mark_damaged(damaged)
        self._members.repoint_standbys(status, planned.node, self._note)
        self._clean_up(planned.node)
        return done

    def _is_confirmed(self, status: ClusterStatus, done: Promotion) -> bool:
        """Whether every commit waited for the standby. A complete salvage proves more, so then no disk is read."""
        if not self._members.sync or done.node in self._policy.unconfirmed or (done.salvaged and done.complete):
            return False
        return not _unreachable_standbys(self._members, status, None)

    def _known_loss(self, standby: BoundedConnection, done: Promotion) -> losses.Loss | None:
        """The acknowledged WAL that the standby is known to lack, unless the operator has accepted its loss."""
        if self._policy.accept_loss or done.confirmed or (done.salvaged and done.complete):
            return None
        at = replication.standby_position(standby)
        reached = max([at.received, *(each.reached for each in done.salvaged)])
        lost = partial(losses.Loss, timeline=at.timeline, begin=reached.position)
        why = f"{done.node} was promoted without them"
        for each in done.salvaged:
            if each.node and (each.end > reached if each.end else each.damaged):
                kept = ARCHIVED if each.node == ARCHIVED else f"pg_wal of {each.node}, later in .haop/salvage/"
                end = each.end.position if each.end else None
                return lost(node=each.node, end=end, why=f"{why} ({each.trouble})", kept=kept)
        if self._policy.flushed:
            node, timeline, flushed = self._policy.flushed
            if timeline == at.timeline and flushed > reached:
                kept = f"pg_wal of {node}, later in .haop/salvage/"
                return lost(node=node, end=flushed.position, why=f"{why}, and perhaps without later ones", kept=kept)
        return None

    def _record_loss(self, done: Promotion) -> None:
        """Audit the loss before the promotion, in case haop is killed. A full disk does not prevent the promotion."""
        with suppress(OSError):
            record(
                self._members.project, "promotion", "; ".join(done.salvage_summaries), outcome="begun", node=done.node
            )

    def _mark_damaged(self, name: str) -> None:
        """Mark a node that cannot be rewound. If marking fails, the node's rejoin detects the damage."""
        try:
            self._members.data.fence(name, damaged=True)
        except (HaopError, OSError) as error:
            self._note(f"has damaged WAL, but cannot be marked for a rebuild: {error}", name)

    def _clean_up(self, name: str) -> None:
        """Clean up after the promotion. If that fails, the next failover, the guard or a rejoin cleans up."""
        try:
            self._members.clean_up_promotion(name)
        except (HaopError, OSError) as error:
            self._note(f"cleanup failed: {error}", name)

    def _require_all_writes(self, status: ClusterStatus, done: Promotion) -> None:
        """Check that the standby has all acknowledged writes.

        Raises:
            HaopError: it may lack some, and the operator has not accepted the loss.
        """
        name = done.node
        if self._policy.accept_loss or (done.salvaged and done.complete):
            return
        others = _unreachable_standbys(self._members, status, self._to)
        reasons = [f"{other} does not answer, and may have more writes" for other in others]
        if name in self._policy.unconfirmed:
            reasons.append(f"{name} may lack acknowledged writes")
        if reasons:
            reason = "; ".join([*reasons, *done.salvage_summaries])
            raise HaopError(f"primary fenced; no standby promoted: {reason}", hint=_hint(name))


def _hint(name: str) -> str:
    return f"start the missing nodes: haop up; or accept the loss: haop failover --to {name} --accept-loss"


def _only_fenced_primaries_have_data(members: Members, status: ClusterStatus, name: str) -> bool:
    """Whether no node answers, and all nodes with data, that one included, are fenced former primaries."""
    if status.primaries or status.standbys or name not in _fenced_former_primaries(members, status):
        return False
    return all(node.service.fenced or members.role_on_disk(node.name) is None for node in status.nodes)


def _fenced_former_primaries(members: Members, status: ClusterStatus) -> list[str]:
    fenced = [node.name for node in status.nodes if node.service.fenced]
    return [name for name in fenced if members.role_on_disk(name) is Role.PRIMARY]


def _unfenced(status: ClusterStatus) -> list[str]:
    """Nodes that do not answer, but may be running."""
    return [
        node.name
        for node in status.nodes
        if isinstance(node, Unreachable) and not node.service.fenced and node.service.state is not State.ABSENT
    ]


def _fenced_primaries(members: Members, status: ClusterStatus) -> list[str]:
    """Former primaries that were fenced before this failover, perhaps by an earlier attempt that did not complete.

    Not those that need a rebuild: they were already to follow a later primary, and their WAL was kept.
    """
    gone = {n.name for n in status.nodes if isinstance(n, Unreachable) and not n.service.needs_rebuild}
    return [name for name in _fenced_former_primaries(members, status) if name in gone]


def _unreachable_standbys(members: Members, status: ClusterStatus, to: str | None) -> list[str]:
    """Standbys that do not answer, and may have confirmed writes that the others lack; none if the operator chose."""
    if to or not members.sync:
        return []
    return [name for name in _unfenced(status) if members.role_of_data(name) is Role.STANDBY]


def candidate(status: ClusterStatus, to: str | None) -> str:
    """The most advanced standby: the one with the highest timeline, then with the most received WAL.

    Of several with the same WAL, the one with the least left to replay: it is ready first. haop gives each promotion a
    higher timeline number. If two timelines have the same number, after promotions by hand, the operator must choose.

    Args:
        status: as observed.
        to: the operator's choice; no other standby may have more WAL.

    Raises:
        Refused: a primary answers, or is running but refuses haop; or another standby has WAL that `to` lacks; or it is
            unknown which standby is the most advanced.
        NoPrimary: no standby answers.
    """
    if status.primaries:
        name = status.primaries[0].name
        raise Refused(
            f"{name} is primary and answers; a failover only replaces a failed primary",
            hint="planned change: haop switchover; rehearsal of a failure: haop drill failover",
        )
    if refusing := status.refusing_primary:
        raise Refused(f"{refusal(refusing)}; a failover only replaces a failed primary", hint=remedy(refusing))
    standbys = status.standbys
    if not standbys:
        raise NoPrimary("no standby answers: there is nothing to promote", hint="see why: haop status")
    best = max(standbys, key=lambda node: (*_wal_position(node), node.server.lsn))
    if to is None:
        _require_one_history(best, standbys)
        return best.name
    wanted = next((node for node in standbys if node.name == to), None)
    if wanted is None:
        raise Refused(f"{to} is not a standby that answers", hint="see why: haop status")
    best = max((node for node in standbys if not share_timeline_number(node, wanted)), key=_wal_position)
    if _wal_position(wanted) < _wal_position(best):
        raise Refused(_loss_message(best, wanted), hint=f"haop failover --to {best.name}")
    return to


def _require_one_history(best: Reachable, standbys: tuple[Reachable, ...]) -> None:
    if rival := next((node for node in standbys if share_timeline_number(node, best)), None):
        raise Refused(
            f"{best.name} and {rival.name} are on different timelines with the same number {best.server.timeline}: "
            "haop cannot tell which of them has the last acknowledged writes",
            hint=f"choose: haop failover --to {best.name}, or --to {rival.name}; WAL that only the other has is kept "
            "when it rejoins",
        )


def _loss_message(best: Reachable, wanted: Reachable) -> str:
    """A message about the writes that a promotion of `wanted` would lose."""
    if best.server.timeline > wanted.server.timeline:
        timelines = f"{best.name} is on timeline {best.server.timeline}, {wanted.name} on {wanted.server.timeline}"
        return f"{timelines}: later writes would be lost"
    return f"{best.name} has {size(best.server.wal_end - wanted.server.wal_end)} of WAL that {wanted.name} lacks"


def ready_sooner(status: ClusterStatus, most_advanced: str) -> str | None:
    """A standby that would be ready much sooner than the most advanced one and lacks little of its WAL, or None.

    The most advanced standby may have much left to replay, because its replay was paused or delayed.
    """
    best = status.node(most_advanced)
    assert isinstance(best, Reachable)
    close = [node for node in status.standbys if _lacks_little(node, best)]
    ready = max(close, key=lambda node: node.server.lsn)
    return ready.name if ready.server.lsn - best.server.lsn > LARGE_BACKLOG_BYTES else None


def _lacks_little(node: Reachable, best: Reachable) -> bool:
    missing_bytes = best.server.wal_end - node.server.wal_end
    is_same_timeline = node.server.timeline == best.server.timeline and not share_timeline_number(node, best)
    return is_same_timeline and missing_bytes <= LARGE_BACKLOG_BYTES // 4


def _wal_position(node: Reachable) -> tuple[int, int]:
    return node.server.timeline, node.server.wal_end.position
