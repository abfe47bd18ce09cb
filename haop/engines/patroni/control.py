"""Requests to Patroni, and the lock in etcd that lets one haop command at a time change the cluster."""

import json
import platform
import signal
import threading
from base64 import b64decode, b64encode
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Any

from haop.engines.nodes import Nodes
from haop.engines.patroni import services
from haop.errors import ConnectionFailed, HaopError, Refused
from haop.etcd import client, https
from haop.etcd.https import Answer
from haop.model.server import Role
from haop.model.service import Endpoint, Service, State
from haop.model.status import ClusterStatus
from haop.project import actor, moved
from haop.runtimes.hosts.runtime import HostsRuntime
from haop.system.clock import SYSTEM_CLOCK
from haop.system.waiting import wait_until

_LEASE_SECONDS, _RENEWAL_SECONDS = 15, 4.0

_CHANGE_SECONDS = 60.0


# One haop command at a time changes a cluster over several hosts, whoever runs it and wherever: a lock in etcd.
#
# It lies there under a lease. A command that is killed, or a laptop that is closed, frees it after some seconds.


class SharedLock:
    """The lock of one cluster, for one command."""

    def __init__(self, members: Sequence[Endpoint], tls: Path, key: str, record: Mapping[str, str]) -> None:
        self._members = members
        self._tls = tls
        self._key = b64encode(key.encode()).decode()
        self._record = record
        self._lease = ""
        self.lost = False  # its lease ended while the command ran: this machine slept, or was cut off
        self._over = threading.Event()

    def acquire(self) -> bool:
        """Hold it from now on. False if etcd has no majority, as in a cluster that has not been started yet.

        Raises:
            Refused: another command holds it.
        """
        if self._lease:
            return True
        try:
            lease = str(self._ask("lease/grant", {"TTL": _LEASE_SECONDS})["ID"])
            free = {"key": self._key, "target": "VERSION", "result": "EQUAL", "version": 0}
            value = b64encode(json.dumps(self._record).encode()).decode()
            done = self._ask(
                "kv/txn",
                {
                    "compare": [free],
                    "success": [{"request_put": {"key": self._key, "value": value, "lease": lease}}],
                    "failure": [{"request_range": {"key": self._key}}],
                },
            )
        except ConnectionFailed:
            return False
        if not done.get("succeeded"):
            self._ask("lease/revoke", {"ID": lease})
            found = done["responses"][0]["response_range"]["kvs"][0]
            holder = json.loads(b64decode(found["value"]))
            if holder.get("place") != self._record["place"]:
                raise _refusal(holder)
            # A command of this very folder, which this one has locked: it was killed, or etcd ended before it did.
            self._ask("lease/revoke", {"ID": found["lease"]})
            return self.acquire()
        self._lease = lease
        threading.Thread(target=self._renew, daemon=True, name="lock in etcd").start()
        return True

    def release(self) -> None:
        """Free it, if this command holds it."""
        self._over.set()
        if self._lease:
            with suppress(ConnectionFailed):  # its lease ends soon
                self._ask("lease/revoke", {"ID": self._lease})
            self._lease = ""

    def _renew(self) -> None:
        """Until the end, or until another command may hold it: then this one is interrupted as by Ctrl-C."""
        while not self._over.wait(_RENEWAL_SECONDS):
            with suppress(ConnectionFailed):
                if not self._ask("lease/keepalive", {"ID": self._lease}).get("result", {}).get("TTL"):
                    self.lost = not self._over.is_set()
                    break
        if self.lost:
            signal.raise_signal(signal.SIGINT)

    def _ask(self, what: str, document: Mapping[str, Any]) -> Mapping[str, Any]:
        return client.ask(self._members, self._tls, what, document)


def _refusal(holder: Mapping[str, str]) -> Refused:
    since = datetime.fromisoformat(holder["since"])
    return Refused(
        f"`haop {holder['command']}` has been running on this cluster since {since.astimezone():%H:%M:%S}, started by "
        f"{holder['actor']} on {holder['machine']}",
        hint="wait until it ends; haop status works meanwhile",
    )


