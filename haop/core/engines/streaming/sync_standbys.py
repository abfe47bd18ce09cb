"""With durability sync: keep the synchronous standbys of the primary equal to the standbys that stream.

With `backup.zero_loss`, commits also wait for the archive, which is treated like a standby. PostgreSQL can then wait
for only one specific standby: if that one is lost, another takes its place at once.

With `sync_strict`, the last standby is never removed: commits wait until it, or another one, confirms.

The invariant, at every moment and whatever is killed: *while one standby is recorded as confirmed, each acknowledged
write is on a standby, and a standby that was removed has confirmed none after its recorded position.* The promotion
rule (`haop.model.promotion`) rests on it. Therefore

- a standby is recorded as unconfirmed before the primary stops waiting for it, and before it is made synchronous
  again: from then on it may confirm writes that the others lack;
- the record is cleared once the standby is synchronous and has flushed everything acknowledged until then.
"""

import math
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from types import MappingProxyType
from typing import Protocol

from haop.clients.postgres import observe, replication
from haop.clients.postgres.connection import BoundedConnection, Login, connected
from haop.core.engines.base import QUIET_SECONDS
from haop.core.engines.streaming import unconfirmed_standbys
from haop.core.engines.streaming.members import Members
from haop.core.project import guard_hold
from haop.errors import DeadlineExceeded
from haop.model.config.sidecar_roles import ReceivesWal
from haop.model.config.spec import Durability
from haop.model.lsn import Lsn
from haop.model.server import Sender
from haop.model.service import Endpoint, State
from haop.model.settings import ARCHIVE, eligible_sync_names, synchronous_standby_names
from haop.model.status import ClusterStatus, Reachable
from haop.system.clock import SYSTEM_CLOCK
from haop.system.waiting import wait_until

# Commits wait this long, and up to a second more, for the last standby after it is gone.
DEGRADE_SECONDS = 10.0
STEADY_SECONDS = 3.0  # a standby must stream this long before it becomes synchronous again
_RESTORE_SECONDS = 30.0
_CONNECTING_SECONDS = 10.0  # of an archive that was just started


@dataclass(frozen=True, slots=True)
class SyncState:
    """Whether a change of `synchronous_standby_names` is in effect; the position was read last."""

    senders: tuple[Sender, ...]
    settled: bool  # commits wait for the standbys that the setting names
    lsn: Lsn  # flushed: nothing after it has been acknowledged


class Primary(Protocol):
    """The operations on a primary that are needed here."""

    def set_synchronous(self, names: Collection[str]) -> None:
        """Make commits wait for these standbys; see `quorum`. Takes effect soon after."""

    def sync_state(self) -> SyncState:
        """Query the WAL senders, then the flushed position."""


