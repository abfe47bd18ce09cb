"""A cluster without a leader: the node with the most advanced data gets the leader's key before another one starts.

Patroni alone would promote whichever standby starts first, if that is at most 1 MiB behind; and if etcd has lost its
data, whichever node does.
"""

import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

from haop import features
from haop.engines.patroni import survey as stored
from haop.engines.patroni.control import PatroniNodes
from haop.engines.patroni.services import dynamic
from haop.engines.patroni.survey import Data, Stored, Survey, survey
from haop.errors import DeadlineExceeded, HaopError, NoPrimary, Refused
from haop.etcd import client
from haop.model.config.hosts import PROXY, VOTER, WATCHER
from haop.model.service import Service, State
from haop.model.status import ClusterStatus, Unreachable
from haop.project.audit import record
from haop.runtimes.hosts import deployment, init_scripts
from haop.system.progress import Progress
from haop.system.waiting import wait_until

LEADER_SECONDS = 300.0
_FIRST_SECONDS = 30.0  # for a node whose data another one has, too
_ROUNDS = 30  # each node may fail once, and the leader may change
_KEY_SECONDS = 60  # if haop is killed meanwhile, Patroni chooses after that
_RACE_SECONDS = 15.0  # for standbys that are running: two of Patroni's loops, and some
GIVEN_UP = "given-up"  # the key with the nodes whose later data an operator has given up
_FORGOTTEN = ("status", "sync", "history", "failsafe")  # Patroni's keys that describe one database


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
        """`primary` returns the node that is primary and has the leader's key."""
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
            if self._is_led():
                with self._progress.step("wait for a primary"):
                    wait_until(
                        lambda: self._primary() or not self._is_led(),
                        deadline=LEADER_SECONDS,
                        pause=0.1,
                        waiting_for="the leader in etcd to answer as primary",
                        hint="haop status, then haop logs",
                    )
                continue
            with self._progress.step("read the data of each node"):
                held = survey(self._nodes)
            if self._is_led():
                continue
            if held.found:
                self._promote(held)
            else:
                self._create(held)
        raise NoPrimary("no node stays the leader", hint="see why: haop logs")

    def _is_led(self) -> bool:
        """Whether a node that may be running has the leader's key, or creates the database."""
        nodes, keys = self._nodes, stored.read(self._nodes)
        names = [node.name for node in nodes.spec.nodes]
        if not keys.leader:
            return keys.system == "" and any(nodes.runtime.state(name).state is State.RUNNING for name in names)

        def has_ended(leader: str) -> bool:
            is_known = leader in names and leader not in keys.misplaced(nodes.spec)
            return is_known and nodes.runtime.state(leader).state in {State.STOPPED, State.ABSENT}

        return not client.release(nodes.voters(), nodes.project.tls, nodes.key("leader"), has_ended)

    def _create(self, held: Survey) -> None:
        """Have the first node create the database, if the cluster never had one."""
        nodes = self._nodes
        for name, reason in held.damaged.items():
            raise NoPrimary(f"the data of {name} cannot be read: {reason}", hint="restore them: haop up --from-backup")
        if stored.read(nodes).system or deployment.read(nodes.project).has_database or removed_nodes(nodes):
            where = f"; the host of {' and '.join(held.silent)} does not answer" if held.silent else ""
            raise Refused(
                f"this cluster has had a database, but no node has its data{where}",
                hint="start the hosts that have them, or put them back into haop.toml; to restore a backup: "
                "haop up --from-backup; to begin with an empty database: haop down --volumes, then haop up",
            )
        if held.silent and not (self._accept_loss and held.blank):
            raise Refused(
                f"the host of {' and of '.join(held.silent)} does not answer: it may have a database already",
                hint="start the hosts that do not answer; to begin with an empty database: haop up --accept-loss",
            )
        name = held.blank[0]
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
                    hint="haop logs; if init scripts are still running, haop up waits again",
                )
        finally:
            nodes.hosts.write_files(self._services[name])

    def _promote(self, held: Survey) -> None:
        """Make the most advanced node the primary. If it does not start, the next call takes another one."""
        nodes, keys = self._nodes, stored.read(self._nodes)
        memory = keys.memory if keys.system in {data.system for data in held.found.values()} else None
        given_up = stored.still_given_up(keys.document(GIVEN_UP) or (), held.found, memory)
        found = {name: data for name, data in held.found.items() if name not in given_up} or held.found
        able = {name: data for name, data in found.items() if name not in self._failed}
        if not able:
            raise NoPrimary(f"{' and '.join(self._failed)} did not start as primary", hint="see why: haop logs")
        name = stored.most_advanced(able, memory)
        unread, removed = {*held.silent, *held.damaged} - given_up, {*removed_nodes(nodes)} - given_up
        problem = stored.risk(found, memory, silent=unread, blank=(*held.blank, *given_up), removed=removed)
        if problem and (damaged := sorted(unread & held.damaged.keys())):
            problem = f"{damaged[0]} may have later data, but they cannot be read: {held.damaged[damaged[0]]}"
        if ahead := [each for each in found if found[each].position > found[name].position]:
            problem = f"{ahead[0]} has the latest data, but does not start (haop logs --node {ahead[0]})"
        if problem and not self._accept_loss:
            if self._has_promoted_by_itself():
                return
            again = "start the hosts that do not answer, then haop up; " if held.silent else ""
            again += "put that node back into haop.toml; " if removed and not held.silent else ""
            raise Refused(problem, hint=f"{again}to go on with {name} and lose such writes: haop up --accept-loss")
        if problem:
            lost = dict.fromkeys({*given_up, *unread, *removed, *ahead})
            client.write(nodes.voters(), nodes.project.tls, nodes.key(GIVEN_UP), lost)
        self._introduce(keys, found[name])
        is_spare = sum(data.position == found[name].position for data in able.values()) > 1
        # `--accept-loss` that was given for another reason does not give up a node that is only slow.
        may_skip = is_spare or (self._accept_loss and not problem and len(able) > 1)
        self._lead(name, found[name], problem, _FIRST_SECONDS if is_spare else LEADER_SECONDS, may_skip=may_skip)

    def _has_promoted_by_itself(self) -> bool:
        """Whether Patroni is just failing over to a standby that is running, as it would without haop."""
        if self._nodes.observe().standbys:
            with suppress(DeadlineExceeded):
                return wait_until(self._is_led, deadline=_RACE_SECONDS, pause=0.2, waiting_for="Patroni's failover")
        return False

    def _introduce(self, keys: Stored, data: Data) -> None:
        """Tell an etcd that has lost its data, or knows another database, which one this cluster has."""
        members, tls, key = self._nodes.voters(), self._nodes.project.tls, self._nodes.key
        if "config" not in keys.keys:
            client.write(members, tls, key("config"), dynamic(self._nodes.spec))
        if keys.system != data.system:
            for name in _FORGOTTEN:
                client.delete(members, tls, key(name))
            client.put(members, tls, key("initialize"), data.system)

    def _lead(self, name: str, data: Data, accepted: str | None, seconds: float, *, may_skip: bool) -> None:
        """Start a node with the leader's key: Patroni then promotes it without a race."""
        nodes, claimed_at = self._nodes, 0.0

        def leads() -> str | None:
            nonlocal claimed_at
            if time.monotonic() - claimed_at > 1:  # Patroni gives the key up if its server does not start
                client.claim(nodes.voters(), nodes.project.tls, nodes.key("leader"), name, _KEY_SECONDS)
                claimed_at = time.monotonic()
            return self._primary_while_running(name)

        role = "the last primary" if data.primary else "which has the latest data"
        try:
            with self._progress.step(f"start {name}, {role}"):
                self._start(name)  # first: a watcher deletes the key of a container that is not running
                primary = wait_until(leads, deadline=seconds, pause=0.1, waiting_for=f"{name} to be the primary")
        except (DeadlineExceeded, NoPrimary) as error:
            if isinstance(error, DeadlineExceeded) and not may_skip:
                hint = f"it may still be replaying its WAL: haop logs --node {name}, then haop up again; "
                raise NoPrimary(error.message, hint=f"{hint}if it cannot start: haop up --accept-loss") from None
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
    """The nodes that haop.toml no longer has, or has on another host."""
    others = (name for name in nodes.runtime.orphans() if name.partition("@")[0] not in features.sidecar_names())
    return [name for name in others if not name.startswith((VOTER, WATCHER, PROXY))]


def take_back(nodes: PatroniNodes, streaming: Collection[str]) -> None:
    """Nodes whose data were given up count again once they stream."""
    members, tls, key = nodes.voters(), nodes.project.tls, nodes.key(GIVEN_UP)
    if given_up := client.read(members, tls, key):
        client.write(members, tls, key, {name: None for name in given_up if name not in streaming})


def require_no_failure(nodes: PatroniNodes, observed: ClusterStatus) -> None:
    """Stop the nodes if one could not make the new cluster; the next `haop up` begins again.

    Raises:
        HaopError: names the script.
    """
    runtime = nodes.hosts
    known = [node for node in observed.nodes if node.service.state is not State.UNKNOWN]
    if not all(isinstance(node, Unreachable) for node in known):
        return
    for node in known:
        if reason := init_scripts.failure(nodes.project, runtime.containers(node.name), node.name):
            for each in known:
                runtime.stop(each.name)
            raise HaopError(f"{node.name}: {reason}", hint=f"haop logs --node {node.name}; then: haop up")
