"""The nodes of a streaming cluster, and the steps that all role changes share."""

from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from pathlib import PurePosixPath

from haop.clients.postgres import control, replication
from haop.clients.postgres.connection import BoundedConnection
from haop.clients.postgres.settings import with_endpoint
from haop.core.accounts import Accounts
from haop.core.engines import ids
from haop.core.engines.base import EventCallback
from haop.core.engines.nodes import Nodes
from haop.core.engines.streaming import node_log, node_service, promotions, unconfirmed_standbys
from haop.core.engines.streaming.archive import ArchivedWal
from haop.core.engines.streaming.promotions import Promotions
from haop.core.project import Project, Secrets, applied
from haop.core.runtimes.base import Data, Runtime
from haop.errors import HaopError, Refused
from haop.model.config.sidecar_roles import ReceivesWal
from haop.model.hint import Hint
from haop.model.history import History
from haop.model.promotion import most_advanced, standby_wal
from haop.model.server import Role
from haop.model.service import Service, State
from haop.model.settings import ARCHIVE, eligible_sync_names
from haop.model.status import ClusterStatus, Reachable, have_unrelated_timelines, no_primary_error
from haop.system.clock import SYSTEM_CLOCK
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_STANDBY_SIGNAL, _VERSION = PurePosixPath("standby.signal"), PurePosixPath("PG_VERSION")
_PROMOTION_SECONDS = 60.0
# A promotion takes less unless a session blocks it; searching for such sessions earlier would take CPU from the server.
_USUAL_PROMOTION_SECONDS = 0.15