class SyncStandbys:
    """The synchronous standbys of one cluster. Its only state is since when each has been streaming, or lost."""

    def __init__(
        self, members: Members, reach: Callable[[Endpoint, Login], AbstractContextManager[Primary]] | None = None
    ) -> None:
        self._project = members.project
        connect, login = reach or _connected, members.accounts.admin
        self._connect: Callable[[Endpoint], AbstractContextManager[Primary]] = lambda endpoint: connect(endpoint, login)
        self._lsn: Lsn | None = None  # the primary's position at the previous call
        self._names: frozenset[str] = frozenset()  # the synchronous standbys
        self._reset(None)

    def reconcile(
        self,
        status: ClusterStatus,
        now: float,
        *,
        unconfirmed_seconds: Mapping[str, float] = MappingProxyType({}),
        steady: float = STEADY_SECONDS,
        degrade: float = DEGRADE_SECONDS,
    ) -> tuple[str, ...]:
        """Add streaming standbys to the primary's synchronous standbys, and remove lost ones, as far as is due.

        Call it again about a second later.

        Args:
            status: as just observed.
            now: monotonic seconds.
            unconfirmed_seconds: for each standby, how long it has not confirmed new WAL, if known.
            steady: how long a standby must stream before it becomes synchronous.
            degrade: how long a synchronous standby may be gone before the primary stops waiting for it.

        Returns:
            The changes, a sentence each.

        Raises:
            HaopError: the record cannot be written, and nothing was changed; or the primary does not answer.
        """
        if not (primary := status.primary):
            self._reset(None)
            return ()
        server = primary.server
        if (identity := (primary.name, server.timeline, server.started_at)) != self._primary:
            self._reset(identity)
        unconfirmed_standbys.settle(self._project, primary.name)
        others = self._others(primary.name)
        for name in others:
            seconds = unconfirmed_seconds.get(name, 0.0)
            if seconds < QUIET_SECONDS and self._is_streaming(status, name):
                self._streaming_since.setdefault(name, now)
                self._gone_since.pop(name, None)
            else:
                self._gone_since.setdefault(name, now - seconds)
                self._streaming_since.pop(name, None)
        gone = {name for name, since in self._gone_since.items() if now - since >= degrade}
        steady_names = [name for name, since in self._streaming_since.items() if now - since >= steady]
        recovered = {name for name in steady_names if self._has_caught_up(status, primary, name)}
        self._lsn = server.lsn
        current = _names_in(server.synchronous_standby_names) & {*others}
        set_by_haop = synchronous_standby_names(current) == server.synchronous_standby_names
        changes = self._record_removed(current if set_by_haop else set(), primary)
        wanted = (current - gone) | recovered
        if not set_by_haop and not wanted:
            wanted = {*others}  # replaces a value that was set by hand; at worst commits wait longer
        if self._project.spec.sync_strict and wanted <= {ARCHIVE}:
            wanted |= (current - {ARCHIVE}) or ({*others} - {ARCHIVE})
        self._names = eligible_sync_names(
            wanted, lambda name: (name not in self._streaming_since, name not in current, name)
        )
        if self._names != current or not set_by_haop:
            return (*changes, *self._change(primary, current, gone, degrade))
        return (*changes, *self._record_confirmed(primary, current))

    def complete(self, status: ClusterStatus, expected: Collection[str]) -> bool:
        """Return whether every streaming standby that can be synchronous is, and has every acknowledged write.

        Args:
            status: as observed for the last `reconcile`.
            expected: standbys that will stream soon.
        """
        primary = status.primary.name if status.primary else None
        streaming = {name for name in self._others(primary) if name in expected or _streams(status, name)}
        wanted = eligible_sync_names(
            self._names | streaming, lambda name: (name not in streaming, name not in self._names)
        )
        return wanted & streaming <= self._names - unconfirmed_standbys.names(self._project)

    def _others(self, primary: str | None) -> list[str]:
        """Return the standbys, and the archive, that may become synchronous."""
        spec = self._project.spec
        standbys = [node.name for node in spec.nodes if node.name != primary]
        return [*(standbys if spec.durability is Durability.SYNC else []), *([ARCHIVE] if spec.zero_loss else [])]

    def _reset(self, primary: object) -> None:
        """Reset the state: another server is primary, or the same one was restarted."""
        self._primary = primary
        self._lsn = None
        self._streaming_since: dict[str, float] = {}
        self._gone_since: dict[str, float] = {}
        # Synchronous standbys that are still recorded as unconfirmed, and the position that each must flush.
        self._targets: dict[str, Lsn | None] = {}

    def _is_streaming(self, status: ClusterStatus, name: str) -> bool:
        """Return whether a standby streams.

        The primary's view suffices if the standby confirms WAL but is unreachable.
        """
        sender = status.sender(name)
        if sender is None or sender.state != "streaming":
            return False
        return _streams(status, name) or _has_flushed(sender, self._lsn)

    def _has_caught_up(self, status: ClusterStatus, primary: Reachable, name: str) -> bool:
        """Return whether a standby has flushed the primary's WAL up to the previous call.

        Commits will then not wait long.
        """
        sender = status.sender(name)
        return _streams(status, name) and sender is not None and _has_flushed(sender, self._lsn or primary.server.lsn)

    def _record_removed(self, synchronous: set[str], primary: Reachable) -> tuple[str, ...]:
        """Record standbys that are no longer synchronous after a manual change or a change of `haop.toml`."""
        unrecorded = sorted(unconfirmed_standbys.confirmed(self._project) - {primary.name} - synchronous)
        if not unrecorded:
            return ()
        unconfirmed_standbys.add(self._project, unrecorded)
        names = " and ".join(map(_display_name, unrecorded))
        return (f"{primary.name} does not wait for {names}, which may lack writes from now on",)

    def _change(self, primary: Reachable, current: set[str], gone: set[str], degrade: float) -> Iterator[str]:
        """Write the record first, then change the setting."""
        wanted = self._names
        changed = current ^ wanted
        unconfirmed_standbys.add(self._project, changed)
        with self._connect(primary.endpoint) as connection:
            connection.set_synchronous(wanted)
        for name in changed:
            self._targets.pop(name, None)
        for name in sorted((current & gone) - wanted):
            alone = "" if wanted else f"; commits are on {primary.name} only"
            silence = f"no confirmation from {_display_name(name)} for {degrade:g} s"
            yield f"{silence}; {primary.name} no longer waits for it{alone}"
        for name in sorted(wanted - current):
            state = "is streaming" if name in self._streaming_since else "is not streaming"
            yield f"{_display_name(name)} {state}; {primary.name} waits for it"

    def _record_confirmed(self, primary: Reachable, current: set[str]) -> Iterator[str]:
        record = unconfirmed_standbys.read(self._project)
        waiting = {*record} & current
        unbounded = {name for name, each in record.items() if each.lsn is None} - current - {primary.name}
        if not waiting and not unbounded:
            return
        with self._connect(primary.endpoint) as connection:
            state = connection.sync_state()
        complete = [name for name in sorted(waiting) if self._has_all_writes(name, state)]
        if complete:
            unconfirmed_standbys.remove(self._project, complete)
            yield f"synchronous, with all acknowledged writes: {', '.join(map(_display_name, complete))}"
        still_synchronous = {s.application_name for s in state.senders if s.sync_state != "async"}
        if removed := unbounded - still_synchronous:
            unconfirmed_standbys.bound(self._project, removed, primary.server.timeline, state.lsn)

    def _has_all_writes(self, name: str, state: SyncState) -> bool:
        """Return whether a synchronous standby has every acknowledged write.

        This takes three calls. The processes of the primary learn of a changed setting one after the other. Once the
        standby's WAL sender and the checkpointer both know it, all later commits wait: the standby is complete when it
        has flushed the position of that moment.
        """
        sender = next((s for s in state.senders if s.application_name == name), None)
        if sender is None or sender.state != "streaming" or sender.sync_state not in {"sync", "quorum"}:
            self._targets.pop(name, None)
            return False
        if name not in self._targets:
            self._targets[name] = None
        elif (target := self._targets[name]) is None:
            self._targets[name] = state.lsn if state.settled else None
        else:
            return _has_flushed(sender, target)
        return False


