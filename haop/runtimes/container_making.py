"""Creates and recreates containers from `stack/compose.yaml`."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Any

from haop.errors import HaopError, Refused
from haop.model.config.sections import layout
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.service import Service
from haop.project import Project
from haop.runtimes import container_logs, container_version, secret_files
from haop.runtimes.base import Step
from haop.sidecars import registry

if TYPE_CHECKING:
    from collections.abc import Callable

    from haop.docker.compose import Compose
    from haop.docker.containers import Containers


def is_node(spec: ClusterSpec, name: str) -> bool:
    """Whether a service is a node and not a sidecar; also true of a node that `haop.toml` no longer names."""
    return name not in registry.names() or any(node.name == name for node in spec.nodes)


class ContainerMaking:
    """Creates a project's containers with `docker compose`."""

    def __init__(
        self,
        project: Project,
        containers: "Containers",
        compose: "Compose",
        data: PurePosixPath,
        cluster: PurePosixPath,
    ) -> None:
        self._project = project
        self._spec = project.spec
        self._containers = containers
        self._compose = compose
        self._data = data
        self._cluster = cluster

    def all(self, services: Mapping[str, Service], networks: Sequence[str], step: Step) -> Sequence[str]:
        """Create missing containers, recreate outdated stopped ones; returns the outdated ones that are running."""
        from haop.runtimes import container_checks  # noqa: PLC0415 - only needed before a start

        if self._spec.guests:
            self._containers.ensure_network(self._spec.name)
        services = {name: service for name, service in services.items() if not service.is_guest}
        existing = {name: found for name in services if (found := self._containers.inspect(name))}
        hashes = self._compose.hashes() if existing else {}
        outdated = [name for name, found in existing.items() if container_checks.hash_of(found) != hashes.get(name)]
        read_once = {
            name for name in existing if not (is_node(self._spec, name) or services[name].reloads)
        }  # their secrets
        running = [
            name
            for name, found in existing.items()
            if found["State"]["Running"] and (name in outdated or (name in read_once and self.newer(name, found)))
        ]
        if images := self._missing_images() if running else ():
            with step(f"pull {', '.join(images)}") as say:  # before any container is stopped
                self._run("pull", *(name for name in services if self._image(name) in images), say=say)
        stale = outdated if self._containers.have_networks(*networks) else existing
        if due := [n for n in services if n not in existing or (n in stale and not existing[n]["State"]["Running"])]:
            self.require_nothing_outside([name for name in due if name in existing])
            images = self._missing_images()
            pull = f"pull {', '.join(images)}; " if images else ""
            with step(f"{pull}create containers") as say:
                self._build([each for each in services.values() if each.image in {services[n].image for n in due}], say)
                self._up(*due, say=say)
        container_version.check_image(self._spec, self._containers)  # it may have been pulled only now
        container_checks.check_data(self._spec, self._containers, self._data, self._cluster, step)
        return running

    def require_nothing_outside(self, names: Iterable[str]) -> None:
        """Refuse to remove or recreate containers that have data outside their volume: it would be deleted.

        Raises:
            Refused: names the data.
        """
        mount = layout(self._spec.postgres).mount
        for name in (name for name in names if is_node(self._spec, name)):
            links = self._containers.links(name, self._data / "pg_tblspc")
            if wal := self._containers.link(name, self._data / "pg_wal"):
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
        """Create the container if it is missing."""
        if self._containers.inspect(name) is None and name not in self._spec.guests:
            self._up(name, say=_ignore_progress)

    def newer(self, name: str, found: Mapping[str, Any]) -> bool:
        """Whether a service's secrets have changed since its container started."""
        changed = secret_files.changed_at(self._project.state / "secrets" / name)
        return changed is not None and changed > container_logs.moment(found["State"]["StartedAt"])

    def _up(self, *names: str, say: "Callable[[str], None]") -> None:
        self._run("up", "--no-start", "--no-deps", *names, say=say)

    def _build(self, services: Sequence[Service], say: "Callable[[str], None]") -> None:
        with self._explained():
            self._compose.build(services, self._containers.has_image, say)

    def _run(self, *arguments: str, say: "Callable[[str], None]") -> None:
        with self._explained():
            self._compose.run(*arguments, say=say)

    @contextmanager
    def _explained(self) -> Iterator[None]:
        from haop.runtimes import container_checks  # noqa: PLC0415 - only needed before a start

        try:
            yield
        except HaopError as error:
            raise container_checks.explained(error, self._missing_images()) from error

    def _missing_images(self) -> Sequence[str]:
        """The images that must be pulled; those that are built locally are not among them."""
        due = dict.fromkeys(map(self._image, ("db1", *self._spec.sidecars)))
        return [image for image in due if image and not self._containers.has_image(image)]

    def _image(self, name: str) -> str | None:
        return node_image(self._spec) if is_node(self._spec, name) else self._spec.sidecars[name].image


def _ignore_progress(line: str) -> None:
    """For a step that is too short to report progress."""
