"""Reads the control file of a data directory: the last state of a stopped server."""

import struct
from dataclasses import dataclass
from pathlib import PurePosixPath

from haop.errors import HaopError
from haop.model.lsn import Lsn

PATH = PurePosixPath("global/pg_control")

# ControlFileData of pg_control.h, the same from 15 to 18: system identifier, versions, state, time, last checkpoint;
# from the copy of the checkpoint its redo position and timeline; then minRecoveryPoint and its timeline.
_HEAD = struct.Struct("<QIIi4xqQQI84xQI")
_SHUT_DOWN, _SHUT_DOWN_IN_RECOVERY, _IN_ARCHIVE_RECOVERY = 1, 2, 5  # DBState


@dataclass(frozen=True, slots=True)
class ControlFile:
    """The fields of a control file that describe how the server stopped."""

    system: str  # the system identifier
    clean: bool  # it was shut down as a primary, with a checkpoint
    standby: bool  # it was a standby; also true during a promotion, until it accepts writes
    timeline: int  # of the last checkpoint; a later promotion has written a history file
    checkpoint: Lsn  # start of the last checkpoint record; after a clean shutdown the last record of all
    needed: Lsn  # a standby is consistent and accepts clients once it has replayed this position; 0/0: at once
    needed_timeline: int


def parse(content: bytes) -> ControlFile:
    """Read the bytes of `global/pg_control`.

    Raises:
        HaopError: the file is truncated.
    """
    if len(content) < _HEAD.size:
        hint = "the data directory is damaged; clone it again: haop rebuild NODE"
        raise HaopError("the control file is truncated", hint=hint)
    system, *_, state, _, checkpoint, _, timeline, needed, needed_timeline = _HEAD.unpack_from(content)
    # A primary that is stopped during crash recovery is "shut down in recovery", too. It has no minimum recovery
    # position once it has written a checkpoint.
    standby = state == _IN_ARCHIVE_RECOVERY or (state == _SHUT_DOWN_IN_RECOVERY and bool(needed))
    return ControlFile(
        str(system), state == _SHUT_DOWN, standby, timeline, Lsn(checkpoint), Lsn(needed), needed_timeline
    )
