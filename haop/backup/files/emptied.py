"""Notices the mounts that have lost their files since the snapshot before. Pure."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from haop.backup.files.manifest import Manifest, Mount
from haop.model.text import counted

UNKNOWN = 0  # in place of a time; then no snapshot may expire
_LEFT_OVER = 10  # one file in so many: the application may have written some again, such as a placeholder
MANY_FILES = 50
LOSS_ENDINGS = (
    ", and was emptied",
    " had many files, and is empty",
)  # in a manifest; the second is of 0.5.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Contents:
    """What a snapshot has of a mount."""

    name: str
    targets: tuple[str, ...] = ()  # see `Mount`
    files: int
    checksums: tuple[int, ...] = ()  # of the paths of its files, unless those are many
    at: float = UNKNOWN  # just after the snapshot's end
    is_data: bool = False
    excluded: tuple[str, ...] = ()  # its paths that were not counted
    left_in: str = ""  # the former destination that has the snapshot, after a change of the store

    @property
    def amount(self) -> str:
        """The number of files, in words."""
        return counted(self.files, "file") if self.at else "many files"

    @property
    def loss(self) -> str:
        """The sentence which says that the mount has lost these files."""
        time = f" at {datetime.fromtimestamp(self.at, UTC):%Y-%m-%d %H:%M:%S} UTC" if self.at else ""
        return f"{self.name} had {self.amount}{time}, and was emptied"


def successor[Named: Contents | Mount](earlier: Contents, present: Sequence[Named]) -> Named | None:
    """Return the mount of the same name, or else the one that a service has in its place."""
    same_name = [each for each in present if each.name == earlier.name]
    same_place = [each for each in present if not {*each.targets}.isdisjoint(earlier.targets)]
    return next(iter(same_name + same_place), None)


def since(
    before: Iterable[Contents], present: Sequence[Contents], missing: Collection[str], rewritten: Collection[str] = ()
) -> list[Contents]:
    """Return the contents that are lost.

    `missing` names the selected mounts that do not exist, and `rewritten` those whose files are all new or changed.
    """

    def is_lost(earlier: Contents) -> bool:
        if not (now := successor(earlier, present)):  # a deployment may drop a mount of code or settings
            return earlier.is_data or earlier.name in missing
        if now.files and not earlier.is_data:
            return False
        is_excluded = earlier.at and not {*now.excluded} <= {*earlier.excluded}
        # As many files with other names are a rotation, as of dumps.
        are_all_new = (
            bool(earlier.checksums) and now.files < earlier.files and {*now.checksums}.isdisjoint(earlier.checksums)
        )
        # An application that starts on an empty volume writes its keys and settings again, under their former names.
        left_over = 2 if now.name in rewritten else _LEFT_OVER
        return (are_all_new or now.files <= earlier.files // left_over) and not is_excluded

    return [*filter(is_lost, before)]


def of_databases(
    before: Iterable[Contents], present: Sequence[Contents], rewritten: Collection[str], lost: Collection[Contents]
) -> list[Contents]:
    """Return the further contents that a new, empty database has replaced. `rewritten` names the mounts of dumps.

    Such a database has nearly as many files as a used one, but a server never writes all of its files again.
    """
    fewer = {now.name: now.files for now in present if now.name in rewritten}
    return [
        earlier for earlier in before if fewer.get(earlier.name, earlier.files) < earlier.files and earlier not in lost
    ]


def still_lacking(lost: Iterable[Contents], present: Sequence[Contents]) -> list[Contents]:
    """Return the lost contents whose mounts have fewer files than then."""
    return [each for each in lost if not (now := successor(each, present)) or now.files < each.files]


def of_manifest(manifest: Manifest, at: float) -> tuple[Contents, ...]:
    """Return the contents that a snapshot has recorded. `at` is just after its end."""
    return tuple(
        Contents(
            name=mount.name,
            targets=mount.targets,
            files=manifest.file_counts[mount.name],
            checksums=manifest.path_checksums.get(mount.name, ()),
            at=at,
            is_data=mount.is_data,
            excluded=tuple(each for each in manifest.left_out if each.startswith(f"{mount.name}/")),
        )
        for mount in manifest.mounts
        if mount.name in manifest.file_counts
    )