class Members(Nodes):
    """The nodes of a streaming cluster, with access to their data directories and the record of promotions."""

    def __init__(self, project: Project, secrets: Secrets, runtime: Runtime, accounts: Accounts) -> None:
        super().__init__(project, secrets, runtime, accounts)
        assert runtime.data, "streaming replication fences by markers beside the data"
        self.data: Data = runtime.data
        self.promotions = Promotions(project, runtime.data, [node.name for node in project.spec.nodes])
        self._tls = project.tls

    @property
    def archive(self) -> ArchivedWal | None:
        """The WAL that the archive has received; None: there is no archive."""
        archives = ReceivesWal.among(self.spec.sidecars)
        return next((ArchivedWal(self.data, name, archive.wal) for name, archive in archives.items()), None)

    def services(self) -> Mapping[str, Service]:
        """Return the service definitions of the nodes, by name."""
        if self.runtime.tls:
            from haop.core.project import certificates  # noqa: PLC0415 - takes 30 ms; only needed to start a server

            self._require_authority()
            certificates.authority(self._tls, self.spec.name)
        return {
            node.name: node_service.service(
                self.spec,
                node,
                self.secrets,
                self.peer_endpoints(),
                self._tls if self.runtime.tls else None,
                unattended=self.spec.deployment.in_containers,
            )
            for node in self.spec.nodes
        }

    def _require_authority(self) -> None:
        """Restore a lost authority. Refuse to create one while servers run with certificates of another."""
        if (self._tls / "ca.crt").exists():
            return
        try:
            if applied.restore_missing_files(self.project.root, self.runtime.applied_files(), only=applied.TLS):
                return
            states = {node.name: self.runtime.state(node.name) for node in self.spec.nodes}
        except Refused:  # a new project without Docker: the command that starts something reports it
            return
        if running := {name: found for name, found in states.items() if found.state in {State.RUNNING, State.PAUSED}}:
            origin = next((found.origin for found in running.values() if found.origin), "the folder that started them")
            raise Refused(
                f"{self._tls} has no certificate authority, but {' and '.join(running)} run with certificates of one: "
                f"they were started from {origin}",
                hint=Hint(
                    f"copy .env and .haop from {origin} or from a backup; or, with an outage: haop down, then haop up "
                    "(creates a new authority; applications need its ca.crt)",
                    "up",
                ),
            )

    def role_on_disk(self, name: str) -> Role | None:
        """Return the role in which a running or stopped node would start with its data; None if it has no data.

        A standby that was killed during its promotion may have the files of a primary, but starts as a standby; see the
        node script. Once it has begun its new timeline it counts as a primary: it may have accepted writes.
        """
        return None if self.runtime.state(name).state is State.ABSENT else self.role_of_data(name)

    def role_of_data(self, name: str) -> Role | None:
        """Return the role in which a node that is known not to be absent would start; None if it has no data."""
        if self.data.has_file(name, _STANDBY_SIGNAL):
            return Role.STANDBY
        if not self.data.has_file(name, _VERSION):
            return None
        with suppress(HaopError):  # unreadable data count as a primary's
            if self.promotions.was_not_promoted(name) and self.runtime.state(name).state is State.STOPPED:
                control_file = control.parse(self.data.read(name, control.PATH) or b"")
                return Role.STANDBY if control_file.standby else Role.PRIMARY
        return Role.PRIMARY

    def may_be_primary(self, name: str) -> bool:
        """Return whether a node is primary, or would start as one: it has a primary's data and is not fenced."""
        return self.role_on_disk(name) is Role.PRIMARY and not self.runtime.state(name).fenced

    def clean_up_promotion(self, name: str) -> None:
        """Remove the WAL that a node was given for a promotion, and restore its settings. Safe to repeat."""
        with self.connected(name) as connection:
            replication.restore_overrides(connection)
            replication.fill_histories(connection)
        self.data.unshare_files(name)

    def finish_skip(self, name: str) -> None:
        """Skip ids ahead if that is due and the node is primary, and open the node to clients. Safe to repeat."""
        with self.connected(name) as connection:
            ids.finish(self, name, connection)

    def promote(self, connection: BoundedConnection, status: ClusterStatus, name: str, note: EventCallback) -> None:
        """Promote the standby of this connection, and create a slot for each other node. Every other primary is fenced.

        With durability sync, its commits wait for the other standbys from the first one on; if there are none, commits
        are on the new primary only until one has joined, or with `sync_strict` they wait until then. They wait for the
        archive if those of the old primary did.

        Raises:
            HaopError: it is not primary; or the record of unconfirmed standbys cannot be written, and nothing was
                changed.
        """
        promotions.enforce_fences(self.data, self.spec, name)
        highest = self.promotions.highest_timeline(status)
        # Whether every acknowledged write so far is in the archive.
        archived = self.spec.zero_loss and ARCHIVE not in unconfirmed_standbys.names(self.project)
        standbys = [each for each in most_advanced(standby_wal(status)) if each != name and self.sync]
        if self.spec.sync_strict and not standbys:
            standbys = [node.name for node in self.spec.nodes if node.name != name]
        synchronous = eligible_sync_names([*standbys, *([ARCHIVE] if archived else [])], standbys.index)
        unconfirmed_standbys.promoting(self.project, name, synchronous)
        self.promotions.begin(name, highest + 1)
        note("promoting", name)
        if self.spec.synchronous:
            replication.set_synchronous(connection, synchronous)
        with replication.above_timeline(connection, highest):
            self._end_recovery(connection, name, note)
        note("promoted", name)
        self.promotions.settle(name)
        with tolerated("the archive was not recorded as unconfirmed"):  # until it has confirmed WAL of this primary
            unconfirmed_standbys.add(self.project, [ARCHIVE] if archived else [])
        try:
            with self.connected(name) as another:
                replication.fill_histories(another)
                replication.ensure_slots(another, [n.slot for n in self.spec.nodes if n.name != name])
        except HaopError as error:
            if name not in {node.name for node in self.observe().primaries}:
                raise  # the new primary has exited
            note(f"slots not created: {error.message}", name)  # the promotion is done; they are created later

    def repoint_standbys(self, status: ClusterStatus, primary: str, note: EventCallback) -> None:
        """Make the other standbys follow the new primary. A standby that does not follow now is repointed later.

        A standby whose timeline is not in the history of the primary is left alone: its WAL receiver would request a
        timeline by its number only, and overwrite its own WAL.
        """
        promoted = status.node(primary)
        for standby in status.standbys:
            if isinstance(promoted, Reachable) and have_unrelated_timelines(standby.server, promoted.server):
                note(f"cannot follow {primary}: their timelines diverged", standby.name)
            elif standby is not promoted:
                try:
                    self.repoint(standby.name, primary)
                    note(f"follows {primary}", standby.name)
                except (HaopError, OSError) as error:
                    note(f"does not follow {primary} yet: {error}", standby.name)

    def _end_recovery(self, connection: BoundedConnection, name: str, note: EventCallback) -> None:
        """Promote, and wait until all WAL is replayed; terminate the sessions that block replay."""
        grace_until = SYSTEM_CLOCK.monotonic() + _USUAL_PROMOTION_SECONDS

        def is_done() -> bool:
            if not replication.in_recovery(connection):
                return True
            if SYSTEM_CLOCK.monotonic() < grace_until:
                replication.retry_wal_retrieval(connection)
            elif replication.unblock_replay(connection):
                note("ended sessions that blocked replay", name)
            return False

        replication.promote(connection)
        wait_until(
            is_done,
            deadline=_PROMOTION_SECONDS,
            pause=0.004,
            waiting_for=f"{name} to end recovery",
            hint=f"haop logs --node {name}",
            progress=lambda: replication.replay_progress(connection, name),
        )

    def repoint(self, standby: str, primary: str) -> None:
        """Make a running standby follow another primary, with its slot there."""
        with self.connected(standby) as connection:
            followed = replication.primary_conninfo(connection)
            if followed:
                conninfo = with_endpoint(followed, self.runtime.endpoint(primary, peers=True))
                replication.repoint_standby(connection, conninfo, self.spec.node(standby).slot)
            replication.drop_slots(connection, [node.slot for node in self.spec.nodes])
        if not followed:  # primary_conninfo was removed by hand: the node script sets it at the next start
            self.runtime.stop(standby)
            self.runtime.start(self.services()[standby])

    def last_decision(self, name: str, since: datetime | None = None) -> str:
        return node_log.last_decision(self.runtime, name, since)

    def exit_reason(self, name: str) -> str:
        return node_log.exit_reason(self.runtime, name)

    def primary_for(self, status: ClusterStatus, node: str) -> str:
        """Return the primary for `node` to follow.

        Of two primaries, the one that is ahead; if neither is, the other one.
        """
        if not status.primaries:
            raise no_primary_error(
                status, f"no primary for {node} to follow", Hint("see why: haop status; or haop failover", "failover")
            )
        ahead, *others = status.primaries
        if ahead.name != node:
            return ahead.name
        for other in others:
            if History.of(ahead.server).is_rival(History.of(other.server)):
                return other.name
        raise Refused(f"{node} is the primary", hint=Hint("to make it a standby: haop switchover", "switchover"))

    def needs_rewind(self, status: ClusterStatus, name: str) -> bool:
        """Return whether the node is a former primary or a running, diverged standby.

        The node script decides for others.
        """
        node = status.node(name)
        if node.service.state is State.ABSENT:
            return False
        if self.role_on_disk(name) is Role.PRIMARY:
            return True
        return isinstance(node, Reachable) and status.diverged(node) is not None

    def take_down(self, status: ClusterStatus, name: str) -> None:
        """Stop a standby cleanly, as pg_rewind requires it; fence any other server."""
        node = status.node(name)
        if isinstance(node, Reachable) and node.server.role is Role.STANDBY and not node.service.intruder:
            self.runtime.stop(name)
        else:
            self.data.fence(name)

    def drop_slots_of_standby(self, name: str) -> None:
        """Drop the slots that a former primary has for the other nodes: they would retain WAL for ever."""
        with self.connected(name) as connection:
            if replication.in_recovery(connection):  # the guard may have promoted it meanwhile
                replication.drop_slots(connection, [node.slot for node in self.spec.nodes])
