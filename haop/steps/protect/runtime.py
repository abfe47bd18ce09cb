"""Runs haop's own services as a Compose stack, and shows the user's container as the only node."""

import os
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import PurePosixPath
from typing import Any

from haop.application.data_directory import DataDirectory
from haop.backup.config import Archive
from haop.clients.docker import helpers, images, swarm, volumes
from haop.clients.docker.containers import Containers
from haop.clients.docker.engine import translate_errors
from haop.core.project import Project, Secrets
from haop.core.runtimes.base import STOP_SECONDS, Step
from haop.core.runtimes.compose import bundle, logs, scripts
from haop.core.runtimes.compose.runtime import ComposeRuntime
from haop.errors import HaopError, Refused
from haop.model.config.container import NODE
from haop.model.config.sidecar_roles import ReceivesWal, RunsGuard, StoresConfiguration
from haop.model.config.spec import node_image
from haop.model.container_health import NO_CONTAINER
from haop.model.finding import Gap
from haop.model.hint import Hint
from haop.model.service import DiskFacts, Endpoint, Job, Service, ServiceState, State
from haop.steps.protect import client, renames
from haop.steps.protect.records import ORIGIN, Verdict
from haop.steps.protect.server import ProtectedServer, is_running

_DATA_FOLDERS = ("base", "global", "pg_wal", "pg_xact", "pg_tblspc")
_SESSION_SECONDS = 5  # The status of a server that hangs waits so long.


