"""Bring a Patroni cluster up from any state, and verify its replication."""

import json
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import timedelta

from haop import features
from haop.clients.etcd import client
from haop.clients.postgres import settings
from haop.core.engines import ids, primary_setup
from haop.core.engines.base import REJOIN_SECONDS
from haop.core.engines.nodes import observe_after_stall, verify_replay
from haop.core.engines.patroni import (
    dynamic_configuration,
    election,
    etcd_members,
    etcd_quorum,
    reported_loss,
    restore,
    shutdown,
    survey,
    upgrade,
)
from haop.core.engines.patroni.control import PatroniNodes
from haop.core.project import guard_hold, unskipped_ids
from haop.core.project.audit import record
from haop.core.runtimes.hosts.deployment import Orphan
from haop.errors import ConnectionFailed, HaopError, Refused
from haop.model.config.hosts import TUNNEL
from haop.model.hint import Hint, only_up
from haop.model.service import Kind, Service, State
from haop.model.status import FULL, ClusterStatus, Unreachable, no_primary_error, refusal_hint
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_REFUSED_SECONDS = 15.0
_STALE_SECONDS = 5.0  # a standby that refuses haop for longer does not get the new passwords by replication
# Stopping all nodes never takes longer. A primary that still runs later is in service: an operator may have started it.
_STOPPING = timedelta(minutes=15)