def restore(members: Members) -> None:
    """At the end of an operation, make all streaming standbys synchronous, or those that `haop.toml` wants.

    No standby is removed: if all are lost, commits wait, as configured. A standby that does not confirm in time stays
    recorded as unconfirmed.
    """
    if not members.spec.synchronous:
        unconfirmed_standbys.forget(members.project)
        if (primary := members.observe().primary) and primary.server.synchronous_standby_names:
            with connected(primary.endpoint, members.accounts.admin) as connection:
                replication.set_synchronous(connection, ())
        return
    standbys, begun = SyncStandbys(members), SYSTEM_CLOCK.monotonic()
    archives = [name for name, archive in ReceivesWal.among(members.spec.sidecars).items() if archive.zero_loss]
    archives = [name for name in archives if members.runtime.state(name).state is State.RUNNING]

    def all_confirmed() -> bool:
        with guard_hold.hold(members.project):  # the guard changes the same record
            status, now = members.observe(), SYSTEM_CLOCK.monotonic()
            standbys.reconcile(status, now, steady=0.0, degrade=math.inf)
        if not status.primary:
            return True
        return standbys.complete(status, [ARCHIVE] if archives and now - begun < _CONNECTING_SECONDS else [])

    with suppress(DeadlineExceeded):
        wait_until(all_confirmed, deadline=_RESTORE_SECONDS, pause=0.05, waiting_for="the standbys to confirm")


class _ConnectedPrimary:
    def __init__(self, connection: BoundedConnection) -> None:
        self._connection = connection

    def set_synchronous(self, names: Collection[str]) -> None:
        replication.set_synchronous(self._connection, sorted(names))

    def sync_state(self) -> SyncState:
        senders = observe.senders(self._connection)
        return SyncState(senders, *replication.sync_names_in_effect(self._connection))


@contextmanager
def _connected(endpoint: Endpoint, login: Login) -> Iterator[Primary]:
    with connected(endpoint, login) as connection:
        yield _ConnectedPrimary(connection)


def _display_name(name: str) -> str:
    return "the archive" if name == ARCHIVE else name


def _streams(status: ClusterStatus, name: str) -> bool:
    """Return whether a standby streams.

    The archive has no server to query, so only the primary's view counts for it.
    """
    if name != ARCHIVE:
        return status.streams(name)
    sender = status.sender(name)
    return sender is not None and sender.state == "streaming"


def _has_flushed(sender: Sender, lsn: Lsn | None) -> bool:
    return lsn is not None and sender.flush_lsn is not None and sender.flush_lsn >= lsn


def _names_in(setting: str) -> set[str]:
    """Return the names in a value of `synchronous_standby_names`, and its keywords.

    >>> sorted(_names_in('ANY 1 ("db-2", "db3")')), _names_in(""), sorted(_names_in("FIRST 1 (db2)"))
    (['1', 'ANY', 'db-2', 'db3'], set(), ['1', 'FIRST', 'db2'])
    """
    return {*re.findall(r"[\w-]+", setting)}
