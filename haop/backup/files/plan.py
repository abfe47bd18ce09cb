"""Measures the selected mounts, and describes their backup for the operator's consent. Changes nothing."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from haop.application import sizes
from haop.application.mount_names import COMPOSE_FOLDER, unused_entries
from haop.application.omissions import Omission
from haop.application.sizes import Size
from haop.application.stack import Stack
from haop.application.synced_mounts import SyncedMount, SyncedMounts
from haop.backup.files import mounts
from haop.backup.files.manifest import outermost
from haop.backup.files.records import Selection
from haop.backup.files.selection import EXCLUDED
from haop.errors import HaopError, Refused
from haop.model.text import abridged_list, one_line, size

_OBVIOUS = (Omission.DATABASE_DATA, Omission.DATABASE_SOCKET, Omission.SOCKET, Omission.IN_MEMORY, EXCLUDED)


@dataclass(frozen=True, slots=True)
class FilesPlan:
    """The mounts that will be backed up, with their sizes."""

    selection: Selection
    exclude: Sequence[str]
    sizes: Mapping[str, Size]  # of the folders and volumes, by name

    @property
    def bytes(self) -> int:
        return sum(measured.bytes for measured in self.sizes.values())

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
        if names := [name for name, each in self.sizes.items() if each.has_database or name in selection.databases]:
            yield f"other databases are read while in use, and may be inconsistent: {', '.join(names)}"


def make(stack: Stack, repository: str, exclude: Sequence[str], image: str) -> FilesPlan:
    """Select and measure the mounts, in a container of `image`. Refuses an entry of `exclude` that names nothing."""
    selection = mounts.select(stack, repository, exclude, None)
    manifest = selection.manifest
    names = [each.name for each in manifest.mounts]
    if unused := unused_entries(exclude, [*names, *selection.omitted]):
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
        return FilesPlan(selection, exclude, sizes.measure(measured, exclude, image))
    except HaopError as error:
        raise Refused(error.message, hint="to do without them: --no-backup-files") from error
