#!/opt/patroni/bin/python
"""Runs pg_rewind for Patroni, and keeps the WAL that the node needs afterwards.

A rewound node replays from the redo position of the last checkpoint before the fork. A busy primary has removed that
WAL long ago, and pg_rewind deletes what the primary lacks. So the segments get a second name during the rewind.
Those that the primary still has are copied: pg_rewind truncates them in place, and the primary may remove one before it
is fetched.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

SETTINGS = json.loads(Path("/etc/haop/patroni.yml").read_text(encoding="utf-8"))["postgresql"]
PROGRAM, PSQL = (str(Path(SETTINGS["bin_dir"]) / name) for name in ("pg_rewind", "psql"))
DATA = Path(SETTINGS["data_dir"])
HELD = DATA.with_name(f"{DATA.name}.wal")
SEGMENTS = "[0-9A-F]" * 24


def main(arguments: list[str]) -> int:
    """The exit code of pg_rewind, whose output is passed on."""
    if "-D" not in arguments:  # Patroni tests the program with --help
        return subprocess.run([PROGRAM, *arguments], check=False).returncode
    shutil.rmtree(HELD, ignore_errors=True)
    HELD.mkdir()
    try:
        hold(arguments[arguments.index("--source-server") + 1])
        done = subprocess.run([PROGRAM, *arguments], check=False, stderr=subprocess.PIPE, text=True, errors="replace")
        sys.stderr.write(done.stderr)
        fork = re.search(r"diverged at WAL location ([0-9A-F]+)/([0-9A-F]+)", done.stderr)  # Patroni sets LC_ALL=C
        if done.returncode == 0 and fork and (DATA / "backup_label").exists():
            restore(int(fork[1], 16), int(fork[2], 16))
        return done.returncode
    finally:
        shutil.rmtree(HELD, ignore_errors=True)


def hold(primary: str) -> None:
    """Keep every segment beside the data directory. If `primary`, a connection string, fails, so will pg_rewind."""
    query = "SELECT pg_catalog.pg_ls_dir('pg_wal', true, false)"
    listed = subprocess.run([PSQL, "-XAtw", "-c", query, primary], check=False, stdout=subprocess.PIPE, text=True)
    on_primary = set(listed.stdout.split())
    for segment in (DATA / "pg_wal").glob(SEGMENTS):
        (shutil.copy if segment.name in on_primary else os.link)(segment, HELD / segment.name)


def restore(high: int, low: int) -> None:
    """Put back the missing segments from the start of recovery up to the fork, given as the two halves of its LSN."""
    label = (DATA / "backup_label").read_text(encoding="utf-8")
    first = re.findall(r"^START WAL LOCATION: .*\(file [0-9A-F]{8}([0-9A-F]{16})\)", label, flags=re.MULTILINE)[0]
    for segment in HELD.iterdir():
        place, size = DATA / "pg_wal" / segment.name, segment.stat().st_size
        if size and first <= segment.name[8:] < f"{high:08X}{low // size:08X}" and not place.exists():
            with segment.open("rb") as file:
                os.fsync(file.fileno())
            segment.rename(place)
    folder = os.open(DATA / "pg_wal", os.O_RDONLY)
    os.fsync(folder)
    os.close(folder)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
