"""The guard's operations on a streaming cluster."""

import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from pathlib import PurePosixPath

from haop.clients.postgres import control, observe, replication
from haop.clients.postgres.connection import BoundedConnection
from haop.core.engines import discarded_wal
from haop.core.engines.base import DiskState, EventCallback, Promotion
from haop.core.engines.streaming import converge, following, recovery, unconfirmed_standbys
from haop.core.engines.streaming.failover import Failover, PromotionPolicy
from haop.core.engines.streaming.following import restart_as_standby
from haop.core.engines.streaming.members import Members
from haop.core.engines.streaming.sync_standbys import SyncStandbys
from haop.core.project import claims, guard_hold, losses, unskipped_ids
from haop.errors import HaopError
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.promotion import AcceptedLoss
from haop.model.server import Role, Slot
from haop.model.status import ClusterStatus, Reachable
from haop.system.progress import NO_PROGRESS


class StreamingGuardOperations:
    """The operations with which the guard fails over and repairs a streaming cluster."""

    def __init__(self, members: Members) -> None:
        self._members = members
        self._sync_standbys = SyncStandbys(members)

    def reserve(self) -> None:
        """Reserve space for the record of unconfirmed standbys, of the last primary, and of losses."""
        unconfirmed_standbys.reserve(self._members.project)
        self._members.promotions.reserve()
        losses.reserve(self._members.project)

    def forget(self) -> None:
        unconfirmed_standbys.forget(self._members.project)
        self._members.promotions.forget()

    def highest_timeline(self) -> int:
        return self._members.promotions.highest_timeline(self._members.observe())

    def adopt_configuration(self) -> None:
        converge.adopt_configuration(self._members)

    def keep_spare_session(self, node: str, *, candidate: bool) -> None:
        """Keep a spare session on a failover candidate; close it if the node is not a candidate.

        On a busy machine a login takes a second. Without a spare session, the failover opens a new one.
        """
        members, endpoint = self._members, self._members.runtime.endpoint(node)
        if not candidate:
            members.sessions.release(endpoint)
            return
        with suppress(HaopError):  # only saves time; the probes report a node that does not answer
            members.sessions.prepare(endpoint, members.accounts.admin, _warm_up)

    def examine(self, node: str, *, silent: bool, primary: tuple[str, int, Lsn] | None) -> DiskState:
        """Return a node's role and replication state according to its data directory.

        For a standby that does not answer, also read its upstream and whether that has lost WAL that it needs.
        """
        members, role = self._members, self._members.role_on_disk(node)
        upstream = following.upstream_from_files(members, node) if silent and role is not Role.PRIMARY else None
        needs_lost_wal = (
            primary is not None and upstream == primary[0] and following.seems_to_need_lost_wal(members, node, *primary)
        )
        return DiskState(
            role=role, rejoining=members.data.rejoining(node), upstream=upstream, needs_lost_wal=needs_lost_wal
        )

    def fail_over(
        self, note: EventCallback, *, silent: frozenset[str], certain: bool, flushed: tuple[str, int, Lsn] | None = None
    ) -> Promotion:
        """Fence the failed primary, salvage its WAL, and promote a standby.

        Unless `certain`, promote only a standby that has all acknowledged writes.
        """
        members = self._members
        policy = replace(PromotionPolicy.of(members), flushed=flushed)
        if not certain:
            policy = replace(policy, accept=AcceptedLoss.NOTHING)

        def note_and_wait(event: str, node: str) -> None:
            note(event, node)
            if event == "fenced":
                guard_hold.await_promotion_allowed(members.project)

        done = Failover(members, None, policy, silent).run(NO_PROGRESS, note_and_wait)
        with suppress(HaopError):  # the failover is complete; `reconcile` writes the record again
            unconfirmed_standbys.settle(members.project, done.node)
        return done

    def reinstate(self) -> str:
        return recovery.settle(self._members)

    def start_rejoin(self, node: str) -> str | None:
        """Start a node, or begin its rejoin; return what was started, or None.

        Replaces the node's data by a clone only if `haop.toml` allows it.
        """
        return start_rejoin(self._members, node, rebuild=self._members.spec.guard.rebuild)

    def finish_rejoin(self, node: str, since: datetime) -> str:
        """Drop a rejoined node's slots, collect its discarded WAL, and return how it became a standby.

        The slots of a former primary would retain WAL for ever.
        """
        self._members.drop_slots_of_standby(node)
        members = self._members
        return members.last_decision(node, since) + discarded_wal.collect(members.project, members.data)

    def finish_promotion(self, primary: str) -> str:
        """Complete a skip of ids and the record of the promotion, restore `restore_command`, create the slots."""
        members = self._members
        with members.sessions.reusing():
            members.clean_up_promotion(primary)
            members.promotions.settle(primary)
            with members.connected(primary) as connection:
                replication.ensure_slots(connection, [node.slot for node in members.spec.nodes if node.name != primary])
            recovery.repoint_standbys(members, but=claims.claimed_services(members.project))
        kept = discarded_wal.collect(members.project, members.data).removeprefix("; ")
        if unskipped_ids.is_due(members.project):  # That WAL may have shown a loss.
            members.finish_skip(primary)
        return kept

    def reconcile(self, silent: frozenset[str], unconfirmed_seconds: Mapping[str, float]) -> tuple[str, ...]:
        return self._sync_standbys.reconcile(
            self._members.observe(silent), time.monotonic(), unconfirmed_seconds=unconfirmed_seconds
        )

    def system_identifier(self, node: str) -> str:
        """Return the system identifier in a node's control file."""
        try:
            return control.parse(self._members.data.read(node, control.PATH) or b"").system
        except HaopError, OSError:
            return ""


