"""Bring a cluster up from any state, and verify its replication."""

import math
from collections.abc import Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from haop.engines import passwords, primary_setup, verifying
from haop.engines.base import REJOIN_SECONDS, ignored
from haop.engines.streaming import recovering, reinstating, restarting, sync_standbys
from haop.engines.streaming.following import await_streaming
from haop.engines.streaming.members import Members
from haop.engines.streaming.passwords import converge_passwords
from haop.engines.streaming.planning import Plan
from haop.engines.streaming.rejoining import rejoin
from haop.engines.streaming.survey import survey
from haop.errors import HaopError
from haop.model.server import Role
from haop.model.service import Service, State
from haop.model.status import FULL, ClusterStatus, NoAnswer, Unreachable, no_primary_error
from haop.postgres import replication
from haop.project import guard_hold, intent
from haop.runtimes.base import Partitionable
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_START_SECONDS = 300.0
_MAY_BE_STARTING = {NoAnswer.STARTING, NoAnswer.REFUSED, NoAnswer.LOST}
_ENDED = {State.STOPPED, State.ABSENT}


def converge(members: Members, services: Mapping[str, Service], progress: Progress) -> Plan:
    """Start, clone or rejoin every node that is not running, set up the primary, and verify replication.

    Args:
        members: of the cluster.
        services: of the nodes and of the sidecars, which start once there is a primary.
        progress: reports each step.

    Returns:
        What was done.

    Raises:
        NoPrimary: no node may start as the primary, or two did.
        DeadlineExceeded: a step took too long; the next call continues from there.
    """
    passwords.restore_access(members)
    if begun := intent.read(members.project):
        with progress.step(f"recover from the interrupted {begun.action} of {begun.node}"):
            recovering.recover(members, begun.node)
    plan = survey(members, services)
    _Converging(members, services, progress).run(plan)
    return plan


