"""Elects a leader: the node with the most advanced data gets the leader key before another node starts.

Patroni alone would promote whichever standby starts first, unless that is far behind; and if etcd has lost its data,
whichever node does.
"""

import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import replace

from haop.clients.etcd import client
from haop.core.engines.patroni import dynamic_configuration, survey
from haop.core.engines.patroni.control import PatroniNodes
from haop.core.engines.patroni.services import dynamic
from haop.core.engines.patroni.survey import DataDirectory, EtcdKeys, Survey
from haop.core.project.audit import record
from haop.core.runtimes.hosts import deployment, init_scripts
from haop.core.runtimes.names import is_node
from haop.errors import DeadlineExceeded, HaopError, NoPrimary, Refused
from haop.model.hint import Hint
from haop.model.service import Service, State
from haop.model.status import ClusterStatus, Unreachable
from haop.system.progress import Progress
from haop.system.waiting import wait_until

LEADER_SECONDS = 300.0
_FIRST_SECONDS = 30.0  # the start timeout of a node if another node has the same WAL
_ROUNDS = 30  # each node may fail once, and the leader may change
_LEADER_KEY_SECONDS = 60  # the lease of the leader key: if haop is killed, Patroni elects a leader after it
_RACE_SECONDS = 15.0  # for running standbys to elect a leader: two HA loops, plus a margin
ABANDONED_KEY = "given-up"  # lists the nodes whose later data an operator has abandoned
_DATABASE_KEYS = ("status", "sync", "history", "failsafe")  # Patroni's keys that describe one database


