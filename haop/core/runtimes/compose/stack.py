"""Creates and recreates the containers of `stack/compose.yaml`, and applies their files."""

import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from datetime import datetime
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Any

from haop.clients.docker import definitions, images, mounts, placeholder_containers
from haop.clients.docker.compose import Compose, check_version
from haop.core.project import Project, applied, claims, guard_hold, locks, migration
from haop.core.project.audit import record
from haop.core.project.placement import PlacementFailed
from haop.core.runtimes.base import Step
from haop.core.runtimes.compose import bundle, logs, preflight, spare_ports, state_volume
from haop.core.runtimes.compose.bundle import APPLY
from haop.core.runtimes.compose.fence import ContainerFence
from haop.core.runtimes.names import is_node
from haop.core.state import directory, mirror
from haop.core.state.records.configuration import Placement
from haop.core.state.records.runtimes import CONTAINER_DEFINITION, PROTECTED_DEFINITIONS
from haop.errors import HaopError, Refused
from haop.model.config.sections import image_layout
from haop.model.config.sidecar_roles import RunsGuard, StoresConfiguration
from haop.model.config.spec import node_image
from haop.model.hint import Hint, only_up
from haop.model.service import Service
from haop.system.waiting import in_background

if TYPE_CHECKING:
    from collections.abc import Callable

    from haop.clients.docker.containers import Containers

_LOG = logging.getLogger(__name__)
_SECRETS = PurePosixPath("/run/secrets")
CLUSTER = PurePosixPath("/var/lib/haop")  # shared by all nodes
# See templates/node/container.sh. A node of an earlier release lacks the file.
_COMPARE_VARIABLES = """started=$HAOP_SECRETS/environment.started
[ ! -e "$started" ] || [ "$(cat "$started")" = "$(cat /run/secrets/environment 2>/dev/null)" ] || echo changed"""


