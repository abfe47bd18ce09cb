"""Reads the control file of a data directory: the last state of a stopped server."""

import struct
from dataclasses import dataclass
from pathlib import PurePosixPath

from haop.errors import HaopError
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.versions import VERSIONS, UnknownFormat

PATH = PurePosixPath("global/pg_control")

# ControlFileData of pg_control.h: system identifier, version of the file, state, last checkpoint, and from the copy of
# the checkpoint its timeline. The place of minRecoveryPoint and its timeline depends on the version.
_HEAD = struct.Struct("<QI4xi12xQ8xI")
_MIN_RECOVERY = struct.Struct("<QI")
_OFFSETS = {each.control_version: each.min_recovery_offset for each in VERSIONS.values()}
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
        UnknownFormat: it is of a version that haop does not know.
    """
    if len(content) < max(_OFFSETS.values()) + _MIN_RECOVERY.size:
        hint = Hint("the data directory is damaged; clone it again: haop rebuild NODE", "rebuild")
        raise HaopError("the control file is truncated", hint=hint)
    system, version, state, checkpoint, timeline = _HEAD.unpack_from(content)
    if version not in _OFFSETS:
        raise UnknownFormat("the control file", f"version {version}")
    needed, needed_timeline = _MIN_RECOVERY.unpack_from(content, _OFFSETS[version])
    # A primary that is stopped during crash recovery is "shut down in recovery", too. It has no minimum recovery
    # position once it has written a checkpoint.
    standby = state == _IN_ARCHIVE_RECOVERY or (state == _SHUT_DOWN_IN_RECOVERY and bool(needed))
    return ControlFile(
        str(system), state == _SHUT_DOWN, standby, timeline, Lsn(checkpoint), Lsn(needed), needed_timeline
    )
