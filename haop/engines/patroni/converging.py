"""Bring a Patroni cluster up from any state, and verify its replication."""

import time
from collections.abc import Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from haop.engines import passwords, primary_setup, verifying
from haop.engines.base import REJOIN_SECONDS
from haop.engines.patroni import last_primary, restoring, shared_settings, shutdown, voting
from haop.engines.patroni.control import PatroniNodes
from haop.errors import DeadlineExceeded, HaopError, NoPrimary
from haop.model.service import Kind, Service, State
from haop.model.status import Unreachable
from haop.postgres import settings
from haop.progress import Progress
from haop.runtimes.base import Machines
from haop.waiting import wait_until

_ETCD_SECONDS, _LEADER_SECONDS, _REFUSED_SECONDS = 60.0, 300.0, 15.0
_FIRST_SECONDS = 30.0


class Converging:
    """One `haop up`. Hosts that do not answer are left out; `haop status` reports them."""

    def __init__(self, nodes: PatroniNodes, services: Mapping[str, Service], progress: Progress) -> None:
        self._nodes = nodes
        self._services = services
        self._progress = progress
        self._refused_at = 0.0

    def run(self) -> str:
        """Start what does not run, set up the primary, verify. Returns what was done."""
        if isinstance(self._nodes.runtime, Machines):
            self._nodes.runtime.mend()
        returning = voting.blank(self._nodes)
        voters = self.start_etcd(but=returning)
        voting.readmit(self._nodes, self._services, sorted(returning), self._progress)
        if self._nodes.lock and not self._nodes.lock.acquire():
            raise HaopError("etcd has lost its majority again", hint="haop status; on each host: docker logs")
        shared_settings.require_unsealed(self._nodes)
        restoring.complete(self._nodes)
        first = self._start_last_primary()
        shutdown.allow_promotion(self._nodes)
        started = (*first, *self.start(Kind.NODE))
        with self._progress.step("wait for a primary"):
            wait_until(self.primary, deadline=_LEADER_SECONDS, pause=0.1, waiting_for="Patroni to choose a primary",
                       hint="haop logs")  # fmt: skip
        with self._progress.step("set up roles, settings and the database"):
            self.set_up()
        self.verify()
        return f"started {', '.join((*voters, *started))}" if voters or started else "everything was running"

    def start_etcd(self, but: Collection[str] = ()) -> tuple[str, ...]:
        """Start what does not run beside the nodes, until etcd has a majority. Returns what was started."""
        started = self.start(Kind.SIDECAR, but=but)
        with self._progress.step("wait for etcd"):
            wait_until(
                lambda: voting.has_majority(self._nodes),
                deadline=_ETCD_SECONDS,
                pause=0.1,
                waiting_for="a majority of etcd's members",
                hint="haop status; on its host: docker logs",
            )
        return started

    def _start_last_primary(self) -> tuple[str, ...]:
        """If nobody is primary, first start who was it last. Where that one fails, Patroni chooses among the others."""
        if not (name := last_primary.due(self._nodes)):
            return ()
        with self._progress.step(f"start {name}, the last primary"), suppress(DeadlineExceeded, NoPrimary):
            self._start(name)
            wait_until(self.primary, deadline=_FIRST_SECONDS, pause=0.1, waiting_for=f"{name} to be primary again")
        return (name,)

    def start(self, kind: Kind, but: Collection[str] = ()) -> tuple[str, ...]:
        """Start the services of that kind that do not run, at the same time; returns them."""
        names = [name for name, service in self._services.items() if service.kind is kind and name not in but]
        as_they_are = {State.RUNNING, State.UNKNOWN}
        due = tuple(name for name in names if self._nodes.runtime.state(name).state not in as_they_are)
        if due:
            with self._progress.step(f"start {', '.join(due)}"), ThreadPoolExecutor(thread_name_prefix="start") as pool:
                list(pool.map(self._start, due))
        return due

    def _start(self, name: str) -> None:
        self._nodes.runtime.resume(name)
        self._nodes.runtime.start(self._services[name])

    def primary(self) -> str | None:
        """The primary, once it has the leader's key: only then has Patroni finished a new cluster and its roles."""
        observed = self._nodes.observe()
        ended = [node for node in observed.nodes if node.service.state is State.STOPPED]
        if len(ended) == len(observed.nodes):
            raise NoPrimary("all nodes have ended", hint="haop logs")
        refusing = [node for node in observed.nodes if isinstance(node, Unreachable) and node.refuses]
        if not observed.primary and refusing and not passwords.restore_access(self._nodes):
            self._require_patience(refusing[0])
        leads = observed.primary and self._nodes.ask(observed.primary.name, "/primary").accepted
        return observed.primary.name if observed.primary and leads else None

    def _require_patience(self, node: Unreachable) -> None:
        """A node that refuses haop may do so while it is being made; not for long."""
        self._refused_at = self._refused_at or time.monotonic()
        if time.monotonic() - self._refused_at > _REFUSED_SECONDS:
            hint = "the passwords in .env must be those of this cluster: restore .env from your backup"
            raise HaopError(f"{node.name} is running, but refuses haop's connections: {node.reason}", hint=hint)

    def set_up(self) -> None:
        """Roles and passwords; Patroni's dynamic configuration; then every Patroni reads its files again."""
        nodes = self._nodes
        primary = primary_setup.primary_of(nodes)
        with primary_setup.link_to(nodes, primary) as link:
            link.execute("SET synchronous_commit = local")  # the synchronous standbys may not be running yet
            primary_setup.make_roles(nodes, link)
            primary_setup.set_passwords(nodes, link)
        primary_setup.make_database(nodes)
        shared_settings.converge(nodes, primary)
        passwords.remember(nodes.project, nodes.secrets)
        for node in nodes.observe().reachable:
            nodes.request(node.name, "/reload")
            settings.reload_stale(node.endpoint, nodes.accounts.admin)  # Patroni does not look at postgresql.conf

    def verify(self) -> None:
        """Wait until every node that runs streams, and replays a token."""
        observed = self._nodes.observe()
        assert observed.primary
        running = {node.name for node in observed.nodes if node.service.state is State.RUNNING}
        standbys = frozenset(running - {observed.primary.name})
        left = ", ".join(sorted({node.name for node in observed.nodes} - running))
        with self._progress.step(f"wait for every standby to stream{f', except {left}' if left else ''}"):
            streaming = self._nodes.await_streaming(standbys, REJOIN_SECONDS, hurry=True)
        with self._progress.step("verify: every standby replays a token written on the primary"):
            verifying.verify_replay(self._nodes, streaming)