class Election:
    """Finds or makes a primary, for one `haop up`."""

    def __init__(
        self,
        nodes: PatroniNodes,
        services: Mapping[str, Service],
        progress: Progress,
        primary: Callable[[], str | None],
        *,
        accept_loss: bool,
    ) -> None:
        """Prepare an election; `primary` returns the node that is primary and holds the leader key."""
        self._nodes = nodes
        self._services = services
        self._progress = progress
        self._primary = primary
        self._accept_loss = accept_loss
        self._failed: list[str] = []
        self.started: list[str] = []

    def run(self) -> None:
        """Wait until there is a primary.

        Raises:
            Refused: writes may be lost; or no node has the database.
            NoPrimary: no node starts.
        """
        for _ in range(_ROUNDS):
            if self._primary():
                return
            if self._has_leader():
                with self._progress.step("wait for a primary"):
                    wait_until(
                        lambda: self._primary() or not self._has_leader(),
                        deadline=LEADER_SECONDS,
                        pause=0.1,
                        waiting_for="the leader in etcd to answer as primary",
                        hint="haop status, then haop logs",
                        progress=self._nodes.work_of_all,
                    )
                continue
            with self._progress.step("read the data of each node"):
                surveyed = survey.survey(self._nodes)
            if self._has_leader():
                continue
            if surveyed.found:
                self._promote(surveyed)
            else:
                self._bootstrap(surveyed)
        raise NoPrimary("no node stays the leader", hint="see why: haop logs")

    def appoint(self, name: str) -> None:
        """Make a node the primary on data that may be those of another database, unless there is a leader.

        Raises:
            NoPrimary: it does not start.
        """
        nodes = self._nodes
        if self._has_leader():
            return
        if data := survey.data_of(nodes, name):
            if (keys := survey.read(nodes)).system != data.system:  # the defaults depend on the version
                dynamic_configuration.change(nodes, dynamic(nodes.spec))
            self._register_database(keys, data)
            self._start_as_leader(name, data, None, LEADER_SECONDS, may_skip=False)
        if self._failed or not data:
            raise NoPrimary(f"{name} does not start", hint=f"see why: haop logs --node {name}")

    def _has_leader(self) -> bool:
        """Return whether a node that may be running holds the leader key, or is bootstrapping the database."""
        nodes, keys = self._nodes, survey.read(self._nodes)
        names = [node.name for node in nodes.spec.nodes]
        if not keys.leader:
            return keys.system == "" and any(nodes.runtime.state(name).state is State.RUNNING for name in names)

        def has_exited(leader: str) -> bool:
            is_known = leader in names and leader not in keys.misplaced(nodes.spec)
            return is_known and nodes.runtime.state(leader).state in {State.STOPPED, State.ABSENT}

        return not client.delete_if_abandoned(nodes.voters(), nodes.project.tls, nodes.key("leader"), has_exited)

    def _bootstrap(self, surveyed: Survey) -> None:
        """Bootstrap the database on the first node, if the cluster never had one."""
        nodes = self._nodes
        for name, reason in surveyed.damaged.items():
            raise NoPrimary(
                f"the data of {name} cannot be read: {reason}",
                hint=Hint("restore them: haop down --volumes, then haop restore cluster", "restore"),
            )
        if survey.read(nodes).system or deployment.read(nodes.project).has_database or removed_nodes(nodes):
            where = f"; the host of {' and '.join(surveyed.silent)} does not answer" if surveyed.silent else ""
            way_out: str = Hint("haop restore cluster", "restore")
            if not nodes.spec.has_archive:
                way_out = Hint("haop down --volumes, then haop up for an empty database", "up")
            raise Refused(
                f"this cluster has had a database, but no node has its data{where}",
                hint="start the hosts that have them, and list them in haop.toml; if they are lost: " + way_out,
            )
        if surveyed.silent and not (self._accept_loss and surveyed.blank):
            raise Refused(
                f"the host of {' and of '.join(surveyed.silent)} does not answer: it may have a database already",
                hint=Hint(
                    "start the hosts that do not answer; to begin with an empty database: haop up --accept-loss", "up"
                ),
            )
        name = surveyed.blank[0]
        nodes.runtime.stop(name)
        client.delete(nodes.voters(), nodes.project.tls, nodes.key("initialize"))  # empty, if a first start was killed
        nodes.hosts.write_files(nodes.services(new=True)[name])
        try:
            with self._progress.step(f"start {name}, with a new database"):
                self._start(name)
            with self._progress.step("wait for a primary"):
                wait_until(
                    lambda: self._primary_while_running(name),
                    deadline=LEADER_SECONDS,
                    pause=0.1,
                    waiting_for=f"{name} to create the database",
                    hint=Hint("haop logs; if init scripts are still running, haop up waits again", "up"),
                    progress=lambda: nodes.work(name),
                )
        finally:
            nodes.hosts.write_files(self._services[name])

    def _promote(self, surveyed: Survey) -> None:
        """Make the most advanced node the primary. If it does not start, the next call takes another node."""
        nodes, keys = self._nodes, survey.read(self._nodes)
        last_leader = keys.last_leader if keys.system in {data.system for data in surveyed.found.values()} else None
        abandoned = survey.still_abandoned(keys.document(ABANDONED_KEY) or (), surveyed.found, last_leader)
        found = {name: data for name, data in surveyed.found.items() if name not in abandoned} or surveyed.found
        eligible = {name: data for name, data in found.items() if name not in self._failed}
        if not eligible:
            raise NoPrimary(f"{' and '.join(self._failed)} did not start as primary", hint="see why: haop logs")
        name = survey.most_advanced(eligible, last_leader)
        unread, removed = {*surveyed.silent, *surveyed.damaged} - abandoned, {*removed_nodes(nodes)} - abandoned
        blank = (*surveyed.blank, *abandoned)
        verdict = survey.may_start(name, found, last_leader, silent=unread, blank=blank, removed=removed)
        problem = verdict.risk
        if verdict.ahead in self._failed:
            problem = f"{verdict.ahead} has the latest data, but does not start (haop logs --node {verdict.ahead})"
        elif problem and not verdict.ahead and (damaged := sorted(unread & surveyed.damaged.keys())):
            problem = f"{damaged[0]} may have later data, but they cannot be read: {surveyed.damaged[damaged[0]]}"
        if not (verdict.allowed or self._accept_loss):
            if self._has_promoted_by_itself():
                return
            again = Hint("start the hosts that do not answer, then haop up; ", "up") if surveyed.silent else ""
            again += "put that node back into haop.toml; " if removed and not surveyed.silent else ""
            hint = Hint(
                f"{again}to continue with {name} ({found[name]}) and lose such writes: haop up --accept-loss",
                "up",
                includes=[again],
            )
            raise Refused(str(problem), hint=hint)
        if not verdict.allowed:
            ahead = (each for each in found if found[name].history.is_behind(found[each].history))
            lost = dict.fromkeys({*abandoned, *unread, *removed, *ahead, *filter(None, [verdict.ahead])})
            client.write(nodes.voters(), nodes.project.tls, nodes.key(ABANDONED_KEY), lost)
        survey.record_loss(nodes, name, found[name].history, replace(verdict, risk=problem))
        self._register_database(keys, found[name])
        has_equal = sum(not data.history.is_behind(found[name].history) for data in eligible.values()) > 1
        # `--accept-loss` that was given for another reason does not abandon a node that is only slow.
        may_skip = has_equal or (self._accept_loss and not problem and len(eligible) > 1)
        self._start_as_leader(
            name, found[name], problem, _FIRST_SECONDS if has_equal else LEADER_SECONDS, may_skip=may_skip
        )

    def _has_promoted_by_itself(self) -> bool:
        """Return whether Patroni is just failing over to a standby that is running, as it would without haop."""
        if self._nodes.observe().standbys:
            with suppress(DeadlineExceeded):
                return wait_until(self._has_leader, deadline=_RACE_SECONDS, pause=0.2, waiting_for="Patroni's failover")
        return False

    def _register_database(self, keys: EtcdKeys, data: DataDirectory) -> None:
        """Write the configuration and the system identifier to an etcd that lost its data or has another database's."""
        members, tls, key = self._nodes.voters(), self._nodes.project.tls, self._nodes.key
        if "config" not in keys.keys:
            client.write(members, tls, key("config"), dynamic(self._nodes.spec))
        if keys.system != data.system:
            for name in _DATABASE_KEYS:
                client.delete(members, tls, key(name))
            client.put(members, tls, key("initialize"), data.system)

    def _start_as_leader(
        self, name: str, data: DataDirectory, accepted: str | None, seconds: float, *, may_skip: bool
    ) -> None:
        """Start a node and give it the leader key: Patroni then promotes it without a leader race."""
        nodes, claimed_at = self._nodes, 0.0

        def leads() -> str | None:
            nonlocal claimed_at
            if time.monotonic() - claimed_at > 1:  # Patroni releases the key if its server does not start
                client.claim(nodes.voters(), nodes.project.tls, nodes.key("leader"), name, _LEADER_KEY_SECONDS)
                claimed_at = time.monotonic()
            return self._primary_while_running(name)

        role = "the last primary" if data.primary else "which has the latest data"
        try:
            with self._progress.step(f"start {name}, {role}"):
                self._start(name)  # first: a watcher deletes the key of a container that is not running
                primary = wait_until(
                    leads,
                    deadline=seconds,
                    pause=0.1,
                    waiting_for=f"{name} to be the primary",
                    progress=lambda: nodes.work(name),
                )
        except (DeadlineExceeded, NoPrimary) as error:
            if isinstance(error, DeadlineExceeded) and not may_skip:
                hint = Hint(f"it may still be replaying its WAL: haop logs --node {name}, then haop up again; ", "up")
                raise NoPrimary(
                    error.message, hint=Hint(f"{hint}if it cannot start: haop up --accept-loss", "up", includes=[hint])
                ) from None
            self._failed.append(name)
            nodes.runtime.stop(name)
            return
        if primary == name:
            detail = f"{role} ({data})" + (f"; accepted: {accepted}" if accepted else "")
            record(nodes.project, "choose primary", detail, node=name)

    def _start(self, name: str) -> None:
        self._nodes.runtime.resume(name)
        if self._nodes.runtime.state(name).state is not State.RUNNING:
            self._nodes.runtime.start(self._services[name])
            self.started.append(name)

    def _primary_while_running(self, name: str) -> str | None:
        if self._nodes.runtime.state(name).state is not State.RUNNING:
            require_no_failure(self._nodes, self._nodes.observe())
            raise NoPrimary(f"{name} has ended", hint=f"haop logs --node {name}")
        return self._primary()