class _Converging:
    def __init__(self, members: Members, services: Mapping[str, Service], progress: Progress) -> None:
        self.members = members
        self.runtime = members.runtime
        self.services = services
        self.progress = progress
        self.nodes = frozenset(node.name for node in members.spec.nodes)
        self.left: set[str] = set()  # not awaited: nodes that need a rebuild, and delayed standbys

    def run(self, plan: Plan) -> None:
        self.mend_networks()
        for name in plan.resume:
            with self.progress.step(f"unpause {name}"):
                self.runtime.resume(name)
        self.left |= {*plan.left}
        if plan.primary:
            self.start_primary(plan.primary)
        passwords.restore_access(self.members)
        self.require_one_primary()
        recovering.repoint_standbys(self.members)
        with self.progress.step("set up roles and slots"):
            self.set_up_primary()
        self.start_standbys(plan.standbys)
        for name in plan.rejoin:
            self.rejoin(name)
        self.verify()

    def mend_networks(self) -> None:
        """Reconnect nodes that an interrupted drill or an operator disconnected from the network."""
        if isinstance(self.runtime, Partitionable):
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
            )

    def rejoin(self, name: str) -> None:
        with self.progress.step(f"rejoin {name}"):
            try:
                rejoin(self.members, name, ignored)
            except HaopError:
                if not self.runtime.state(name).needs_rebuild:
                    raise
                self.left.add(name)  # a finding reports it, with the command

    def set_up_primary(self) -> None:
        """Create what is missing: roles and the slots of the other nodes; set changed passwords."""
        primary = primary_setup.primary_of(self.members)
        with primary_setup.link_to(self.members, primary) as link:
            link.execute("SET synchronous_commit = local")
            primary_setup.make_roles(self.members, link)
            replication.ensure_slots(link, [node.slot for node in self.members.spec.nodes if node.name != primary])
            converge_passwords(self.members, link)

    def start_standbys(self, names: tuple[str, ...]) -> None:
        """Start or clone them all at once, with the sidecars; meanwhile create the database on the primary."""
        empty = tuple(name for name in names if self.runtime.state(name).state is State.ABSENT)
        sidecars = self.idle_sidecars()
        title = f"{'clone' if empty else 'start'} {', '.join(names)}; " if names else ""
        title += f"start {', '.join(sidecars)}; " if sidecars else ""
        with self.progress.step(f"{title}set up the database"), self.stopped_on_error(empty):
            # Running nodes, too: from now on Docker may restart them.
            self.start((*names, *sidecars, *(name for name in self.nodes if self.runs(name))))
            primary_setup.make_database(self.members)
            if self.members.spec.zero_loss or self.members.spec.sync_strict:
                sync_standbys.restore(self.members)  # clones may take hours
            self.await_clones(empty)
            self.await_streaming(frozenset(names))

    @contextmanager
    def stopped_on_error(self, clones: tuple[str, ...]) -> Iterator[None]:
        """Stop unfinished clones on an error and on Ctrl-C."""
        try:
            yield
        except BaseException:
            for name in clones:
                self.runtime.stop(name)
            raise

    def start(self, names: Collection[str]) -> None:
        """Start these services at the same time."""

        def start(name: str) -> None:
            self.runtime.resume(name)
            self.runtime.start(self.services[name])

        with ThreadPoolExecutor(thread_name_prefix="start") as pool:
            list(pool.map(start, names))

    def idle_sidecars(self) -> tuple[str, ...]:
        """The sidecars that are not running."""
        runtime = self.runtime
        sidecars = (name for name in self.services if name not in self.nodes)
        return tuple(name for name in sidecars if runtime.state(name).state is not State.RUNNING)

    def runs(self, name: str) -> bool:
        """Whether that service is running."""
        return self.runtime.state(name).state is State.RUNNING

    def await_unfinished(self, names: Collection[str]) -> None:
        """Wait for clones and rewinds that an earlier `up`, or Docker at boot, has started."""
        if unfinished := tuple(name for name in names if self.runs(name) and self.is_unfinished(name)):
            with self.progress.step(f"wait for {', '.join(unfinished)} (clone or rewind in progress)"):
                self.await_clones(unfinished)

    def is_unfinished(self, name: str) -> bool:
        """Whether a running node is still being cloned or rewound."""
        return self.members.role_on_disk(name) is None or self.members.data.rejoining(name)

    def await_clones(self, names: tuple[str, ...]) -> None:
        """Wait until each answers, or has ended. No deadline: the time depends on the size of the database."""
        with guard_hold.release(self.members.project, "up"):
            wait_until(
                lambda: verifying.have_started(self.members, names),
                deadline=math.inf,
                pause=0.05,
                waiting_for=f"{', '.join(names)} to be cloned",
            )

    def verify(self) -> None:
        standbys = self.nodes - {primary_setup.primary_of(self.members), *self.left}
        for name in filter(self.members.data.rebuilding, standbys):
            with self.progress.step(f"complete the rebuild of {name}"):
                rejoin(self.members, name, ignored)
        self.await_unfinished(standbys)
        with self.progress.step(f"wait for every standby to stream{self.exceptions()}"):
            observed = self.await_streaming(standbys)
            sync_standbys.restore(self.members)
            restarting.reload(self.members, observed)
        restarting.unblock(self.members, self.progress)
        observed = self.await_streaming(standbys)  # some may have been restarted
        self.left |= {node.name for node in observed.standbys} - {node.name for node in observed.replaying}
        with self.progress.step(f"verify: every standby replays a token written on the primary{self.exceptions()}"):
            verifying.verify_replay(self.members, observed)

    def await_streaming(self, names: frozenset[str]) -> ClusterStatus:
        """Wait until they stream, except those that turn out to need a rebuild; a finding reports these."""
        while True:
            try:
                return await_streaming(self.members, names - self.left, REJOIN_SECONDS)
            except HaopError:
                unusable = {name for name in names - self.left if self.runtime.state(name).needs_rebuild}
                if not unusable:
                    raise
                self.left |= unusable

    def exceptions(self) -> str:
        """The end of a step's title: the nodes that are not awaited."""
        return f", except {', '.join(sorted(self.left))}" if self.left else ""

    def require_one_primary(self) -> None:
        if not self._is_primary_known():
            with self.progress.step("wait for the primary to start"):
                wait_until(
                    self._is_primary_known,
                    deadline=_START_SECONDS,
                    pause=0.05,
                    waiting_for="the primary to accept writes",
                    hint="haop status, then haop logs",
                )
        observed = self.members.observe()
        primaries = observed.primaries
        if len(primaries) != 1:
            names = " and ".join(node.name for node in primaries) or "none"
            raise no_primary_error(observed, f"expected one primary, found {names}", "see what to do: haop status")
        if self.members.promotions.pending:
            self.members.promotions.settle(primaries[0].name)

    def _is_primary_known(self) -> bool:
        """Whether there is a primary, or no starting node may become one; Docker may have started them at boot."""
        observed = self.members.observe()
        starting = [
            node.name
            for node in observed.nodes
            if isinstance(node, Unreachable) and node.service.state is State.RUNNING and node.kind in _MAY_BE_STARTING
        ]
        # Read the role once for each node: it changes while a node initialises.
        return bool(observed.primaries) or all(self.members.role_on_disk(name) is Role.STANDBY for name in starting)

    def _accepts_writes(self, name: str) -> bool:
        observed = self.members.observe()
        node = observed.node(name)
        if node.service.state in _ENDED:
            raise HaopError(f"{name} ended: {self.members.exit_reason(name)}", hint=f"haop logs --node {name}")
        if isinstance(node, Unreachable) and node.refuses and node.code != FULL:
            if passwords.restore_access(self.members):
                return False
            hint = "the passwords in .env must be those of this cluster: restore .env from your backup"
            raise HaopError(f"{name} is running, but refuses haop's connections: {node.reason}", hint=hint)
        return reinstating.accepts_writes(node)