class PatroniNodes(Nodes):
    """The nodes of a Patroni cluster, and its REST interface."""

    lock: SharedLock | None = None  # of the command in progress

    @property
    def hosts(self) -> HostsRuntime:
        """The runtime."""
        assert isinstance(self.runtime, HostsRuntime), "Patroni runs on hosts"
        return self.runtime

    def services(self, *, new: bool = False) -> Mapping[str, Service]:
        """The members of etcd, then the nodes; with `new`, as they start when there is no database yet."""
        from haop.project import certificates  # noqa: PLC0415 - takes 30 ms; only needed to start a server

        tls = self.project.tls
        certificates.authority(tls, self.spec.name)
        certificates.issue(tls, "haop", "127.0.0.1")
        return services.services(self.spec, self.secrets, tls, moved.source(self.project), new=new)

    def voters(self) -> list[Endpoint]:
        """Where the members of etcd answer, in the order of haop.toml."""
        places = self.spec.hosts
        return [Endpoint(places.host(voter).address, places.etcd_port) for voter in places.voters]

    def key(self, name: str = "") -> str:
        """The key in etcd with that name."""
        return f"/haop/{self.spec.name}/{name}"

    def role_on_disk(self, name: str) -> Role | None:
        """Primary, if its Patroni says so: that needs no password. Otherwise only a majority knows."""
        with suppress(ConnectionFailed):
            if any(node.name == name for node in self.spec.nodes) and self.ask(name, "/primary").accepted:
                return Role.PRIMARY
        return None

    def shared_lock(self, command: str) -> SharedLock:
        """The lock in etcd, for one command."""
        record = {
            "command": command,
            "actor": actor(),
            "machine": platform.node(),
            "since": SYSTEM_CLOCK.now().isoformat(),
            "place": self._place(),
        }
        return SharedLock(self.voters(), self.project.tls, self.key("command"), record)

    def _place(self) -> str:
        """What only this folder on this machine has, since it was switched on."""
        folder, booted = self.project.root.stat(), Path("/proc/sys/kernel/random/boot_id")
        return f"{booted.read_text().strip() if booted.exists() else platform.node()}:{folder.st_dev}:{folder.st_ino}"

    def ask(self, node: str, path: str, *, method: str = "GET", **more: Any) -> Answer:
        """Ask the Patroni of one node.

        Raises:
            ConnectionFailed: it does not answer.
        """
        place = Endpoint(self.runtime.endpoint(node).host, https.port_of(self.spec.node(node)))
        return https.ask(place, self.project.tls, path, method=method, **more)

    def request(self, node: str, path: str, document: Mapping[str, Any] | None = None, method: str = "POST") -> None:
        """Ask for a change. That it was accepted does not tell that it is done: wait for what is observed.

        Patroni gives up waiting for a slow change, such as a long shutdown checkpoint, and goes on with it.

        Raises:
            HaopError: Patroni refuses, with its reason.
        """
        try:
            answer = self.ask(node, path, method=method, document=document or {}, seconds=_CHANGE_SECONDS)
        except ConnectionFailed as error:
            if isinstance(error.__cause__, TimeoutError):
                return  # it has the request, and goes on
            raise
        if not answer.accepted and "status unknown" not in str(answer.body):
            raise HaopError(f"Patroni of {node} refuses: {answer.body}", hint="haop status, then haop logs")

    def any_member(self) -> str:
        """A node whose Patroni answers.

        Raises:
            ConnectionFailed: none does.
        """
        problem: ConnectionFailed | None = None
        for node in self.spec.nodes:
            try:
                self.ask(node.name, "/liveness")
            except ConnectionFailed as error:
                problem = error
            else:
                return node.name
        assert problem
        raise problem

    def members(self, node: str) -> Mapping[str, str]:
        """The role of each member, as the Patroni of that node reads it from etcd.

        Raises:
            ConnectionFailed: it does not answer.
        """
        return {each["name"]: each["role"] for each in self.ask(node, "/cluster").body["members"]}

    def lacks_candidate(self, status: ClusterStatus) -> bool:
        """Whether Patroni would promote none of the standbys, because etcd does not name it as synchronous yet.

        The servers know it some seconds earlier: in between, writes wait for a standby that could not replace the
        primary.
        """
        if not (self.sync and status.primary and status.standbys):
            return False
        return not {"sync_standby", "quorum_standby"} & {*self.members(status.primary.name).values()}

    def look_now(self, node: str) -> None:
        """Have that Patroni look at the cluster at once, not after its `loop_wait`, if it answers.

        It does so for every change of its configuration, also for one that removes what is not there.
        """
        with suppress(ConnectionFailed):
            self.ask(node, "/config", method="PATCH", document={"nothing": None})

    def await_streaming(
        self,
        nodes: frozenset[str],
        deadline: float,
        *,
        hurry: bool = False,
        meanwhile: Callable[[ClusterStatus], None] | None = None,
    ) -> ClusterStatus:
        """Wait until these nodes stream from the primary, and one may replace it; Patroni makes them follow.

        A standby tells etcd its state, the primary makes its slot and names it as synchronous, each at the next look:
        with `hurry` they look all the time. Not in a drill, which measures what Patroni does by itself.
        `meanwhile` gets each status that is not there yet.

        Raises:
            HaopError: one of them has ended, or does not stream within `deadline` seconds.
        """

        def streaming() -> ClusterStatus | None:
            status = self.observe()
            for name in nodes:
                if status.node(name).service.state is State.STOPPED:
                    raise HaopError(f"{name} has ended", hint=f"haop logs --node {name}")
                if status.lacks_wal(name):
                    problem = f"the primary no longer has the WAL that {name} needs"
                    raise HaopError(problem, hint=f"clone it again: haop rebuild {name}")
            well = all(status.streams(name) or status.replay_hold(name) for name in nodes)
            if well and not self.lacks_candidate(status):
                return status
            if meanwhile:
                meanwhile(status)
            for node in status.reachable if hurry else ():
                self.look_now(node.name)
            return None

        return wait_until(
            streaming,
            deadline=deadline,
            pause=0.1,
            waiting_for=f"{', '.join(sorted(nodes))} to stream",
            hint="haop status, then haop logs --level warning",
        )
