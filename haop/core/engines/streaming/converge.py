"""Bring a cluster up from any state, and verify its replication."""

from collections.abc import Callable, Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from haop.clients.postgres import replication
from haop.clients.postgres.connection import BoundedConnection
from haop.clients.postgres.settings import with_user
from haop.core.engines import blindness, primary_setup
from haop.core.engines.base import REJOIN_SECONDS, ignore_event
from haop.core.engines.nodes import have_started, verify_replay
from haop.core.engines.streaming import hints, recovery, restart, sync_standbys
from haop.core.engines.streaming.following import await_streaming
from haop.core.engines.streaming.members import Members
from haop.core.engines.streaming.rejoin import rejoin
from haop.core.engines.work import MAY_BE_STARTING
from haop.core.project import claims, guard_hold, intent, unskipped_ids
from haop.errors import DeadlineExceeded, Degraded, HaopError, NodeEnded, NoPrimary
from haop.model.server import Role
from haop.model.service import Service, ServiceState, State
from haop.model.status import FULL, ClusterStatus, Unreachable, blocked_ports_message, no_primary_error, refusal_hint
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_START_SECONDS = 300.0
_EXITED = {State.STOPPED, State.ABSENT}

_ANSWER_SECONDS = 30.0


@dataclass(frozen=True, slots=True)
class Plan:
    """The nodes to change, and how; all others are running."""

    resume: tuple[str, ...]
    primary: str | None  # to start first
    standbys: tuple[str, ...]  # to start, or to clone if they have no data
    rejoin: tuple[str, ...]  # fenced nodes
    left: tuple[str, ...] = ()  # nodes that need a rebuild, which `haop up` does not start by itself

    def __str__(self) -> str:
        """Return what was done, for the audit trail."""
        started = (*([self.primary] if self.primary else []), *self.standbys)
        parts = {"unpaused": self.resume, "started": started, "rejoined": self.rejoin, "need a rebuild:": self.left}
        return (
            "; ".join(f"{verb} {', '.join(names)}" for verb, names in parts.items() if names)
            or "all nodes were running"
        )


def plan_up(states: Mapping[str, ServiceState], primaries: frozenset[str], empty: frozenset[str]) -> Plan:
    """Plan which nodes `haop up` starts, unpauses or rejoins, from their states in the runtime. Pure.

    Args:
        states: of every node, in the order of `haop.toml`.
        primaries: nodes with a primary's data.
        empty: nodes without data; one of them may be running, and about to initialise or to clone.

    Raises:
        NoPrimary: no unfenced node has a primary's data, or several do and none of them is running.
    """
    down = [name for name, state in states.items() if state.state in {State.STOPPED, State.ABSENT}]
    fenced = [name for name in down if states[name].fenced]
    eligible = [name for name in primaries if not states[name].fenced]
    if empty == states.keys():
        eligible = [next(iter(states))]
    elif not eligible:
        why = "every former primary is fenced" if primaries else "no node has the data of a primary"
        raise NoPrimary(f"no primary: {why}")
    # If a primary is running, the others follow it, also other nodes with a primary's data.
    has_running_primary = any(name not in down for name in eligible)
    first = [] if has_running_primary else [name for name in down if name in eligible]
    if len(first) > 1 and len(first) == len(eligible):
        raise NoPrimary(f"{' and '.join(sorted(first))} all have a primary's data, and none is running")
    return Plan(
        resume=tuple(name for name, state in states.items() if state.state is State.PAUSED),
        primary=first[0] if first else None,
        standbys=tuple(name for name in down if name not in fenced and name not in first[:1]),
        rejoin=tuple(name for name in fenced if not states[name].needs_rebuild),
        left=tuple(name for name, state in states.items() if state.needs_rebuild),
    )


def converge(
    members: Members, services: Mapping[str, Service], progress: Progress, before_clones: Callable[[], None] | None
) -> Plan:
    """Start, clone or rejoin every node that is not running, set up the primary, and verify replication.

    Args:
        members: of the cluster.
        services: of the nodes and of the sidecars, which start once there is a primary.
        progress: reports each step.
        before_clones: called once the primary and the sidecars run, if a standby has to be cloned or rejoined.

    Returns:
        What was done.

    Raises:
        NoPrimary: no node may start as the primary, or two did.
        DeadlineExceeded: a step took too long; the next call continues from there.
    """
    primary_setup.restore_access(members)
    converging = _Converging(members, services, progress)
    with guard_hold.hold(members.project):
        if begun := intent.read(members.project):
            with progress.step(f"recover from the interrupted {begun.action} of {begun.node}"):
                recovery.recover(members, begun.node)
        plan = _survey(members)
        converging.begin(plan)
    converging.complete(plan, before_clones)
    primary_setup.end_fallback_sessions(members)
    return plan


