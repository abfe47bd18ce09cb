"""Where a stack with haop differs on purpose. Only these allow a command of haop, or another result."""

from enum import Enum


class Row(Enum):
    """A routine, and the commands of haop that it needs."""

    def __init__(self, routine: str, *commands: str) -> None:
        self.routine, self.commands = routine, commands


class Difference(Row):
    """The rows of "Your routines" in docs/adopt.md: the first cell, and the commands of haop in the second."""

    CLUSTER_STOPPED = ("run `haop down`, or stop haop's own containers", "up")
    VOLUMES_REMOVED = ("run `docker compose down --volumes`", "adopt --afresh")
    LINES_LOST = ("lose haop's override, as by `git clean` or `git checkout`", "adopt db")
    SERVICE_EDITED = ("[edit the service](#edit-the-service), or use `ALTER SYSTEM`", "up --carry-edits")
    ALL_RELOADED = ("load a dump of `pg_dumpall --clean`",)
    RENAMED = ("rename the folder", "up")
    SECOND_PROJECT = ("start the files as a second project, from a copy or with `-p`",)
    VOLUME_COPIED = ("[copy the volume](#copies-of-the-volume) with `stop_with_stack = false`", "down", "up")
    COPY_PUT_BACK = ("put a copy of the volume back", "adopt --use-files")
    DATA_DIRECTORY = ("use the data directory in `db`, as `pg_ctl` does",)


class ProtectedDifference(Row):
    """The rows of "Your routines" in docs/protect.md. Any other difference from a plain container is a defect."""

    OTHER_DATA = ("You start the container on other data.", "restore cluster --latest", "protect --accept-data")
    ALL_DUMPED = ("You run `pg_dumpall`.",)
