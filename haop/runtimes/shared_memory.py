"""The System V shared memory segment of a server that was killed."""

from contextlib import suppress
from pathlib import Path

from haop.errors import CommandFailed
from haop.system.privileges import RunAs
from haop.system.programs import run

_SEGMENTS = Path("/proc/sysvipc/shm")  # Linux only


def release(data: Path, owner: RunAs) -> None:
    """Remove the segment that killed servers of a data directory have left; nothing if a process still uses it.

    PostgreSQL does this only when it starts again in the same directory. For a directory that is deleted or replaced
    the segment would stay until the machine restarts, and a machine has 4096 of them (SHMMNI).
    """
    with suppress(OSError, CommandFailed):
        with owner.files():
            key = data.stat().st_ino % 2**32  # as PostgreSQL chooses it
        for line in _SEGMENTS.read_text().splitlines()[1:]:
            segment = [int(field) for field in line.split()]
            if segment[0] % 2**32 == key and segment[6] == 0 and segment[7] == owner.uid:
                run(("ipcrm", "--shmem-id", str(segment[1])), run_as=owner, cwd=Path("/"))
