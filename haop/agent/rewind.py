"""Wraps pg_rewind for Patroni, and keeps the WAL that it discards (`wal_saver`) and that the node needs afterwards.

A rewound node replays from the redo position of the last checkpoint before the timelines diverged. A busy primary has
removed that WAL long ago, and pg_rewind deletes the files that the primary lacks. So the segments are hard-linked into
another directory during the rewind. Segments that the primary still has are copied instead: pg_rewind truncates them in
place, and the primary may remove one before it is fetched.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from haop.agent import maintenance, wal_saver
from haop.agent.diverged_wal import SEGMENTS

PATRONI_CONFIG = Path("/etc/haop/patroni.yml")


def rewind(arguments: list[str], bin_dir: Path, data: Path) -> int:
    """Run pg_rewind, pass its output on, and return its exit code."""
    command, saved = [str(bin_dir / "pg_rewind"), *arguments], data.with_name(f"{data.name}.wal")
    if "-D" not in arguments:  # Patroni tests the program with --help
        return subprocess.run(command, check=False).returncode
    shutil.rmtree(saved, ignore_errors=True)
    saved.mkdir()
    try:
        on_primary = list_wal(bin_dir, source_of(arguments))
        fallback = f"{source_of(arguments)} dbname={maintenance.FALLBACK}"
        if not on_primary and (on_primary := list_wal(bin_dir, fallback)):
            command += ["--source-server", fallback]  # the last one counts
        for segment in (data / "pg_wal").glob(SEGMENTS):
            (shutil.copy if segment.name in on_primary else os.link)(segment, saved / segment.name)
        done = subprocess.run(command, check=False, stderr=subprocess.PIPE, text=True, errors="replace")
        sys.stderr.write(done.stderr)
        fork = re.search(r"diverged at WAL location ([0-9A-F]+)/([0-9A-F]+)", done.stderr)  # Patroni sets LC_ALL=C
        if done.returncode == 0 and fork and (data / "backup_label").exists():
            restore_wal(saved, data, int(fork[1], 16), int(fork[2], 16))
        return done.returncode
    finally:
        shutil.rmtree(saved, ignore_errors=True)


def source_of(arguments: list[str]) -> str:
    """Return the value of --source-server among pg_rewind's arguments."""
    return arguments[arguments.index("--source-server") + 1]


def list_wal(bin_dir: Path, conninfo: str) -> set[str]:
    """The files in a server's pg_wal; empty if the connection fails, in which case pg_rewind will fail, too."""
    command = [str(bin_dir / "psql"), "-XAtw", "-c", "SELECT pg_catalog.pg_ls_dir('pg_wal', true, false)", conninfo]
    return set(subprocess.run(command, check=False, stdout=subprocess.PIPE, text=True).stdout.split())


def restore_wal(saved: Path, data: Path, high: int, low: int) -> None:
    """Put back the missing segments from the start of recovery up to the point of divergence, the LSN `high`/`low`."""
    label = (data / "backup_label").read_text(encoding="utf-8")
    first = re.findall(r"^START WAL LOCATION: .*\(file [0-9A-F]{8}([0-9A-F]{16})\)", label, flags=re.MULTILINE)[0]
    for segment in saved.iterdir():
        target, size = data / "pg_wal" / segment.name, segment.stat().st_size
        if size and first <= segment.name[8:] < f"{high:08X}{low // size:08X}" and not target.exists():
            wal_saver.sync(segment)
            segment.rename(target)
    wal_saver.sync(data / "pg_wal")


def main() -> int:
    config, arguments = json.loads(PATRONI_CONFIG.read_text(encoding="utf-8")), sys.argv[1:]
    settings = config["postgresql"]
    try:
        # Copies, not links: after a failed rewind the server would write to these files again.
        if "-D" in arguments and (wal := wal_saver.find(config, source_of(arguments))):
            wal_saver.save(config, wal, shutil.copy)
    except (OSError, subprocess.CalledProcessError) as error:
        hint = f"haop rebuild {config['name']} keeps it without a copy"
        wal_saver.log(f"cannot keep the WAL that only this node has, so it is not rewound: {error}; {hint}")
        return 1
    return rewind(arguments, Path(settings["bin_dir"]), Path(settings["data_dir"]))
