"""Requests to Patroni, and the lock in etcd that lets one haop command at a time change the cluster."""

import json
import platform
import signal
import threading
import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from http import HTTPStatus
from pathlib import Path
from typing import Any

from haop.agent.transport import Response
from haop.clients.etcd import client, https
from haop.core.engines.nodes import Nodes
from haop.core.engines.patroni import services
from haop.core.project import actor, moved
from haop.core.runtimes.hosts.runtime import HostsRuntime
from haop.errors import ConnectionFailed, HaopError, Refused
from haop.model.hint import Hint
from haop.model.server import Role
from haop.model.service import Endpoint, Service, State
from haop.model.status import ClusterStatus
from haop.system.clock import SYSTEM_CLOCK
from haop.system.waiting import wait_until

# The holder of the leader key has one of these. It is "promoted" until its server has left recovery.
LEADER_ROLES = frozenset({"leader", "promoted", "standby_leader"})
_LEASE_SECONDS, _RENEWAL_SECONDS = 15, 4.0

_CHANGE_SECONDS = 60.0
_WAKE_SECONDS = 0.5  # HA loops without a pause take the processor from the standby that is awaited


class NoCandidate(Refused):
    """Patroni has found no standby for a switchover."""


class SharedLock:
    """A lock in etcd that admits one haop command at a time, from any operator and machine.

    The key has a lease, so it expires some seconds after a command is killed or its machine is suspended.
    """

    def __init__(self, members: Sequence[Endpoint], tls: Path, key: str, record: Mapping[str, str]) -> None:
        self._members = members
        self._tls = tls
        self._key = b64encode(key.encode()).decode()
        self._record = record
        self._lease = ""
        self.lost = False  # the lease expired while the command ran: this machine was suspended or partitioned
        self._released = threading.Event()

    def acquire(self) -> bool:
        """Take the lock. Returns False if etcd has no quorum, as in a cluster that has not been started yet.

        Raises:
            Refused: another command holds it.
        """
        if self._lease:
            return True
        try:
            lease = str(self._request("lease/grant", {"TTL": _LEASE_SECONDS})["ID"])
            free = {"key": self._key, "target": "VERSION", "result": "EQUAL", "version": 0}
            value = b64encode(json.dumps(self._record).encode()).decode()
            done = self._request(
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
            self._request("lease/revoke", {"ID": lease})
            found = done["responses"][0]["response_range"]["kvs"][0]
            holder = json.loads(b64decode(found["value"]))
            if holder.get("place") != self._record["place"]:
                raise _refusal(holder)
            # The holder ran in this project folder, whose local lock we hold: it was killed, or etcd stopped first.
            self._request("lease/revoke", {"ID": found["lease"]})
            return self.acquire()
        self._lease = lease
        threading.Thread(target=self._renew, daemon=True, name="lock in etcd").start()
        return True

    def release(self) -> None:
        """Release the lock, if this command holds it."""
        self._released.set()
        if self._lease:
            with suppress(ConnectionFailed):  # the lease expires soon
                self._request("lease/revoke", {"ID": self._lease})
            self._lease = ""

    def _renew(self) -> None:
        """Renew the lease until the lock is released. If the lease has expired, interrupt this command with SIGINT."""
        while not self._released.wait(_RENEWAL_SECONDS):
            with suppress(ConnectionFailed):
                if not self._request("lease/keepalive", {"ID": self._lease}).get("result", {}).get("TTL"):
                    self.lost = not self._released.is_set()
                    break
        if self.lost:
            signal.raise_signal(signal.SIGINT)

    def _request(self, path: str, document: Mapping[str, Any]) -> Mapping[str, Any]:
        return client.request(self._members, self._tls, path, document)


def _refusal(holder: Mapping[str, str]) -> Refused:
    since = datetime.fromisoformat(holder["since"])
    return Refused(
        f"`haop {holder['command']}` has been running on this cluster since {since.astimezone():%H:%M:%S}, started by "
        f"{holder['actor']} on {holder['machine']}",
        hint="wait until it ends; haop status works meanwhile",
    )


class PatroniNodes(Nodes):
    """The nodes of a Patroni cluster, and their REST API."""

    lock: SharedLock | None = None  # of the command in progress

    @property
    def hosts(self) -> HostsRuntime:
        assert isinstance(self.runtime, HostsRuntime), "Patroni runs on hosts"
        return self.runtime

    def services(self, *, new: bool = False) -> Mapping[str, Service]:
        """Return the definitions of the etcd members and nodes; with `new`, configured to bootstrap a database."""
        from haop.core.project import certificates  # noqa: PLC0415 - takes 30 ms; only needed to start a server

        tls = self.project.tls
        certificates.authority(tls, self.spec.name)
        certificates.issue(tls, "haop", "127.0.0.1")
        return services.services(self.spec, self.secrets, tls, moved.source_primary(self.project), new=new)

    def voters(self) -> list[Endpoint]:
        """Return the client addresses of the etcd members, in the order of haop.toml."""
        hosts = self.spec.hosts
        return [Endpoint(hosts.host(voter).address, hosts.etcd_port) for voter in hosts.voters]

    def key(self, name: str = "") -> str:
        """Return the full name of a key under this cluster's prefix in etcd."""
        return f"/haop/{self.spec.name}/{name}"

    def role_on_disk(self, name: str) -> Role | None:
        """Return the role primary if the node's Patroni reports it, which needs no password.

        Otherwise return None: only the quorum knows.
        """
        with suppress(ConnectionFailed):
            if any(node.name == name for node in self.spec.nodes) and self.call_api(name, "/primary").accepted:
                return Role.PRIMARY
        return None

    def shared_lock(self, command: str) -> SharedLock:
        """Return the lock in etcd, for one command."""
        record = {
            "command": command,
            "actor": actor(),
            "machine": platform.node(),
            "since": SYSTEM_CLOCK.now().isoformat(),
            "place": self._folder_id(),
        }
        return SharedLock(self.voters(), self.project.tls, self.key("command"), record)

    def _folder_id(self) -> str:
        """Return an identifier of this project folder on this machine, unique until the next boot."""
        folder, booted = self.project.root.stat(), Path("/proc/sys/kernel/random/boot_id")
        return f"{booted.read_text().strip() if booted.exists() else platform.node()}:{folder.st_dev}:{folder.st_ino}"

    def call_api(self, node: str, path: str, *, method: str = "GET", **more: Any) -> Response:
        """Send a request to the REST API of one node.

        Raises:
            ConnectionFailed: its Patroni does not answer.
        """
        address = Endpoint(self.runtime.endpoint(node).host, https.port_of(self.spec.node(node)))
        return https.request(address, self.project.tls, path, method=method, **more)

    def request(self, node: str, path: str, document: Mapping[str, Any] | None = None, method: str = "POST") -> None:
        """Request a change through the REST API of a node's Patroni.

        Patroni may accept it before it is done, so the caller must wait for the effect.

        Patroni stops waiting for a slow change, such as a long shutdown checkpoint, but still carries it out.

        Raises:
            HaopError: Patroni refuses, with its reason.
        """
        try:
            answer = self.call_api(node, path, method=method, document=document or {}, seconds=_CHANGE_SECONDS)
        except ConnectionFailed as error:
            if isinstance(error.__cause__, TimeoutError):
                return  # Patroni has received the request, and is carrying it out
            raise
        if not answer.accepted and "status unknown" not in str(answer.body):
            kind = HaopError
            if path == "/switchover" and answer.status == HTTPStatus.PRECONDITION_FAILED:
                kind = NoCandidate if "no good candidates" in str(answer.body) else Refused
            raise kind(f"Patroni of {node} refuses: {answer.body}", hint="haop status, then haop logs")

    def any_member(self) -> str:
        """Return a node whose Patroni answers.

        Raises:
            ConnectionFailed: no Patroni answers.
        """
        problem: ConnectionFailed | None = None
        for node in self.spec.nodes:
            try:
                self.call_api(node.name, "/liveness")
            except ConnectionFailed as error:
                problem = error
            else:
                return node.name
        assert problem
        raise problem

    def members(self, node: str) -> Mapping[str, str]:
        """Return the role of each member, as the Patroni of that node reads it from etcd; see `LEADER_ROLES`.

        Raises:
            ConnectionFailed: that Patroni does not answer.
        """
        return {each["name"]: each["role"] for each in self.call_api(node, "/cluster").body["members"]}

    def lacks_candidate(self, status: ClusterStatus) -> bool:
        """Return whether Patroni would promote none of the standbys, because etcd does not name it as synchronous yet.

        `synchronous_standby_names` changes some seconds earlier: in between, writes wait for a standby that could not
        replace the primary.
        """
        if not (self.sync and status.primary and status.standbys):
            return False
        return not {"sync_standby", "quorum_standby"} & {*self.members(status.primary.name).values()}

    def wake_ha_loop(self, node: str) -> None:
        """Make a node's Patroni run its HA loop at once instead of after `loop_wait`, if it answers.

        Any change of the configuration wakes the loop, even the removal of a key that does not exist.
        """
        with suppress(ConnectionFailed):
            self.call_api(node, "/config", method="PATCH", document={"nothing": None})

    def await_streaming(
        self,
        nodes: frozenset[str],
        deadline: float,
        *,
        hurry: bool = False,
        meanwhile: Callable[[ClusterStatus], None] | None = None,
    ) -> ClusterStatus:
        """Wait until these nodes stream from the primary, and Patroni has a failover candidate.

        Each of these steps waits for an HA loop: the standby writes its state to etcd, the primary creates its slot,
        the primary makes it synchronous. `hurry` wakes the loops continually; drills do not use it, because they
        measure Patroni's own timing. `meanwhile` is called with each status that does not satisfy the wait.

        Raises:
            HaopError: a node has exited, or does not stream within `deadline` seconds.
        """
        next_wake = 0.0

        def streaming() -> ClusterStatus | None:
            nonlocal next_wake
            status = self.observe()
            for name in nodes:
                if status.node(name).service.state is State.STOPPED:
                    raise HaopError(f"{name} has ended", hint=f"haop logs --node {name}")
                if status.lacks_wal(name):
                    problem = (
                        f"the primary no longer has the WAL that {name} needs: it keeps at most max_slot_wal_keep_size"
                    )
                    raise HaopError(problem, hint=Hint(f"clone it again: haop rebuild {name}", "rebuild"))
            all_stream = all(status.streams(name) or status.replay_hold(name) for name in nodes)
            if all_stream and not self.lacks_candidate(status):
                return status
            if meanwhile:
                meanwhile(status)
            if hurry and time.monotonic() >= next_wake:
                for node in status.reachable:
                    self.wake_ha_loop(node.name)
                next_wake = time.monotonic() + _WAKE_SECONDS
            return None

        with self.sessions.reusing():
            return wait_until(
                streaming,
                deadline=deadline,
                pause=0.1,
                waiting_for=f"{', '.join(sorted(nodes))} to stream",
                hint="haop status, then haop logs --level warning",
                progress=lambda: self.work(*nodes),
            )
