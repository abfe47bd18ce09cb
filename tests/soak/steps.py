"""Observe the steps of a repair in the nodes' files, which takes microseconds and works while no server answers."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from haop.core.runtimes import fence_marker
from tests.soak.histories import Step


@dataclass(frozen=True, slots=True, kw_only=True)
class Disk:
    """What a node's files show at one moment."""

    has_data: bool = True
    is_standby: bool = True
    marker: str = ""
    postmaster: str = ""  # its process id and start time
    is_promoting: bool = False
    is_rewinding: bool = False
    is_cloning: bool = False

    @property
    def is_a_copy(self) -> bool:
        """Whether a server could start on these data."""
        is_in_repair = self.is_rewinding or self.is_cloning
        return self.has_data and not is_in_repair and not fence_marker.needs_rebuild(self.marker)


def read(data: Path, *, is_promoting: bool = False) -> Disk:
    """Look at a data directory, and at what the node script or Patroni keeps beside it."""
    marker, has_data = _text(Path(f"{data}.fence")).strip(), (data / "global" / "pg_control").exists()
    return Disk(
        # The control file is read again: a directory that has just vanished must not look promoted.
        is_standby=(data / "standby.signal").exists() or not (data / "global" / "pg_control").exists(),
        has_data=has_data,
        marker=marker,
        postmaster=" ".join(_text(data / "postmaster.pid").splitlines()[:3]),
        is_promoting=is_promoting,
        is_rewinding=marker == fence_marker.REWINDING or Path(f"{data}.wal").exists(),
        # Patroni clones in place. pg_basebackup writes the label first and the control file last.
        is_cloning=Path(f"{data}.clone", "backup_label").exists() or (not has_data and (data / "base").exists()),
    )


def between(before: Disk, now: Disk) -> Iterator[Step]:
    """The steps that have begun on a node between two looks."""
    if now.marker == fence_marker.FENCED != before.marker:
        yield Step.FENCED
    if now.is_promoting and not before.is_promoting:
        yield Step.PROMOTING
    if before.is_a_copy and now.is_a_copy and before.is_standby and not now.is_standby and now.postmaster:
        yield Step.PROMOTED
    if now.marker == fence_marker.REJOIN != before.marker or now.postmaster not in {"", before.postmaster}:
        yield Step.RESTARTING
    if now.is_rewinding and not before.is_rewinding:
        yield Step.REWINDING
    if now.is_cloning and not before.is_cloning:
        yield Step.CLONING


def _text(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""
