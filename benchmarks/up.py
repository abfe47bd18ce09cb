"""`haop up` from an empty folder to verified replication, against the bare commands typed in a row."""

import shutil
import subprocess
import time
from pathlib import Path

from benchmarks.figures import record
from benchmarks.timing import HAOP, in_turn, ratio, wall
from haop.postgres.binaries import Installation, installations
from haop.runtimes.local import preflight
from haop.system.privileges import RunAs
from tests import support


def main() -> None:
    """Time both sides in turn, with the system's PostgreSQL and its default durability (fsync on)."""
    print("up, from nothing to streaming")
    system = next(found for found in installations() if not found.wheel)
    with support.folder() as folder:
        found = in_turn(
            {
                "haop up": lambda: haop_up(folder / "haop", system),
                "initdb, start, pg_basebackup, start, wait": lambda: bare(folder / "bare", system),
            }
        )
    ours, theirs = found.values()
    ratio("haop up / bare commands", ours, theirs, 1.5)
    record("footprint", "local", {"up": ours, "by-hand": theirs})


def haop_up(root: Path, system: Installation) -> float:
    """The duration of `haop up` in a new project."""
    first = str(support.free_ports(2))
    subprocess.run(
        (HAOP, "init", str(root), "--runtime", "local", "--postgres", str(system.major), "--first-port", first),
        check=True,
        stdout=subprocess.DEVNULL,
    )
    seconds = wall((HAOP, "-C", str(root), "up"))
    subprocess.run((HAOP, "-C", str(root), "status"), check=True, stdout=subprocess.DEVNULL)
    subprocess.run((HAOP, "-C", str(root), "down", "--volumes", "--yes"), check=True, capture_output=True)
    shutil.rmtree(root)
    return seconds


def bare(root: Path, system: Installation) -> float:
    """The duration of the equivalent manual commands, with haop's checksums and locale."""
    user = preflight.choose_user(None, root)
    root.mkdir()
    if user.switches:
        shutil.chown(root, user.uid, user.gid)
    one, port = root / "one", support.free_ports(2)
    begun = time.perf_counter()
    run_program(
        system,
        user,
        "initdb",
        "-D",
        one,
        "-U",
        "postgres",
        "--auth=trust",
        "--data-checksums",
        "-E",
        "UTF8",
        "--locale=C.UTF-8",
    )
    settings = "-c unix_socket_directories= -c listen_addresses=127.0.0.1"
    run_program(
        system, user, "pg_ctl", "-D", one, "-l", root / "log1", "-w", "-o", f"{settings} -c port={port}", "start"
    )
    run_program(
        system,
        user,
        "pg_basebackup",
        "-D",
        root / "two",
        "-c",
        "fast",
        "-R",
        "-C",
        "-S",
        "two",
        "-d",
        f"host=127.0.0.1 port={port} user=postgres",
    )
    run_program(
        system,
        user,
        "pg_ctl",
        "-D",
        root / "two",
        "-l",
        root / "log2",
        "-w",
        "-o",
        f"{settings} -c port={port + 1}",
        "start",
    )
    state = "SELECT state FROM pg_stat_replication"
    while "streaming" not in run_program(
        system, user, "psql", "-XAtd", f"host=127.0.0.1 port={port} user=postgres", "-c", state
    ):
        time.sleep(0.01)
    seconds = time.perf_counter() - begun
    for data in (root / "two", one):
        run_program(system, user, "pg_ctl", "-D", data, "-m", "immediate", "stop")
    shutil.rmtree(root)
    return seconds


def run_program(system: Installation, user: RunAs, program: str, *arguments: Path | str) -> str:
    """Run a PostgreSQL program and return its output."""
    identity = {"user": user.uid, "group": user.gid, "extra_groups": []} if user.switches else {}
    done = subprocess.run(
        (str(system.bindir / program), *map(str, arguments)),
        check=True,
        text=True,
        cwd="/",
        stdout=subprocess.DEVNULL if program == "pg_ctl" else subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        **identity,  # type: ignore[call-overload]
    )
    return str(done.stdout or "")


if __name__ == "__main__":
    main()
