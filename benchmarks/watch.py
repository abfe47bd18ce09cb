"""Measures the duration of `haop status` and the CPU use of `--watch` on a healthy cluster."""

import os
import pty
import select
import subprocess
import time
from functools import partial
from pathlib import Path

import psutil

from benchmarks.figures import record
from benchmarks.haop_side import RUNTIMES, haop_side
from benchmarks.timing import HAOP, in_turn, succeeds, wall
from tests import support

SETTLE_SECONDS, SECONDS = 5.0, 30.0
CPU_PERCENT = 3.0


def main() -> None:
    """Measure both on each runtime; on Compose, also time `docker compose ps`."""
    for runtime in RUNTIMES:
        with support.folder() as folder:
            (folder / "cluster").mkdir(mode=0o755)
            with haop_side(runtime, folder / "cluster") as side:
                print(side.name)
                side.await_ready()
                root = side.cluster.project.root
                programs: dict[str, tuple[str, ...]] = {"haop status": (HAOP, "-C", str(root), "status")}
                if runtime == "compose":
                    stack = ("--env-file", str(root / ".env"), "-f", str(root / "stack" / "compose.yaml"))
                    programs["docker compose ps"] = ("docker", "compose", *stack, "ps")
                for argv in programs.values():
                    succeeds(argv)
                found = in_turn({name: partial(wall, argv) for name, argv in programs.items()})
                percent = watch_cpu_percent(root)
                record("footprint", runtime, {"status": found["haop status"], "screen": percent})
                word = "met" if percent < CPU_PERCENT else "MISSED"
                print(f"  haop status --watch: {percent:.1f} % of a core (under {CPU_PERCENT:g}: {word})", flush=True)


def watch_cpu_percent(root: Path) -> float:
    """The CPU use of `haop status --watch` and its children, in per cent of a core, on a terminal of 100 by 50.

    Raises:
        SystemExit: the command exited or drew nothing, which would understate its cost.
    """
    ours, theirs = pty.openpty()
    argv = (HAOP, "-C", str(root), "status", "--watch")
    environment = {**os.environ, "TERM": "xterm", "COLUMNS": "100", "LINES": "50"}
    with subprocess.Popen(argv, stdin=theirs, stdout=theirs, stderr=subprocess.STDOUT, env=environment) as screen:
        try:
            read_terminal(ours, SETTLE_SECONDS)
            process = psutil.Process(screen.pid)
            before = sum(process.cpu_times()[:4])
            if b"streaming" not in read_terminal(ours, SECONDS) or screen.poll() is not None:
                raise SystemExit("haop status --watch does not show the cluster")
            return 100 * (sum(process.cpu_times()[:4]) - before) / SECONDS
        finally:
            screen.kill()
            os.close(ours)
            os.close(theirs)


def read_terminal(terminal: int, seconds: float) -> bytes:
    """Read a terminal's output for that many seconds."""
    end, output = time.monotonic() + seconds, b""
    while (left := end - time.monotonic()) > 0:
        if select.select([terminal], [], [], left)[0]:
            output += os.read(terminal, 65536)
    return output


if __name__ == "__main__":
    main()
