"""Examines the server of the user's container after each start, and tells the backup service where it is.

The guard does that within seconds, and so does every command that looks at the container. Until then the backup service
receives nothing, so other data never reach its backups; `provisional.py` backs those up.
"""

import json
import math
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from typing import Any

from haop.application.data_directory import DataDirectory
from haop.backup.config import Archive
from haop.backup.service import concise_errors
from haop.clients.postgres.connection import query
from haop.core.project import Project, Secrets
from haop.errors import HaopError, Refused
from haop.model.config.container import NODE
from haop.model.service import Endpoint
from haop.steps.protect import client, lineage
from haop.steps.protect.client import ContainerClient, WithUsersContainer
from haop.steps.protect.lineage import ServerWal, WalEnd
from haop.steps.protect.records import (
    EXAMINATION,
    NOT_RUNNING,
    ORIGIN,
    SIGHTINGS,
    Examination,
    Origin,
    Sighting,
    Sightings,
    Verdict,
)
from haop.system.clock import SYSTEM_CLOCK

_MAX_RETRY_SECONDS = 20.0
_SETTLE_SECONDS = 2.0  # Docker may report a change before it shows it
_INSPECT_SECONDS = 15.0  # without an event, in case that Docker hangs
_DOCKER_STOP_SECONDS = 10
_SENDER_MILLISECONDS = 3000
_END_OTHER_DATA = {"restore", "protect --accept-data"}  # actions of the audit trail