def _warm_up(session: BoundedConnection) -> None:
    """Run the queries of a failover once, so that the session's caches are warm."""
    if observe.server_state(session).role is Role.STANDBY:
        replication.standby_position(session)


def start_rejoin(members: Members, name: str, *, rebuild: bool) -> str | None:
    """Start the node: in its last role if there is no primary; else as a standby that follows, is rewound, or cloned.

    Args:
        members: of the cluster.
        name: of a node that is not running, or not streaming.
        rebuild: whether its data may be replaced by a clone if nothing else helps. That also needs checksums on the
            primary: only they make the clone of a damaged table fail, and the node may have the only good copy.

    Returns:
        What was started; None if the node follows the primary already, and its replay is paused or delayed.

    Raises:
        HaopError: only a rebuild would help, and it is not allowed.
    """
    status = members.observe()
    if not status.primaries:
        recovery.start_without_primary(members, name)
        return "started"
    primary = members.primary_for(status, name)
    slot = status.slot(members.spec.node(name).slot)
    if status.streams(name) or members.data.rejoining(name):
        return "already streaming, or being cloned or rewound"
    node = status.node(name)
    if isinstance(node, Reachable) and not members.needs_rewind(status, name) and not _is_lost(slot):
        return _repoint(members, status, node, primary)
    rebuild = rebuild and _may_replace_data(members, status, name)
    if rebuild and (_is_lost(slot) or members.data.rebuilding(name)):
        return _clone(members, status, name, primary)
    if _is_lost(slot):
        raise HaopError(
            f"{primary} no longer has the WAL that {name} needs", hint=Hint(f"haop rebuild {name}", "rebuild")
        )
    try:
        restart_as_standby(members, status, name)
    except HaopError:  # it can neither follow nor be rewound
        if not rebuild:
            raise
        return _clone(members, status, name, primary)
    return f"started as a standby of {primary}"


def _repoint(members: Members, status: ClusterStatus, node: Reachable, primary: str) -> str | None:
    if status.replay_hold(node.name) and node.server.upstream == members.runtime.endpoint(primary, peers=True):
        return None
    members.repoint(node.name, primary)
    return f"repointed to {primary}"


def _may_replace_data(members: Members, status: ClusterStatus, name: str) -> bool:
    if status.primary and status.primary.server.checksums:
        return True
    return members.data.rebuilding(name) or not members.data.has_file(name, PurePosixPath("PG_VERSION"))


def _clone(members: Members, status: ClusterStatus, name: str, primary: str) -> str:
    members.take_down(status, name)
    members.data.readmit(name, rebuild=True)
    members.runtime.start(members.services()[name])
    return f"started to clone {primary}"


def _is_lost(slot: Slot | None) -> bool:
    return slot is not None and slot.wal_status == "lost"