class ContainerRuntime(ComposeRuntime):
    """The inherited methods that start, stop or remove a service do not find the user's container."""

    data = None  # type: ignore[assignment]  # as `Runtime` allows; swap.py replaces the data

    def __init__(self, project: Project, secrets: Secrets) -> None:
        super().__init__(project, secrets.cluster_id)
        self.server = ProtectedServer(project, secrets)
        self.staging_volume = f"{project.spec.name}-restored"
        self.old_data_prefix = f"{project.spec.name}-before-"

    @property
    def tls(self) -> bool:
        return False

    @property
    def _network_names(self) -> Sequence[str]:
        """The stack's network if a service uses it; those of the guard, the backups and the store do not."""
        without_network = RunsGuard | ReceivesWal | StoresConfiguration
        is_used = any(not isinstance(sidecar, without_network) for sidecar in self._spec.sidecars.values())
        return (self._spec.name,) if is_used else ()

    def containers(self, name: str) -> Containers:
        return self.server.containers if name == NODE else self.stack.containers

    def endpoint(self, name: str, *, peers: bool = False) -> Endpoint:
        """Return the server's present address. With other data it has the port 0, so that haop opens no session."""
        if peers:
            return super().endpoint(name, peers=True)
        try:
            found = self.server.examine()
        except HaopError:  # with live-restore, the container outlives Docker
            found = self.server.last_examination()
        return Endpoint(found.host, found.port)

    def state(self, name: str) -> ServiceState:
        if name != NODE:
            return super().state(name)
        if not (found := self.server.inspect()):
            origin = ORIGIN.read_if_intact(self.stack.project)
            has_data = origin and origin.volume and volumes.exists(self.stack.containers.client, origin.volume)
            left = renames.left_volume(self.stack.project, self.server.containers, None)
            if has_data:
                return ServiceState(State.STOPPED, remark=NO_CONTAINER, left_volume=left)
            return ServiceState(State.ABSENT)
        if found["State"]["Paused"]:
            return ServiceState(State.PAUSED, image=self._image(found))
        if not is_running(found):
            return logs.stopped_state(found["State"], self._image(found))
        examined, project = self.server.examine(), self.stack.project
        return ServiceState(
            State.RUNNING,
            image=self._image(found),
            other_data=examined.why if examined.has_other_data else None,
            other_version=examined.other_version,
            left_volume=renames.left_volume(project, self.server.containers, found)
            if examined.has_other_data
            else None,
        )

    def disk(self, name: str) -> DiskFacts | Gap:
        """Return the facts of the data directory. Its owner need not be postgres: the container may have any user."""
        found = super().disk(name)
        return found if isinstance(found, Gap) else replace(found, owned=True)

    def psql(self) -> None:
        """Return no psql of this machine: only the container's own logs in without the application's password."""

    def answers_by_second_route(self, name: str) -> bool:
        """Return whether the server accepts a session from within its container, and listens for others."""
        return not self.server.examine().has_other_data and bool(
            self.server.client().sql("SHOW listen_addresses", _SESSION_SECONDS).strip()
        )

    def create(self, services: Mapping[str, Service], step: Step) -> Sequence[str]:
        """Create haop's services. Those that run PostgreSQL's programs get the container's present image."""
        containers, name = self.stack.containers, node_image(self._spec)
        if image := self._fitting_image():
            containers.tag(image, name)
        elif not (containers.has_image(name) or containers.inspect(Archive.name)):
            problem = f"haop's services need the image of {self._spec.container}, with PostgreSQL {self._spec.postgres}"
            raise Refused(
                problem, hint="create that container; after an upgrade of your own: haop protect --accept-data"
            )
        self.follow_tag()
        return super().create(services, step)

    def has_outdated_image(self) -> bool:
        """Return whether the container has got another image than the one in which backups are restored for a test."""
        found, backup = self.server.inspect(), self.stack.containers.inspect(Archive.name)
        differs = (
            found and backup and found["Image"] != backup["Image"] and self.stack.containers.has_image(found["Image"])
        )
        return bool(differs) and self.server.examine().verdict is Verdict.OWN

    def _fitting_image(self) -> str | None:
        """Return the container's image, if that has the major version of the backups."""
        found = self.server.inspect()
        return (
            images.nearest(self.stack.containers, found)
            if found and self.major_of(found) == self._spec.postgres
            else None
        )

    def major_of(self, found: Mapping[str, Any]) -> int | None:
        """Return the major version of the programs in an inspected container; None if it has no PostgreSQL."""
        if (declared := client.variable(found, "PG_MAJOR")).isdigit():
            return int(declared)
        containers = self.stack.containers
        _, output = containers.run_once(images.nearest(containers, found), ["sh", "-c", "postgres --version"]) or (
            0,
            "",
        )
        with suppress(ValueError):
            return int(output.partition("(PostgreSQL) ")[2][:2])
        return None

    def check_image(self) -> None:
        """Refuse a container that could not start on restored data."""
        container, postgres = self._spec.container, self._spec.postgres
        if not (found := self.server.inspect()):
            origin = ORIGIN.read_if_intact(self.stack.project)
            if container and container.service and origin and all(map(os.path.exists, origin.project["files"])):
                return  # the restore creates it, and then checks again
            raise Refused(f"{container} does not exist", hint="create it as you always do; then repeat this command")
        if swarm.service_of(found["Config"]["Labels"]):
            from haop.steps.adoption.problems import swarm_problems  # noqa: PLC0415 - `haop status` needs none of it

            (task,) = swarm_problems(self.server.client().container)
            raise Refused(
                f"haop cannot replace the data of {container}: {task.message}",
                hint=Hint(
                    f"restore beside it: haop copy FOLDER; or {task.hint}; then in haop's folder: haop protect NAME",
                    includes=[task.hint],
                ),
            )
        if (major := self.major_of(found)) != postgres:
            raise Refused(
                f"{container} has PostgreSQL {major}, which cannot start on a backup of PostgreSQL {postgres}",
                hint=f"create it with an image of PostgreSQL {postgres}, and repeat this command; or restore "
                "beside it: haop copy FOLDER",
            )
        data = PurePosixPath(client.variable(found, "PGDATA"))
        is_split = any(
            PurePosixPath(each["Destination"]).is_relative_to(data / name)
            for each in found["Mounts"]
            for name in _DATA_FOLDERS
        )
        if found["HostConfig"]["AutoRemove"] or is_split or not DataDirectory.of_container(found):
            raise Refused(
                "a restore needs all of PGDATA in one volume, and a container that outlasts its stop; "
                f"{container} is not like that",
                hint="create it so, and repeat this command; or restore beside it: haop copy FOLDER",
            )

    def run_isolated(
        self, service: Service, arguments: Sequence[str], report: Callable[[str], None], *, node: str | None = None
    ) -> Generator[bytes]:
        """Run a service's script in the container's present image. Data for the node go to a volume of haop."""
        service = replace(service, image=self._fitting_image() or service.image)
        if node != NODE:
            yield from super().run_isolated(service, arguments, report, node=node)
            return
        is_staged = False
        try:
            yield from scripts.run_isolated(
                self.stack.containers,
                service,
                arguments,
                report,
                data=PurePosixPath("/other/data"),
                node=None,
                folders={self._volume(bundle.STACK_VOLUME): "/etc/haop"},
                platform=None,
                writable={self.staging_volume: "/other"},
            )
            is_staged = "recover" in arguments or "unpack_early" in arguments
        finally:
            if not is_staged:
                helpers.remove_volume(self.stack.containers, self.staging_volume)

    def run_job(self, node: str, job: Job, report: Callable[[str], None]) -> Generator[bytes]:
        """Run a job on the restored data in haop's volume; the container's own data are not mounted."""
        return helpers.run_isolated(
            self.stack.containers,
            self._fitting_image() or node_image(self._spec),
            ("sh", "-c", job.script, job.name, *job.arguments),
            report,
            environment={**job.environment, "PGDATA": "/other/data"},
            folders={},
            volumes_from=None,
            capabilities=("CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "SETGID", "SETUID"),
            purpose=job.name,
            writable={self.staging_volume: "/other"},
        )

    def kept_volumes(self) -> list[str]:
        """Return the volumes with the data that restores have replaced. Only the user removes them."""
        with translate_errors("list volumes"):
            listed = self.stack.containers.client.volumes(filters={"name": self.old_data_prefix})["Volumes"] or ()
        return sorted(each["Name"] for each in listed if each["Name"].startswith(self.old_data_prefix))

    def stop(self, name: str, *, seconds: int = STOP_SECONDS) -> None:
        super().stop(name, seconds=seconds)
        if name == Archive.name:  # The provisional backups end with it, and hold its volumes until they are removed.
            self._remove_provisional()

    def remove_unused_network(self) -> None:
        """Remove the stack's network once its last service has left it."""
        if not self._network_names:
            self.stack.containers.remove_network(self._spec.name)

    def _remove_provisional(self) -> None:
        from haop.steps.protect import provisional  # noqa: PLC0415 - `haop status` mostly needs none of it

        provisional.stop(self.stack.containers)

    def down(self, *, volumes: bool, report: Callable[[str], None]) -> None:
        self._remove_provisional()
        super().down(volumes=volumes, report=report)
        self.stack.containers.remove_network(self._spec.name)  # also if its last service has left haop.toml
        helpers.remove_volume(self.stack.containers, self.staging_volume)