class Converging:
    """One `haop up`. Hosts that do not answer are skipped; `haop status` reports them."""

    def __init__(
        self, nodes: PatroniNodes, services: Mapping[str, Service], progress: Progress, *, accept_loss: bool = False
    ) -> None:
        self._nodes = nodes
        self._services = services
        self._progress = progress
        self._accept_loss = accept_loss
        self._refused_at: dict[str, float] = {}
        self._reloaded: set[str] = set()
        self._restarted: set[str] = set()

    def run(self, before_clones: Callable[[], None] | None = None) -> str:
        """Start the stopped services, set up the primary, verify. Returns what was done."""
        nodes = self._nodes
        nodes.hosts.machines.clear_faults()
        started = self.start_etcd()
        dynamic_configuration.require_unsealed(nodes)
        upgrade.require_current(nodes)
        self._require_unpaused()
        self._stop_orphans()
        restore.complete(nodes)
        self._complete_down()
        leader_election = election.Election(
            nodes, self._services, self._progress, self.primary, accept_loss=self._accept_loss
        )
        with reported_loss.once(nodes, accept_loss=self._accept_loss):
            leader_election.run()
            self._skip_ids()
        reported_loss.report_removed_primaries(nodes)
        upgrade.end(nodes)
        shutdown.allow_promotion(nodes)
        with self._progress.step("set up roles, settings and the database"):
            self.set_up()
        if before_clones and any(_is_stopped(nodes.runtime.state(node.name).state) for node in nodes.spec.nodes):
            before_clones()
        started = (*started, *leader_election.started, *self.start(Kind.NODE))
        self.verify()
        primary_setup.end_fallback_sessions(nodes)
        return f"started {', '.join(dict.fromkeys(started))}" if started else "everything was running"

    def _skip_ids(self) -> None:
        """Skip the sequences ahead if a loss of commits requires that, also after a skip that has failed."""
        unskipped_ids.require_again(self._nodes.project)
        if unskipped_ids.is_due(self._nodes.project):
            with self._progress.step("skip ids ahead"):
                ids.skip_ahead(self._nodes, primary_setup.primary_of(self._nodes))

    def start_etcd(self) -> tuple[str, ...]:
        """Start etcd with the members of haop.toml, then the sidecars. Returns the started services."""
        nodes = self._nodes
        started = etcd_quorum.start(nodes, self._services, self._progress)
        if nodes.lock:
            wait_until(
                nodes.lock.acquire,
                deadline=_REFUSED_SECONDS,
                pause=0.2,
                waiting_for="the lock in etcd",
                hint="haop status, then haop logs",
            )
        started += etcd_members.converge(nodes, self._services, self._progress)
        for orphan in nodes.hosts.orphan_finder.find():
            if not (orphan.has_data or self._is_needed_tunnel(orphan)):
                nodes.runtime.remove(nodes.hosts.name_of(orphan))
        return (*started, *self.start(Kind.SIDECAR))

    def _is_needed_tunnel(self, orphan: Orphan) -> bool:
        """Return whether an orphan is a tunnel that a running endpoint still uses.

        Without `hosts.tunnels` it goes with the first `haop up` after the restart of the endpoints.
        """
        nodes = self._nodes
        return orphan.service.startswith(TUNNEL) and not nodes.spec.hosts.tunnels and nodes.hosts.has_tunnel_users()

    def _require_unpaused(self) -> None:
        """Refuse if Patroni is paused while a node is stopped or there is no primary.

        A paused Patroni neither starts nor promotes a server.
        """
        if dynamic_configuration.is_paused(self._nodes):
            observed = self._nodes.observe()
            if not observed.primary or any(_is_stopped(node.service.state) for node in observed.nodes):
                raise Refused(
                    "Patroni is paused, so it starts no server", hint=Hint("haop guard resume, then haop up", "up")
                )

    def _stop_orphans(self) -> None:
        """Stop the nodes that haop.toml no longer has on their hosts: Patroni would promote them like any other."""
        nodes = self._nodes
        for orphan in nodes.hosts.orphan_finder.find():
            if (
                (orphan.service in nodes.spec.sidecars or orphan.service not in features.sidecar_names())
                and orphan.is_running
                and not self._is_needed_tunnel(orphan)
            ):
                name = nodes.hosts.name_of(orphan)
                with self._progress.step(f"stop {name}, which is not in haop.toml"):
                    nodes.runtime.stop(name)
                    record(nodes.project, "stop removed node", f"on {orphan.stack.host.address}", node=orphan.service)
                    if orphan.service in survey.read(nodes).misplaced(
                        nodes.spec
                    ):  # else the key stays until its lease expires
                        client.delete(nodes.voters(), nodes.project.tls, nodes.key(f"members/{orphan.service}"))

    def _complete_down(self) -> None:
        """Stop a primary whose shutdown an interrupted `haop down` may have just requested."""
        down = guard_hold.down_since(self._nodes.project)
        if down and SYSTEM_CLOCK.now() - down < _STOPPING:
            observed = self._nodes.observe()
            if observed.primary and any(node.service.state is State.STOPPED for node in observed.nodes):
                self._nodes.runtime.stop(observed.primary.name)

    def start(self, kind: Kind) -> tuple[str, ...]:
        """Start the stopped services of that kind in parallel, except etcd members. Returns their names."""
        voters = self._nodes.spec.voters
        names = [name for name, service in self._services.items() if service.kind is kind and name not in voters]
        due = tuple(name for name in names if _is_stopped(self._nodes.runtime.state(name).state))
        if due:
            with self._progress.step(f"start {', '.join(due)}"), ThreadPoolExecutor(thread_name_prefix="start") as pool:
                list(pool.map(self._start, due))
        return due

    def _start(self, name: str) -> None:
        self._nodes.runtime.resume(name)
        self._nodes.runtime.start(self._services[name])

    def primary(self) -> str | None:
        """Return the primary once it holds the leader key, else None.

        Only then has Patroni bootstrapped a new cluster and its roles.
        """
        nodes, observed = self._nodes, self._nodes.observe()
        election.require_no_failure(nodes, observed)
        refusing = [node for node in observed.nodes if isinstance(node, Unreachable) and node.refuses]
        if not observed.primary and refusing and not primary_setup.restore_access(nodes):
            leader = survey.read(nodes).leader
            for node in (node for node in refusing if node.name == leader):
                self._regain_access(node)
        with suppress(ConnectionFailed):
            if observed.primary and nodes.call_api(observed.primary.name, "/primary").accepted:
                return observed.primary.name
        return None

    def _regain_access(self, leader: Unreachable) -> None:
        """Regain access to a leader that is bootstrapping, has an old pg_hba.conf, or missed a password change.

        Raises:
            HaopError: the leader keeps refusing haop's connections.
        """
        name = leader.name
        if name not in self._reloaded and (password := primary_setup.previous_password(self._nodes, leader)):
            self._nodes.hosts.amend(name, "patroni.yml", lambda text: _with_password(text, password))
        self._reload(name)
        if self._refuses_for(name) > _REFUSED_SECONDS:
            hint = "the passwords in .env must be those of this cluster: restore .env from your backup"
            hint = refusal_hint(leader) if leader.lacks_hba_rule else hint
            raise HaopError(f"{name} is running, but refuses haop's connections: {leader.reason}", hint=hint)

    def _refuses_for(self, name: str) -> float:
        return time.monotonic() - self._refused_at.setdefault(name, time.monotonic())

    def _reload(self, name: str) -> None:
        """Reload a node's Patroni unless it was already reloaded; it may not answer yet."""
        if name not in self._reloaded:
            with suppress(ConnectionFailed):
                self._nodes.request(name, "/reload")
                self._reloaded.add(name)

    def set_up(self) -> None:
        """Set up roles, passwords and Patroni's dynamic configuration; then reload every Patroni."""
        nodes = self._nodes
        primary = primary_setup.primary_of(nodes)
        with primary_setup.maintenance_session(nodes, primary) as connection:
            primary_setup.make_roles(nodes, connection)
            primary_setup.set_passwords(nodes, connection)
        primary_setup.make_database(nodes)
        dynamic_configuration.converge(nodes, primary)
        primary_setup.remember(nodes.project, nodes.secrets)
        nodes.hosts.write_files(self._services[primary])
        self._reloaded.clear()
        self._refused_at.clear()
        for node in nodes.observe().reachable:
            # Patroni reloads only later, and truncates the server's files before it writes them: so the server first.
            settings.reload_stale(node.endpoint, nodes.accounts.admin)
            self._reload(node.name)
        if nodes.spec.hosts.tunnels:  # the endpoint's clients need their lines
            nodes.hosts.await_access_rules(primary)

    def verify(self) -> None:
        """Wait until every running standby streams, and replays a token."""
        observed = observe_after_stall(self._nodes.observe)
        if not observed.primary:
            raise no_primary_error(observed, "there is no longer a primary", only_up())
        running = {node.name for node in observed.nodes if node.service.state is State.RUNNING}
        standbys = frozenset(running - {observed.primary.name})
        skipped = ", ".join(sorted({node.name for node in observed.nodes} - running))
        with self._progress.step(f"wait for every standby to stream{f', except {skipped}' if skipped else ''}"):
            streaming = self._nodes.await_streaming(standbys, REJOIN_SECONDS, hurry=True, meanwhile=self._refresh)
        with self._progress.step("verify: every standby replays a token written on the primary"):
            verify_replay(self._nodes, streaming)
        election.clear_abandoned(self._nodes, running)

    def _refresh(self, status: ClusterStatus) -> None:
        """Reload or restart standbys that started with outdated files because their hosts were down."""
        for node in status.nodes:
            if node.service.state is State.RUNNING:
                self._reload(node.name)
            is_stale = isinstance(node, Unreachable) and node.refuses and node.code != FULL and status.primary
            if is_stale and node.name not in self._restarted and self._refuses_for(node.name) > _STALE_SECONDS:
                self._restarted.add(node.name)
                self._nodes.runtime.stop(node.name)
                self._start(node.name)


def _is_stopped(state: State) -> bool:
    return state not in {State.RUNNING, State.UNKNOWN}


def _with_password(text: str, password: str) -> str:
    """Set the superuser password in patroni.yml: Patroni promotes only a server that it can log in to."""
    document = json.loads(text)
    document["postgresql"]["authentication"]["superuser"]["password"] = password
    return json.dumps(document, indent=1)
