"""Measures the selected mounts, and describes their backup for the operator's consent. Changes nothing."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from haop.application import sizes
from haop.application.mount_names import COMPOSE_FOLDER, image_name, unused_entries
from haop.application.omissions import Omission
from haop.application.sizes import Size
from haop.application.stack import Stack, service_of
from haop.application.synced_mounts import SyncedMount, SyncedMounts
from haop.backup.files import mounts
from haop.backup.files.manifest import outermost
from haop.backup.files.records import Selection
from haop.backup.files.selection import EXCLUDED
from haop.clients.docker import image_archives
from haop.clients.docker.daemon import Docker
from haop.errors import HaopError, Refused
from haop.model.text import abridged_list, one_line, size

_OBVIOUS = (Omission.DATABASE_DATA, Omission.DATABASE_SOCKET, Omission.SOCKET, Omission.IN_MEMORY, EXCLUDED)


@dataclass(frozen=True, slots=True)
class FilesPlan:
    """The mounts that will be backed up, with their sizes."""

    selection: Selection
    exclude: Sequence[str]
    sizes: Mapping[str, Size]  # of the folders and volumes, by name
    image_bytes: Mapping[str, int]  # before compression, and with the layers that they share

    @property
    def bytes(self) -> int:
        return sum(measured.bytes for measured in self.sizes.values()) + sum(self.image_bytes.values())

    def lines(self) -> Iterator[str]:
        """Yield the lines of the plan."""
        total = size(self.bytes)
        yield f"files: back up the application's {total}; --exclude NAME leaves out a part"
        yield from (f"  {one_line(each)}" for each in self._details())

    def _details(self) -> Iterator[str]:
        selection = self.selection
        for name, each in self.sizes.items():
            yield f"{name}{' (the Compose folder)' if name == COMPOSE_FOLDER else ''}: {size(each.bytes)}"
        yield from (f"{each.name}: one file" for each in outermost(selection.manifest.mounts) if each.is_file)
        yield from (f"not backed up: {name} ({why})" for name, why in selection.omitted.items() if why not in _OBVIOUS)
        yield from (f"not backed up: {entry} ({EXCLUDED})" for entry in self.exclude)
        if files := [f"{name}/{path}" for name, each in self.sizes.items() for path in each.sqlite_files]:
            yield f"SQLite makes a consistent copy of: {abridged_list(files, len(files))}"
        if names := ", ".join(name for name, each in self.sizes.items() if each.has_database):
            yield f"other databases, dumped each hour if they are MySQL, MariaDB, PostgreSQL or Redis: {names}"
        if self.image_bytes:
            names = ", ".join(f"{name} ({size(count)})" for name, count in self.image_bytes.items())
            yield f"stored once, and compressed: {names}"
        if not selection.manifest.has_compose_files:
            names = ", ".join(selection.services)
            yield f"this disk has no Compose files of {names}, so they come back as Docker shows them"


def make(stack: Stack, repository: str, exclude: Sequence[str], image: str) -> FilesPlan:
    """Select and measure the mounts, in a container of `image`. Refuses an entry of `exclude` that names nothing."""
    selection = mounts.select(stack, repository, exclude, None)
    manifest = selection.manifest
    names = [each.name for each in manifest.mounts]
    if unused := unused_entries(exclude, selection.excludable):
        hint = f"name one of these, or a path in one, such as ./logs: {', '.join(names)}"
        raise Refused(f"cannot exclude {unused[0]}: the application has no such mount", hint=hint)
    folders = tuple(SyncedMount(name=each.name, location=each.location) for each in manifest.mounts if not each.is_file)
    measured = SyncedMounts(
        places=folders,
        user=manifest.user,
        group=manifest.group,
        private=selection.private,
        private_prefixes=selection.private_prefixes,
    )
    try:
        return FilesPlan(selection, exclude, sizes.measure(measured, exclude, image), _image_bytes(stack, exclude))
    except HaopError as error:
        raise Refused(error.message, hint="to do without them: --no-backup-files") from error


def _image_bytes(stack: Stack, exclude: Sequence[str]) -> dict[str, int]:
    """Return the size of each image, by the entry of `exclude` for the first service that runs it."""
    docker, by_id = Docker(), dict[str, str]()
    for container in stack.observe().image_users:
        if (name := image_name(service_of(container))) not in exclude:
            by_id.setdefault(container["ImageID"], name)
    return {name: image_archives.size(docker, id_) or 0 for id_, name in by_id.items()}