class ProtectedServer:
    """The PostgreSQL server in the user's container."""

    def __init__(self, project: Project, secrets: Secrets) -> None:
        self._project, self._secrets = project, secrets
        self.containers = WithUsersContainer(project, secrets.cluster_id)
        self._last = Examination()
        self._first_tried_at = self._retry_at = 0.0
        self._lock = threading.Lock()
        self._changed_at = math.inf  # Docker's last event; infinite unless `follow_changes` runs
        self._inspected = "", -math.inf  # the key of the last inspection, and when that began
        self._ids: set[str] = set()  # of the containers whose events matter; empty: those of all

    def follow_changes(self, until: threading.Event) -> None:
        """Follow Docker's events, so that `examine` need not ask Docker each time. Returns when they end.

        Raises:
            HaopError: Docker does not answer.
        """
        from haop.clients.docker.changes import container_changes  # noqa: PLC0415 - only the guard needs it

        wanted = self.containers.wanted
        names = {self._project.spec.name, wanted.name, wanted.project}  # also of containers that do not exist yet
        try:
            for words in container_changes(until):
                if words is None or not self._ids or words & (names | self._ids):
                    self._changed_at = time.monotonic()
        finally:
            self._changed_at = math.inf

    def inspect(self) -> dict[str, Any] | None:
        """Return Docker's details of the container; None if there is none."""
        return self.containers.inspect(NODE)

    def client(self) -> ContainerClient:
        """Return the client for the container, which must run."""
        return ContainerClient(self.containers, self.containers.id(NODE), self._secrets.admin_password)

    def last_examination(self) -> Examination:
        """Return the last examination with a certain verdict; it may be of an earlier start."""
        return EXAMINATION.read_if_intact(self._project) or Examination()

    def examine(self, *, again: bool = False) -> Examination:
        """Return where the server is, and whose data it has. Unless `again`, a result holds until the next start.

        Raises:
            HaopError: Docker does not answer.
        """
        with self._lock:
            (key, inspected_at), begun = self._inspected, time.monotonic()
            is_unchanged = inspected_at > max(self._changed_at + _SETTLE_SECONDS, begun - _INSPECT_SECONDS)
            if is_unchanged and not again and (stored := self.last_examination()).of == key:
                return stored
            found, backup = self.inspect(), self.containers.inspect(Archive.name)
            hosts = client.addresses(self.containers, found) if found and is_running(found) else ()
            key = " ".join((_start_of(found), _start_of(backup), *hosts))
            self._inspected = key, begun
            # In the network of another container, the address changes with that one.
            is_alone = found and backup and not found["HostConfig"]["NetworkMode"].startswith("container:")
            self._ids = {found["Id"], backup["Id"]} if found and backup and is_alone else set()
            stored, now = self.last_examination(), time.monotonic()
            if stored.of == key and not again:
                return stored
            if self._last.of != key:
                self._first_tried_at = now
            elif now < self._retry_at and not again:
                return self._last
            self._last = replace(self._examine(found, stored, has_archive=is_running(backup)), of=key)
            # A server that is starting is asked often, and one that stays silent gets few lines in its log.
            self._retry_at = time.monotonic() + min(1 + (now - self._first_tried_at) / 4, _MAX_RETRY_SECONDS)
            if self._last.verdict is not Verdict.UNKNOWN:
                self._store(stored)
            return self._last

    def provisional_lineage(self) -> tuple[str, ServerWal]:
        """Return the provisional lineage that the running server continues, or a new name; and the server's answer."""
        server = self._ask(WalEnd())
        new = f"{server.system}-{int(float(server.started))}"
        names = self._provisional_names(server)
        return new if new in names else self._continued_lineage(names) or new, server

    def address_for_archive(self, found: Mapping[str, Any], server: ServerWal) -> tuple[str, ...]:
        """Return the arguments of `backup.sh server`. Raises `HaopError` if there is no route."""
        if not (routes := client.routes(self.containers, found, server.port, is_local=self._is_local)):
            raise HaopError("haop cannot reach its port")
        return _address(found, routes[1], server)

    def backup_script(self, *arguments: str) -> str:
        """Run a short command of `backup.sh` in the backup service, and return its output."""
        return self.containers.execute(Archive.name, "timeout", "20", "sh", "/etc/haop/backup.sh", *arguments)

    def _provisional_names(self, server: ServerWal) -> list[str]:
        with suppress(Refused), concise_errors():  # Until `haop up`, the script may be of a release that has none.
            names = self.backup_script("provisional_histories").split()
            return sorted((name for name in names if name.startswith(f"{server.system}-")), reverse=True)
        return []

    def _continued_lineage(self, names: Sequence[str]) -> str | None:
        """Return the first of these provisional lineages whose last WAL the server has. A gap would prove nothing."""
        for name in names:
            end = WalEnd.parse(self.backup_script("in", f"former/{name}", "wal_end"))
            server = self._ask(end)
            if server.content is not None and lineage.judge(end, server, server.major, Verdict.OLDER)[0] is Verdict.OWN:
                return name
        return None

    def _examine(self, found: Mapping[str, Any] | None, stored: Examination, *, has_archive: bool) -> Examination:
        result = Examination(why=NOT_RUNNING)
        try:
            if not (found and is_running(found)):
                # Another container may get its address. A paused one keeps it.
                self._tell_archive(has_archive=has_archive and not (found and found["State"]["Paused"]))
                return result
            # If psql gets no session, a connection still tells why.
            if guess := client.routes(self.containers, found, stored.port or 5432, is_local=self._is_local):
                result = replace(result, host=guess[0].host, port=guess[0].port)
            end, problem = self._wal_end() if has_archive else (WalEnd(), "the backup service does not run")
            server, before = self._ask(end), self._last_verdict(stored)
            if lineage.unproven_gap(end, server) and self._continued_lineage(self._provisional_names(server)):
                before = Verdict.OLDER  # An old copy has returned after yet other data.
            verdict, why = lineage.judge(end, server, self._project.spec.postgres, before)
            self._remember(found, is_own=verdict is Verdict.OWN and not problem)
            if problem and stored.has_other_data and stored.of.startswith(_start_of(found)):
                return stored
            if verdict is not Verdict.OWN:
                self._tell_archive(has_archive=has_archive)
                other_version = server.major if server.major != self._project.spec.postgres else None
                return Examination(verdict=verdict, why=why, other_version=other_version)
            if not (routes := client.routes(self.containers, found, server.port, is_local=self._is_local)):
                return replace(result, why="haop cannot reach its port")
            result = Examination(host=routes[0].host, port=routes[0].port, why=problem)
            if not problem:
                address = _address(found, routes[1], server)
                self._tell_archive(*address if server.has_roles else ())  # failed logins would fill the server's log
                result = replace(result, verdict=verdict, gap=lineage.unproven_gap(end, server))
        except HaopError as error:
            return replace(result, why=error.message)
        return result

    def _last_verdict(self, stored: Examination) -> Verdict:
        """Return the last certain verdict. If its record is damaged, the audit trail tells of an old copy.

        Once such a copy has removed the last archived segment, nothing else tells it from a gap in the archive.
        """
        if stored.verdict is Verdict.UNKNOWN and EXAMINATION.exists(self._project):
            for event in self._project.newest_events():
                if event.action == "other data" or (event.action in _END_OTHER_DATA and event.outcome == "done"):
                    return Verdict.OLDER if event.detail == lineage.OLDER_REASON else Verdict.UNKNOWN
        return stored.verdict

    @property
    def _is_local(self) -> bool:
        return not self._project.placement.no_home

    def _remember(self, found: Mapping[str, Any], *, is_own: bool) -> None:
        """Record the container's service and its files."""
        with suppress(HaopError, OSError):  # Only a renamed or removed container needs them.
            old, data = self.client().container, DataDirectory.of_container(found)
            volume = data.volume if data else None
            if old.project and old.service:
                ORIGIN.write(self._project, Origin(project=asdict(old.project), service=old.service, volume=volume))
            files = client.identify_files(self.containers, found)
            last = Sighting(files=files, volume=volume, project=self.containers.wanted.project)
            before = SIGHTINGS.read_if_intact(self._project) or Sightings()
            if (sightings := Sightings(own=last if is_own else before.own, last=last)) != before:
                SIGHTINGS.write(self._project, sightings)

    def _ask(self, end: WalEnd) -> ServerWal:
        variables = f"\\set segment '{end.segment}'\n\\set offset {end.offset}\n\\set length {len(end.content)}\n"
        return ServerWal(**json.loads(self.client().sql(variables + query("steps/protect/wal"))))

    def _wal_end(self) -> tuple[WalEnd, str]:
        """Return the end of the archived WAL, or why it cannot be read."""
        try:
            return WalEnd.parse(self.backup_script("wal_end")), ""
        except (HaopError, ValueError) as error:
            return WalEnd(), f"the repository cannot be read: {error}"

    def _tell_archive(self, *server: str, has_archive: bool = True) -> None:
        if has_archive:
            self.backup_script("server", *server)

    def _store(self, before: Examination) -> None:
        with suppress(OSError):  # with a full disk, the examination is repeated
            if self._last != before:
                EXAMINATION.write(self._project, self._last)
            if self._last.has_other_data and not before.has_other_data:
                self._project.record("other data", "found", at=SYSTEM_CLOCK.now(), node=NODE, detail=self._last.why)
            if self._last.gap and self._last.gap != before.gap:
                self._project.record("archive gap", "found", at=SYSTEM_CLOCK.now(), node=NODE, detail=self._last.gap)


def is_running(found: Mapping[str, Any] | None) -> bool:
    """Return whether programs can be run in an inspected container."""
    return bool(found and found["State"]["Status"] == "running")


def _address(found: Mapping[str, Any], route: Endpoint, server: ServerWal) -> tuple[str, ...]:
    return route.host, str(route.port), server.started, _sender_timeout(found)


def _start_of(found: Mapping[str, Any] | None) -> str:
    return f"{found['Id'][:12]}@{found['State']['StartedAt']}" if found and is_running(found) else "-"


def _sender_timeout(found: Mapping[str, Any]) -> str:
    """Return the `wal_sender_timeout` that ends a frozen receiver well within Docker's stop timeout."""
    seconds = found["Config"].get("StopTimeout") or _DOCKER_STOP_SECONDS
    return f"{min(_SENDER_MILLISECONDS, seconds * 400) if seconds > 0 else _SENDER_MILLISECONDS}ms"