class ContainerCreator:
    """Creates a project's containers with `docker compose`."""

    def __init__(
        self,
        project: Project,
        containers: Containers,
        compose: Compose,
        data: PurePosixPath,
        cluster: PurePosixPath,
    ) -> None:
        self._project = project
        self._spec = project.spec
        self._containers = containers
        self._compose = compose
        self._data = data
        self._cluster = cluster
        self.follows_tag = False  # only for `haop upgrade`, which has compared the collations

    def create_all(self, services: Mapping[str, Service], networks: Sequence[str], step: Step) -> Sequence[str]:
        """Create missing containers, recreate outdated stopped ones, and copy configuration and secrets into volumes.

        Returns:
            The outdated services that are running.
        """
        bundle.write(self._project, services)
        if self._spec.application.shares_machine:
            self._containers.ensure_network(self._spec.name)
        services = {name: service for name, service in services.items() if not service.is_adopted}
        existing = {name: found for name in services if (found := self._containers.inspect(name))}
        for found in (found for name, found in existing.items() if is_node(self._spec, name)):
            images.recover(self._containers, images.name_of(found["Config"]), found["Image"])  # else Compose would pull
        hashes = self._compose.hashes() if existing else {}
        outdated = [name for name, found in existing.items() if preflight.config_hash(found) != hashes.get(name)]
        if self.follows_tag:
            tag = node_image(self._spec)
            tagged = self._containers.image_id(tag)
            of_tag = {name: found for name, found in existing.items() if images.name_of(found["Config"]) == tag}
            outdated += (name for name, found in of_tag.items() if found["Image"] != tagged)
        running = {name: found for name, found in existing.items() if found["State"]["Running"]}
        needed = {self._image(name) for name in services if name in outdated or name not in existing}
        if running and needed and (missing := [each for each in self._missing_images() if each in needed]):
            with step(f"pull {', '.join(missing)}") as report:  # before any container is stopped or claimed
                self._run("pull", *(name for name in services if self._image(name) in missing), report=report)
        # The script that is applied below runs only in the service's new image, so a failed build must come first.
        uploaders = [services[name] for name in StoresConfiguration.among(self._spec.sidecars) if name in running]
        if unbuilt := [service for service in uploaders if not self._containers.has_image(str(service.image))]:
            with step(f"build the image of {unbuilt[0].name}") as report:
                self._build(unbuilt, report)
        stale = outdated if self._containers.have_networks(*networks) else existing
        due = [name for name in services if name not in existing or (name in stale and name not in running)]
        if not (is_applied := self._is_applied()):
            self._containers.remove(APPLY)  # it applies only once
        if due:
            self.require_data_in_volumes([name for name in due if name in existing])
            absent = self._missing_images()
            pull = f"pull {', '.join(absent)}; " if absent else ""
            with step(f"{pull}create containers") as report:
                self._build(
                    [each for each in services.values() if each.image in {services[n].image for n in due}], report
                )
                with claims.claim(self._project, due):
                    running |= self._running(due)  # the guard may have started them during the build
                    due = [name for name in due if name not in running]
                    self._up(*due, *([] if is_applied else [APPLY]), report=report)
        preflight.check_image(self._spec, self._containers)  # it may have been pulled only now
        preflight.check_data(self._spec, self._containers, self._data, self._cluster, step)
        if not is_applied:
            with step("apply the configuration"):
                self._apply()
        return [
            name
            for name, found in running.items()
            if name in outdated or self.needs_restart_for_secrets(services[name], found)
        ]

    def _running(self, names: Iterable[str]) -> dict[str, dict[str, Any]]:
        inspected = {name: self._containers.inspect(name) for name in names}
        return {name: found for name, found in inspected.items() if found and found["State"]["Running"]}

    def apply_hba(self, first_line: str) -> None:
        """Rewrite the nodes' `pg_hba.conf` with `first_line` before its rules; "" removes an earlier such line.

        This copies all configuration and secrets into the volumes again. The caller must reload PostgreSQL.
        """
        bundle.write(self._project, {}, first_line)
        self._containers.remove(APPLY)
        self._apply()

    def _is_applied(self) -> bool:
        """Return whether the one-shot service has applied the current bundle from this project folder.

        False also if the state directory is gone.
        """
        found, project = self._containers.inspect(APPLY), self._project
        return bool(
            found
            and (found["State"]["Status"], found["State"]["ExitCode"]) == ("exited", 0)
            and {*bundle.variables(project)} <= {*found["Config"]["Env"]}
            and preflight.project_folder_of(found) == str(project.root)
            and (project.placement.no_home or project.records != project.dot_haop)
        )

    def _apply(self) -> None:
        """Run the one-shot service that copies the bundle into the volumes.

        If it has created the state directory, move the records there, with this command's locks.

        Raises:
            NotPlaced: Docker cannot create a state directory, or this machine does not see it.
        """
        project, containers = self._project, self._containers
        if not containers.inspect(APPLY):
            self._up(APPLY, report=_ignore_progress)
        if not project.placement.no_home and project.records == project.dot_haop:
            with guard_hold.hold(project):
                guard_hold.end_guard(project)  # its lock cannot move with the records, so a second guard would start
        try:
            containers.start(APPLY)
        except HaopError as error:
            if str(directory.ROOT) in error.output:
                raise _no_state_directory_error(f"Docker cannot create {directory.ROOT}") from error
            raise
        if containers.wait(APPLY):
            reason = " / ".join(containers.log(APPLY, None, follow=False, last=3))
            raise HaopError(
                f"cannot apply the configuration: {reason}", hint=Hint("remove the cause, then: haop up", "up")
            )
        if not project.placement.no_home and project.records == project.dot_haop:
            raise _no_state_directory_error(f"this machine and Docker do not have the same {directory.ROOT}")
        if copy := mirror.for_path(project.records):
            copy.catch_up()  # the volume may be new
        state_volume.complete_refill(project)
        locks.COMMAND.acquire_after_move(project)
        guard_hold.ACTING.acquire_after_move(project)
        migration.move_records(project)
        applied.publish_configuration(project)

    def require_data_in_volumes(self, names: Iterable[str]) -> None:
        """Refuse to remove or recreate containers that have data outside their volume: it would be deleted.

        Raises:
            Refused: names the data.
        """
        mount = image_layout(self._spec.postgres).mount
        for name in (name for name in names if is_node(self._spec, name)):
            links = self._containers.files.links(name, self._data / "pg_tblspc")
            if wal := self._containers.files.link(name, self._data / "pg_wal"):
                links = {**links, "pg_wal": wal}
            for link, path in links.items():
                if not PurePosixPath(path).is_relative_to(mount):
                    what = "its pg_wal" if link == "pg_wal" else f"its tablespace {link}"
                    raise Refused(
                        f"the container of {name} cannot be removed: {what} is at {path}, outside its volume, and "
                        "would be deleted",
                        hint="see haop status; move the tables: ALTER TABLE ... SET TABLESPACE pg_default",
                    )

    def ensure(self, name: str) -> None:
        """Create a service's container if it is missing.

        With the applied configuration, it is created as the guard has last seen it.
        """
        if self._containers.inspect(name) is not None or name in self._spec.application.sidecars:
            return
        if self.recreate_protected(name):
            return
        project = self._project
        definition = None if guard_hold.down_since(project) else CONTAINER_DEFINITION.named(name).read(project)
        if project.is_applied and not project.edits and definition:
            self._create_from(name, definition)
        elif project.uses_folder:
            self._up(name, report=_ignore_progress)
        else:
            raise HaopError(f"{name} has no container", hint=only_up("create it"))

    def recreate(self, name: str, without: Mapping[str, str] | None = None) -> None:
        """Replace a stopped node's container by an equal one, with the port that the node has now.

        `without` has the sources of bind mounts to leave out, by their targets.
        """
        if found := self._containers.inspect(name):
            self.require_data_in_volumes([name])
            self.store_definition(name)  # for `ensure`, if this process ends after the removal
            definition = definitions.from_inspection(self._containers, found)
            self._containers.remove(name)
            self._create_from(name, mounts.without(definition, without) if without else definition)

    def start_placeholders(self) -> None:
        """Start the placeholder containers that protect the services' Docker resources from a prune.

        The guard, which keeps running, and adopted services need none. The definitions of the other services'
        containers are stored.
        """
        spec, known = self._spec, self._protected_definitions()
        sidecars = [name for name in spec.own_sidecars if not isinstance(spec.sidecars[name], RunsGuard)]
        services = {}
        for name in (*(node.name for node in spec.nodes), *sidecars):
            if found := self._containers.inspect(name):
                services[name] = definitions.from_inspection(self._containers, found)
            elif name in known:
                services[name] = known[name]
            elif definition := CONTAINER_DEFINITION.named(name).read(self._project):
                services[name] = definition
        PROTECTED_DEFINITIONS.write(self._project, services)
        placeholder_containers.start(self._containers, services, [spec.application.endpoint_volume])

    def recreate_protected(self, name: str) -> bool:
        """Recreate a missing container that placeholder containers protect; return whether they protect it.

        It gets the definition that it had when the placeholders started.
        """
        if not (definition := self._protected_definitions().get(name)):
            return False
        self._create_from(name, definition)
        return True

    def _protected_definitions(self) -> dict[str, dict[str, Any]]:
        stored = PROTECTED_DEFINITIONS.read(self._project)
        return stored if stored and placeholder_containers.exist(self._containers) else {}

    def _create_from(self, name: str, definition: Mapping[str, Any]) -> None:
        """Create a container from a stored definition.

        If its image is gone, it gets the image that now has that name, as a plain container would; for a node, haop
        warns of that.
        """
        if is_node(self._spec, name) and self._spec.application.shares_machine:
            definition = spare_ports.with_port(definition, spare_ports.port_of(self._project, name))
        if same := definitions.image(self._containers, definition):
            definitions.create(self._containers, name, definition, same)
            return
        image = images.name_of(definition["config"])
        preflight.check_image(self._spec, self._containers)
        definitions.create(self._containers, name, definition, image)
        if is_node(self._spec, name):
            detail = f"its image is gone, so it runs the present {image}, which may sort text differently: haop doctor"
            _LOG.warning("%s: %s", name, detail)
            record(self._project, "other image", detail, node=name)

    def store_definition(self, name: str) -> None:
        """Store a container's definition, so that it can be created again after a removal.

        It is stored only once, because a drill may disconnect the container later.
        """
        record, found = CONTAINER_DEFINITION.named(name), self._containers.inspect(name)
        stored = record.read(self._project) or {}
        if found and (stored.get("id"), stored.get("image")) != (found["Id"], found["Image"]):
            record.write(self._project, definitions.from_inspection(self._containers, found))

    def origins(self) -> list[Path]:
        """Return the project folders from which the containers were created, the oldest first.

        The folders in the stored definitions, which outlast the containers, follow.
        """
        names = [*(node.name for node in self._spec.nodes), APPLY]
        found = sorted(filter(None, map(self._containers.inspect, names)), key=lambda each: each["Created"])
        stored = filter(None, (CONTAINER_DEFINITION.named(name).read(self._project) for name in names))
        found += ({"Config": each["config"]} for each in stored)
        return [Path(origin) for each in found if (origin := preflight.project_folder_of(each))]

    def needs_restart_for_secrets(self, service: Service, found: Mapping[str, Any]) -> bool:
        """Return whether a service has got newer secrets that it reads only at its start: of a node, its variables."""
        if is_node(self._spec, service.name):
            return self.has_newer_secrets(service.name, found) and self._has_other_variables(service.name)
        return not (service.reloads or service.supervises) and self.has_newer_secrets(service.name, found)

    def _has_other_variables(self, node: str) -> bool:
        with suppress(HaopError):  # it has stopped, and starts with the present ones
            return bool(self._containers.execute(node, "sh", "-c", _COMPARE_VARIABLES, user="root"))
        return False

    def has_newer_secrets(self, name: str, found: Mapping[str, Any]) -> bool:
        """Return whether a container's secrets have changed since it started."""
        if not any(mount["Destination"] == str(_SECRETS) for mount in found["Mounts"]):
            return False
        changed = self._containers.files.modified(name, _SECRETS / bundle.CHANGED)
        return changed is not None and datetime.fromisoformat(changed) > logs.parse_time(found["State"]["StartedAt"])

    def _up(self, *names: str, report: Callable[[str], None]) -> None:
        """Create or recreate these containers, and recreate no node besides.

        Not with `--no-deps`: older versions of Compose then give a container the hash of another configuration.
        """
        for name in (name for name in RunsGuard.among(self._spec.sidecars) if name in names):
            self._containers.remove(name)  # it depends on the nodes, and has no data
        if existing := [name for name in names if self._containers.inspect(name)]:
            # Else an observer would restore the container that Compose removes.
            placeholder_containers.remove(self._containers)
            self._run("up", "--no-start", *existing, report=report)
        if missing := [name for name in names if name not in existing]:
            self._run("up", "--no-start", "--no-recreate", *missing, report=report)

    def _build(self, services: Sequence[Service], report: Callable[[str], None]) -> None:
        with self._explaining_errors():
            self._compose.build(services, self._containers.has_image, report)

    def _run(self, *arguments: str, report: Callable[[str], None]) -> None:
        with self._explaining_errors():
            self._compose.run(*arguments, report=report)

    @contextmanager
    def _explaining_errors(self) -> Iterator[None]:

        try:
            yield
        except HaopError as error:
            if (explained := preflight.explain_error(error, self._missing_images())) is error:
                raise  # an error that is its own cause cannot be reported
            raise explained from error

    def _missing_images(self) -> Sequence[str]:
        """Return the images that must be pulled; those that are built locally are not among them."""
        due = dict.fromkeys(map(self._image, ("db1", *self._spec.sidecars)))
        return [image for image in due if image and not self._containers.has_image(image)]

    def _image(self, name: str) -> str | None:
        return node_image(self._spec) if is_node(self._spec, name) else self._spec.sidecars[name].image