class _Converging:
    def __init__(self, members: Members, services: Mapping[str, Service], progress: Progress) -> None:
        self.members = members
        self.runtime = members.runtime
        self.services = services
        self.progress = progress
        self.nodes = frozenset(node.name for node in members.spec.nodes)
        self.skipped: set[str] = set()  # not awaited: nodes that need a rebuild, and delayed standbys

    def begin(self, plan: Plan) -> None:
        """Start the primary, unless it runs."""
        self.reconnect_networks()
        for name in plan.resume:
            with self.progress.step(f"unpause {name}"):
                self.runtime.resume(name)
        self.skipped |= {*plan.left}
        if plan.primary:
            self.start_primary(plan.primary)

    def complete(self, plan: Plan, before_clones: Callable[[], None] | None) -> None:
        project = self.members.project
        if any(isinstance(node, Unreachable) for node in self.members.observe().nodes):
            primary_setup.restore_access(self.members)
            self.await_primary()
        with guard_hold.hold(project):  # both would spoil a promotion
            self.require_one_primary()
            unskipped_ids.require_again(project)
            recovery.repoint_standbys(self.members)
        guard_hold.end_hold_until_primary(project)
        with self.progress.step("set up roles and slots"):
            self.set_up_primary()
        with self.members.sessions.reusing():  # the passwords are set, and a login costs more than an observation
            if before_clones and (plan.rejoin or self.without_data(plan.standbys)):
                self.start_standbys(())
                before_clones()
            self.start_standbys(plan.standbys)
            for name in plan.rejoin:
                self.rejoin(name)
            self.verify()

    def reconnect_networks(self) -> None:
        """Reconnect nodes that an interrupted drill or an operator disconnected from the network."""
        for name in self.nodes:
            self.runtime.reconnect(name)

    def start_primary(self, name: str) -> None:
        how = "start" if self.runtime.state(name).state is State.STOPPED else "initialise and start"
        with self.progress.step(f"{how} {name}"):
            self.runtime.start(self.services[name])
            wait_until(
                lambda: self._accepts_writes(name),
                deadline=_START_SECONDS,
                waiting_for=f"{name} to accept writes",
                hint=f"haop logs --node {name}",
                progress=lambda: self.members.work(name),
            )

    def rejoin(self, name: str) -> None:
        with self.progress.step(f"rejoin {name}"):
            try:
                rejoin(self.members, name, ignore_event)
            except HaopError:
                if not self.runtime.state(name).needs_rebuild:
                    raise
                self.skipped.add(name)  # a finding reports it, with the command

    def set_up_primary(self) -> None:
        """Create what is missing: roles and the slots of the other nodes; set changed passwords."""
        primary = primary_setup.primary_of(self.members)
        with primary_setup.maintenance_session(self.members, primary) as connection:
            primary_setup.make_roles(self.members, connection)
            replication.ensure_slots(
                connection, [node.slot for node in self.members.spec.nodes if node.name != primary]
            )
            _converge_passwords(self.members, connection)

    def start_standbys(self, names: tuple[str, ...]) -> None:
        """Start or clone the standbys all at once, with the sidecars; meanwhile create the database on the primary."""
        empty = self.without_data(names)
        sidecars = self.idle_sidecars()
        title = f"{'clone' if empty else 'start'} {', '.join(names)}; " if names else ""
        title += f"start {', '.join(sidecars)}; " if sidecars else ""
        with self.progress.step(f"{title}set up the database"), self.stopped_on_error(empty):
            # Running nodes, too: from now on Docker may restart them.
            with claims.claim(self.members.project, (*names, *sidecars)):
                self.start((*names, *sidecars, *(name for name in self.nodes if self.is_running(name))))
            primary_setup.make_database(self.members)
            if self.members.spec.zero_loss or self.members.spec.sync_strict:
                sync_standbys.restore(self.members)  # clones may take hours
            if names:
                self.await_clones(empty)
                self.await_streaming(frozenset(names))

    def without_data(self, names: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(name for name in names if self.runtime.state(name).state is State.ABSENT)

    @contextmanager
    def stopped_on_error(self, clones: tuple[str, ...]) -> Iterator[None]:
        """Stop unfinished clones on an error and on Ctrl-C."""
        try:
            yield
        except BaseException:
            for name in clones:
                if not self.members.may_be_primary(name):  # On a full disk the guard has learned of no claim.
                    self.runtime.stop(name)
            raise

    def start(self, names: Collection[str]) -> None:
        """Start these services in parallel."""

        def start(name: str) -> None:
            self.runtime.resume(name)
            self.runtime.start(self.services[name])

        with ThreadPoolExecutor(thread_name_prefix="start") as pool:
            list(pool.map(start, names))

    def idle_sidecars(self) -> tuple[str, ...]:
        """Return the sidecars that are not running. Only `haop up` starts the guard, at its end."""
        runtime = self.runtime
        sidecars = (name for name, each in self.services.items() if name not in self.nodes and not each.supervises)
        return tuple(name for name in sidecars if runtime.state(name).state is not State.RUNNING)

    def is_running(self, name: str) -> bool:
        return self.runtime.state(name).state is State.RUNNING

    def await_unfinished(self, names: Collection[str]) -> None:
        """Wait for clones and rewinds that an earlier `up`, or Docker at boot, has started."""
        if unfinished := tuple(name for name in names if self.is_running(name) and self.is_unfinished(name)):
            with self.progress.step(f"wait for {', '.join(unfinished)} (clone or rewind in progress)"):
                self.await_clones(unfinished)

    def is_unfinished(self, name: str) -> bool:
        """Return whether a running node is still being cloned or rewound."""
        return self.members.role_on_disk(name) is None or self.members.data.rejoining(name)

    def await_clones(self, names: tuple[str, ...]) -> None:
        """Wait until each clone answers or has exited."""
        wait_until(
            lambda: have_started(self.members, names),
            deadline=REJOIN_SECONDS,
            pause=0.05,
            waiting_for=f"{', '.join(names)} to be cloned",
            hint="haop logs",
            progress=lambda: self.members.work(*names),
        )

    def verify(self) -> None:
        standbys = self.nodes - {primary_setup.primary_of(self.members), *self.skipped}
        for name in filter(self.members.data.rebuilding, standbys):
            with self.progress.step(f"complete the rebuild of {name}"):
                rejoin(self.members, name, ignore_event)
        self.await_unfinished(standbys)
        with self.progress.step(f"wait for every standby to stream{self.skipped_suffix()}"):
            observed = self.await_streaming(standbys)
            sync_standbys.restore(self.members)
            restart.reload(self.members, observed)
        restart.unblock(self.members, observed, self.progress)
        observed = self.await_streaming(standbys)  # some may have been restarted
        self.skipped |= {node.name for node in observed.standbys} - {node.name for node in observed.replaying}
        with self.progress.step(f"verify: every standby replays a token written on the primary{self.skipped_suffix()}"):
            verify_replay(self.members, observed)

    def await_streaming(self, names: frozenset[str]) -> ClusterStatus:
        """Wait until the nodes stream, except those that turn out to need a rebuild; a finding reports these."""
        while True:
            try:
                return await_streaming(self.members, names - self.skipped, REJOIN_SECONDS)
            except HaopError:
                unusable = {name for name in names - self.skipped if self.runtime.state(name).needs_rebuild}
                if not unusable:
                    raise
                self.skipped |= unusable

    def skipped_suffix(self) -> str:
        """Return the suffix of a step's title that names the nodes that are not awaited."""
        return f", except {', '.join(sorted(self.skipped))}" if self.skipped else ""

    def await_primary(self) -> None:
        if not self._is_primary_known():
            if blocked := blindness.observe(self.members.observe, self.runtime, self.members.role_on_disk).blocked:
                raise Degraded(blocked_ports_message(blocked), hint=refusal_hint(blocked[0]))
            with self.progress.step("wait for the primary to start"):
                wait_until(
                    self._is_primary_known,
                    deadline=_START_SECONDS,
                    pause=0.05,
                    waiting_for="the primary to accept writes",
                    hint="haop status, then haop logs",
                    progress=self.members.work_of_all,
                )

    def require_one_primary(self) -> None:
        observed = self.members.observe()
        if not observed.primaries:
            observed = blindness.observe(self.members.observe, self.runtime, self.members.role_on_disk)
        primaries = observed.primaries
        if len(primaries) != 1:
            names = " and ".join(node.name for node in primaries) or "none"
            raise no_primary_error(observed, f"expected one primary, found {names}", "see what to do: haop status")
        self.members.promotions.settle(primaries[0].name)

    def _is_primary_known(self) -> bool:
        """Return whether there is a primary, or no starting node may become one.

        Docker may have started the nodes at boot.
        """
        observed = self.members.observe()
        starting = [
            node.name
            for node in observed.nodes
            if isinstance(node, Unreachable) and node.service.state is State.RUNNING and node.kind in MAY_BE_STARTING
        ]
        # Read the role once for each node: it changes while a node initialises.
        return bool(observed.primaries) or all(self.members.role_on_disk(name) is Role.STANDBY for name in starting)

    def _accepts_writes(self, name: str) -> bool:
        observed = self.members.observe()
        node = observed.node(name)
        if node.service.state in _EXITED:
            raise NodeEnded(name, f"{name} ended: {self.members.exit_reason(name)}", hint=f"haop logs --node {name}")
        if isinstance(node, Unreachable) and node.refuses and node.code != FULL:
            if primary_setup.restore_access(self.members):
                return False
            hint = "the passwords in .env must be those of this cluster: restore .env from your backup"
            raise HaopError(f"{name} is running, but refuses haop's connections: {node.reason}", hint=hint)
        return recovery.accepts_writes(node)


def _survey(members: Members) -> Plan:
    """Read the state of all nodes, and plan.

    Raises:
        NoPrimary: no node may be the primary. The standbys are started, so that an operator can promote one.
    """
    nodes = [node.name for node in members.spec.nodes]
    states = {name: members.runtime.state(name) for name in nodes}
    roles = {name: None if states[name].state is State.ABSENT else members.role_of_data(name) for name in nodes}
    primaries = frozenset(name for name in nodes if roles[name] is Role.PRIMARY)
    try:
        plan = plan_up(states, primaries, frozenset(name for name in nodes if roles[name] is None))
        if plan.primary:
            recovery.require_last_if_primary(members, plan.primary)
    except NoPrimary as error:
        _start_standbys(members)
        status = members.observe()
        running = f"; running standbys: {', '.join(node.name for node in status.standbys)}" if status.standbys else ""
        raise NoPrimary(error.message + running, hint=hints.without_primary(members, status)) from None
    return plan


def _start_standbys(members: Members) -> None:
    """Start the standbys, so that the operator can promote one: each of them may have the last writes."""
    standbys = [node.name for node in members.spec.nodes if members.role_on_disk(node.name) is Role.STANDBY]
    for name in standbys:
        members.runtime.reconnect(name)
        members.runtime.resume(name)
        recovery.start_without_primary(members, name)
    with suppress(DeadlineExceeded):
        wait_until(
            lambda: have_started(members, standbys),
            deadline=_ANSWER_SECONDS,
            pause=0.05,
            waiting_for=f"{', '.join(standbys)} to answer",
            progress=lambda: members.work(*standbys),
        )


def adopt_configuration(members: Members) -> None:
    """Make running servers use the passwords and settings that were applied without `haop up`."""
    primary_setup.restore_access(members)
    with primary_setup.connect_to_primary(members, primary_setup.primary_of(members)) as connection:
        connection.execute("SET synchronous_commit = local")
        _converge_passwords(members, connection)
    restart.reload(members, members.observe())


def _converge_passwords(members: Members, primary: BoundedConnection) -> None:
    """Set changed passwords on the primary, and give them to every running node."""
    secrets = members.secrets
    primary_setup.set_passwords(members, primary)
    members.runtime.refresh([node.name for node in members.spec.nodes])
    for standby in members.observe().standbys:
        with members.connected(standby.name) as connection:
            if upstream := with_user(
                replication.primary_conninfo(connection), secrets.replication_user, primary.info.dbname
            ):
                replication.repoint_standby(connection, upstream, members.spec.node(standby.name).slot)
    primary_setup.remember(members.project, secrets)
