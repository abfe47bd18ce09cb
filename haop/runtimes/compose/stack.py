"""Creates and recreates the containers of `stack/compose.yaml`, with their secret files."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Any

from haop.docker.compose import Compose
from haop.errors import HaopError, Refused
from haop.model.config.sections import layout
from haop.model.config.spec import node_image
from haop.model.service import Service
from haop.project import ENV, Project
from haop.runtimes.base import Step
from haop.runtimes.compose import logs, preflight
from haop.runtimes.compose.fence import ContainerFence
from haop.runtimes.names import is_node
from haop.system import package

if TYPE_CHECKING:
    from collections.abc import Callable

    from haop.docker.containers import Containers

CLUSTER = PurePosixPath("/var/lib/haop")  # shared by all nodes


class ContainerCreator:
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
        self.follows_tag = False  # only for `haop upgrade`, which has compared the collations

    def all(self, services: Mapping[str, Service], networks: Sequence[str], step: Step) -> Sequence[str]:
        """Create missing containers, recreate outdated stopped ones; returns the outdated ones that are running."""
        if self._spec.guests:
            self._containers.ensure_network(self._spec.name)
        services = {name: service for name, service in services.items() if not service.is_guest}
        existing = {name: found for name in services if (found := self._containers.inspect(name))}
        hashes = self._compose.hashes() if existing else {}
        outdated = [name for name, found in existing.items() if preflight.hash_of(found) != hashes.get(name)]
        if self.follows_tag:
            tag = node_image(self._spec)
            tagged = self._containers.image_id(tag)
            moved = (n for n, found in existing.items() if found["Config"]["Image"] == tag and found["Image"] != tagged)
            outdated += moved
        # These read their secrets only at startup.
        read_once = {name for name in existing if not (is_node(self._spec, name) or services[name].reloads)}
        running = [
            name
            for name, found in existing.items()
            if found["State"]["Running"]
            and (name in outdated or (name in read_once and self.has_newer_secrets(name, found)))
        ]
        if images := self._missing_images() if running else ():
            with step(f"pull {', '.join(images)}") as report:  # before any container is stopped
                self._run("pull", *(name for name in services if self._image(name) in images), report=report)
        stale = outdated if self._containers.have_networks(*networks) else existing
        if due := [n for n in services if n not in existing or (n in stale and not existing[n]["State"]["Running"])]:
            self.require_nothing_outside([name for name in due if name in existing])
            images = self._missing_images()
            pull = f"pull {', '.join(images)}; " if images else ""
            with step(f"{pull}create containers") as report:
                self._build(
                    [each for each in services.values() if each.image in {services[n].image for n in due}], report
                )
                self._up(*due, report=report)
        preflight.check_image(self._spec, self._containers)  # it may have been pulled only now
        preflight.check_data(self._spec, self._containers, self._data, self._cluster, step)
        return running

    def require_nothing_outside(self, names: Iterable[str]) -> None:
        """Refuse to remove or recreate containers that have data outside their volume: it would be deleted.

        Raises:
            Refused: names the data.
        """
        mount = layout(self._spec.postgres).mount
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
        """Create the container if it is missing."""
        if self._containers.inspect(name) is None and name not in self._spec.guests:
            self._up(name, report=_ignore_progress)

    def has_newer_secrets(self, name: str, found: Mapping[str, Any]) -> bool:
        """Whether a service's secrets have changed since its container started."""
        changed = _secrets_changed_at(self._project.state / "secrets" / name)
        return changed is not None and changed > logs.parse_time(found["State"]["StartedAt"])

    def _up(self, *names: str, report: "Callable[[str], None]") -> None:
        self._run("up", "--no-start", "--no-deps", *names, report=report)

    def _build(self, services: Sequence[Service], report: "Callable[[str], None]") -> None:
        with self._explained():
            self._compose.build(services, self._containers.has_image, report)

    def _run(self, *arguments: str, report: "Callable[[str], None]") -> None:
        with self._explained():
            self._compose.run(*arguments, report=report)

    @contextmanager
    def _explained(self) -> Iterator[None]:

        try:
            yield
        except HaopError as error:
            raise preflight.explained(error, self._missing_images()) from error

    def _missing_images(self) -> Sequence[str]:
        """The images that must be pulled; those that are built locally are not among them."""
        due = dict.fromkeys(map(self._image, ("db1", *self._spec.sidecars)))
        return [image for image in due if image and not self._containers.has_image(image)]

    def _image(self, name: str) -> str | None:
        return node_image(self._spec) if is_node(self._spec, name) else self._spec.sidecars[name].image


def _ignore_progress(line: str) -> None:
    """For a step that is too short to report progress."""


class Stack:
    """The containers of one project. Nothing connects to Docker before its first use."""

    def __init__(self, project: Project, identity: str) -> None:
        self.project = project
        self.spec = project.spec
        self.identity = identity
        self.data = PurePosixPath(layout(project.spec.postgres, adopted=bool(project.spec.adopted)).data)

    @cached_property
    def containers(self) -> "Containers":
        """The containers, through Docker's API."""
        from haop.docker.containers import Containers  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

        return Containers(self.spec.name, self.identity, self.spec.adopted, guests=self.spec.guests)

    @cached_property
    def creator(self) -> ContainerCreator:
        return ContainerCreator(self.project, self.containers, self.compose, self.data, CLUSTER)

    @cached_property
    def fence(self) -> ContainerFence:
        return ContainerFence(self.containers, self.data, [node.name for node in self.spec.nodes])

    @cached_property
    def compose(self) -> Compose:
        return Compose(self.project.stack / "compose.yaml", self.project.root / ENV)

    def is_running(self, name: str) -> bool:
        """Whether the container is running, not paused and not waiting for a restart."""
        found = self.containers.inspect(name)
        state = found["State"] if found else {"Running": False}
        return bool(state["Running"] and not state["Restarting"] and not state["Paused"])


def _secrets_changed_at(folder: Path) -> datetime | None:
    """The time of the last change of a service's secrets; None if it has none.

    The CA certificate does not count: a new one has the same key, so the old one stays valid.
    """
    times = [path.stat().st_mtime for path in folder.glob("*") if path.name != "ca.crt"]
    return datetime.fromtimestamp(max(times), UTC) if times else None


def write_secrets(folder: Path, services: Mapping[str, Service]) -> None:
    """Write one folder per service and one file per secret; unchanged files are not written.

    Only the owner can enter the folder. All users in the container can read the mounted files, because an application's
    user has another ID there. Files are changed in place: a mount follows the file, not its name.
    """
    for service in services.values():
        if not service.secrets:
            continue
        home = folder / service.name
        for directory in (folder, home):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        files = {str(name): text.encode() for name, text in service.secrets.items()}
        if service.runs_haop:
            files[package.ARCHIVE] = package.archive()
        for name, content in files.items():
            path = home / name
            if not path.exists() or path.read_bytes() != content:
                path.touch(mode=0o600)
                path.chmod(0o600)  # with mode 0444 only root could write to it
                path.write_bytes(content)
            path.chmod(0o444)
