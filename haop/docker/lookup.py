"""Finds and inspects the containers of one Compose project."""

import threading
import weakref
from collections.abc import Callable, Collection, Mapping
from types import MappingProxyType
from typing import Any

import docker
from docker.errors import NotFound

from haop.docker.engine import connect, translated
from haop.errors import HaopError, Refused
from haop.system.clock import SYSTEM_CLOCK, Clock
from haop.system.waiting import wait_until

_PROJECT, _SERVICE = "com.docker.compose.project", "com.docker.compose.service"
_FOLDER = "com.docker.compose.project.working_dir"
IDENTITY = "io.haop.id"
GUEST, _ADOPTED = "io.haop.guest", "io.haop.adopted"  # see templates/endpoint/
# Docker's states of a container that is being removed, or could not be removed.
_REMOVAL_STATES = {"removing", "dead"}
_REMOVAL_SECONDS = 30.0


class Lookup:
    """Looks up containers by service name; None for a service without a container."""

    def __init__(
        self,
        project: str,
        identity: str | None,
        adopted: Mapping[str, str] = MappingProxyType({}),
        *,
        guests: Collection[str] = (),
        clock: Clock = SYSTEM_CLOCK,
        connect: Callable[[], docker.APIClient] = connect,
    ) -> None:
        self._connect = connect
        self.adopted = adopted  # service to an adopted volume, which does not have this cluster's label
        self._guests = guests  # services whose containers belong to another Compose project
        self.project = project
        self.identity = identity  # None: whatever cluster it is
        self.clock = clock
        self._ids: dict[str, str] = {}
        self._first_processes: dict[str, int] = {}  # by service, as Docker last said; 0 if it did not run
        self._client: docker.APIClient | None = None
        self._lock = threading.Lock()

    @property
    def client(self) -> docker.APIClient:
        """The Docker client. Refuses if Docker does not answer."""
        with self._lock:  # nodes are observed at the same time
            if self._client is None:
                self._client = self._connect()
                weakref.finalize(self, self._client.close)
            return self._client

    def inspect(self, service: str) -> dict[str, Any] | None:
        """Docker's details of the container; None if it does not exist or is being removed."""
        with translated(f"inspect {service}"):
            for _ in range(2):  # the second time if the container was removed or recreated meanwhile
                if not (found := self.known(service)):
                    return None
                try:
                    details = dict(self.client.inspect_container(found))
                except NotFound:
                    self._ids.pop(service, None)
                    continue
                if details["State"]["Status"] not in _REMOVAL_STATES:
                    self._first_processes[service] = details["State"]["Pid"]
                    return details
                self._await_removal(service, found)
        return None

    def _await_removal(self, service: str, container: str) -> None:
        """Wait until Docker has removed the container. Meanwhile its volumes look empty, but they are not."""

        def gone() -> bool:
            try:
                self.client.inspect_container(container)
            except NotFound:
                return True
            return False

        wait_until(
            gone,
            deadline=_REMOVAL_SECONDS,
            pause=0.02,
            waiting_for=f"the container of {service} to be removed",
            hint="Docker has not finished the removal: docker ps -a, then docker rm",
            clock=self.clock,
        )
        self._ids.pop(service, None)

    def id(self, service: str) -> str:
        """The ID of the service's container.

        Raises:
            HaopError: the service has no container.
        """
        if not (found := self.known(service)):
            raise HaopError(f"{service} has no container", hint="create it: haop up")
        return found

    def known(self, service: str) -> str | None:
        """The ID of the service's container, or None. It may be out of date if the container was just removed."""
        return self._ids.get(service) or self._find(service)

    def exists(self, service: str) -> bool:
        """Whether the service has a container now. Docker tells that also while it takes the container down."""
        self._ids.pop(service, None)
        with translated(f"look for {service}"):
            return self._find(service) is not None

    def require(self, service: str) -> None:
        """Fail if the container is missing: Docker reports a missing file in the same way."""
        if self.inspect(service) is None:
            raise HaopError(
                f"the container of {service} was removed meanwhile", hint="check who else changes this stack"
            )

    def _find(self, service: str) -> str | None:
        # Without one-off containers: `docker compose run db1 ...`.
        is_guest, lasting = service in self._guests, "com.docker.compose.oneoff=False"
        labels = [f"{GUEST}={self.project}"] if is_guest else [f"{_PROJECT}={self.project}", f"{_SERVICE}={service}"]
        listed = self.client.containers(all=True, filters={"label": [*labels, lasting]})
        if is_guest:
            own = [each for each in listed if each["Labels"].get(_ADOPTED) == each["Labels"].get(_PROJECT)]
            listed = own[:1]  # the newest: Compose creates the next one before it removes the last
        else:
            self._check(listed)
        if len(listed) > 1:
            names = " and ".join(container["Names"][0].lstrip("/") for container in listed)
            raise Refused(f"{service} has more than one container: {names}", hint="remove the stopped one: docker rm")
        if listed:
            self._ids[service] = listed[0]["Id"]
        return self._ids.get(service)

    def check_all(self) -> None:
        """Refuse if containers of another cluster have the same project name.

        Raises:
            Refused: there are such containers.
        """
        with translated("list containers"):
            listed = self.client.containers(all=True, filters={"label": f"{_PROJECT}={self.project}"})
        self._check(listed)

    def _check(self, listed: list[dict[str, Any]]) -> None:
        for container in listed:
            if self.identity and container["Labels"].get(IDENTITY) != self.identity:
                folder = container["Labels"].get(_FOLDER, "elsewhere")
                raise Refused(
                    f"a Compose project named {self.project} already exists, from {folder}",
                    hint="rename this cluster in haop.toml, or remove the other project from its own folder",
                )