def removed_nodes(nodes: PatroniNodes) -> list[str]:
    """Return the nodes that haop.toml no longer has, or has on another host."""
    return [name for name in nodes.runtime.orphans() if is_node(nodes.spec, name)]


def clear_abandoned(nodes: PatroniNodes, streaming: Collection[str]) -> None:
    """Remove nodes that are streaming again from the list of abandoned nodes."""
    members, tls, key = nodes.voters(), nodes.project.tls, nodes.key(ABANDONED_KEY)
    if abandoned := client.read(members, tls, key):
        client.write(members, tls, key, {name: None for name in abandoned if name not in streaming})


def require_no_failure(nodes: PatroniNodes, observed: ClusterStatus) -> None:
    """Stop the nodes if the bootstrap of a new cluster failed on one; the next `haop up` starts over.

    Raises:
        HaopError: the bootstrap failed; the message names the init script.
    """
    runtime = nodes.hosts
    known = [node for node in observed.nodes if node.service.state is not State.UNKNOWN]
    if not all(isinstance(node, Unreachable) for node in known):
        return
    for node in known:
        if reason := init_scripts.failure(nodes.project, runtime.containers(node.name), node.name):
            for each in known:
                runtime.stop(each.name)
            raise HaopError(f"{node.name}: {reason}", hint=Hint(f"haop logs --node {node.name}; then: haop up", "up"))