def _no_state_directory_error(reason: str) -> PlacementFailed:
    return PlacementFailed(reason, Placement(no_home=reason, no_service=reason))


def _ignore_progress(line: str) -> None:
    """Discard a line of progress, for a step that is too short to report any."""


class Stack:
    """The containers of one project. Nothing connects to Docker before its first use."""

    def __init__(self, project: Project, identity: str) -> None:
        self.project = project
        self.spec = project.spec
        self.identity = identity
        state_volume.attach_mirror(project)
        self.data = PurePosixPath(project.spec.layout.data)
        self._version_check: Future[None] | None = None

    @cached_property
    def containers(self) -> Containers:
        """The containers, through Docker's API."""
        from haop.clients.docker.containers import Containers  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

        return Containers(
            self.spec.name,
            self.identity,
            self.spec.application.volumes,
            adopted_services=self.spec.application.sidecars,
        )

    @cached_property
    def creator(self) -> ContainerCreator:
        return ContainerCreator(self.project, self.containers, self.compose, self.data, CLUSTER)

    @cached_property
    def fence(self) -> ContainerFence:
        """The object that fences this stack's nodes; reading the property fences nothing."""
        return ContainerFence(self.containers, self.data, [node.name for node in self.spec.nodes])

    @cached_property
    def compose(self) -> Compose:
        """The runner of `docker compose` for `stack/compose.yaml` and the project's `.env`."""
        return Compose(self.project.stack / "compose.yaml", applied.env_path(self.project))

    def begin_version_check(self) -> Future[None]:
        """Check Compose's version and fetch its configuration hashes in the background; return the version check.

        Both are repeated only after the check has failed.
        """
        check = self._version_check
        if check is None or (check.done() and check.exception()):
            in_background(self._prepare_hashes, name="hashes")
            check = self._version_check = in_background(check_version, name="version")
        return check

    def _prepare_hashes(self) -> None:
        """Fill the cache of Compose's configuration hashes.

        The answer counts only while the files stay the same, as they mostly do.
        """
        with suppress(HaopError, OSError):  # the next call reports it
            if bundle.is_written(self.project) and not self.project.edits:
                self.compose.hashes()

    def is_running(self, name: str) -> bool:
        """Return whether the container is running, not paused and not waiting for a restart."""
        found = self.containers.inspect(name)
        state = found["State"] if found else {"Running": False}
        return bool(state["Running"] and not state["Restarting"] and not state["Paused"])
