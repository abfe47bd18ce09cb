"""A saturated machine: four busy processes a core, a disk writer, and one image build after the other.

`python -m benchmarks.load COMMAND...` runs any benchmark on it. Each process has a session of its own: Linux may share
the processor between sessions (sched(7), "The autogroup feature"), and all of one session would count as one.
"""

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from benchmarks.figures import SATURATED
from haop.system import programs

_BUSY = "while :; do :; done"
_WRITER = 'while dd if=/dev/zero of="$0/written" bs=1M count=200 conv=fsync; do :; done'
_LABEL = "io.haop.benchmark=load"
_PRUNE = f"docker image prune --force --filter label={_LABEL}"
_BUILD = (
    f"printf 'FROM python:3.13-slim\\nLABEL {_LABEL}\\nRUN head -c 20M /dev/urandom | gzip >/built\\n'"
    " | docker build --quiet --no-cache --force-rm --network none -"
)


@contextmanager
def saturated() -> Iterator[None]:
    """Saturate the machine during the block; the load also stops if this process dies.

    Raises:
        CommandFailed: no image can be built.
    """
    programs.run(("sh", "-c", _BUILD), environment=os.environ, timeout=600)
    with tempfile.TemporaryDirectory() as folder, ExitStack() as until:
        until.callback(programs.run, _PRUNE.split(), environment=os.environ)
        for script in (*[_BUSY] * 4 * (os.cpu_count() or 1), _WRITER, f"while {_BUILD}; do {_PRUNE}; done"):
            argv = ("sh", "-c", f"echo begun; exec >/dev/null 2>&1; {script}", folder)
            until.enter_context(programs.attached(argv, environment=os.environ, ready="begun"))
        yield


if __name__ == "__main__":
    with saturated():
        code = subprocess.call(sys.argv[1:], env={**os.environ, SATURATED: "1"})
        print(f"beside a load of {os.getloadavg()[0]:.0f} on {os.cpu_count()} cores")
    sys.exit(code)
