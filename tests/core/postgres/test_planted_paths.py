"""Symlinks, FIFOs and devices planted at every path that haop opens: haop touches nothing outside the project.

A Python audit hook collects the paths while the commands run on a cluster, so no path is missed.
"""

import os
import re
import shutil
import stat
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath

import pytest

from haop.core.cluster import Cluster
from haop.core.project import load
from haop.errors import HaopError, Refused
from haop.model.service import LogLine
from tests import support
from tests.findings import assert_succeeded

# Runs a command and records the paths that it opens, creates, renames, removes or chowns.
AUDITED_COMMAND = """
import os, sys
root, record = sys.argv[1], os.open(sys.argv[2], os.O_WRONLY | os.O_APPEND)

def audit(event, arguments):
    if event == "open" or (event.startswith(("os.", "shutil.")) and "env" not in event):
        for path in arguments[:1] if event == "open" else arguments:
            if isinstance(path, str) and (path.startswith(root + "/") or "/" not in path):
                os.write(record, os.fsencode(path.removeprefix(root + "/") + "\\n"))  # unbuffered: thread-safe

sys.addaudithook(audit)
sys.argv = ["haop", "-C", root, *sys.argv[3:]]
from haop.cli.app import main
main()
"""
LIFE_CYCLE = (
    "up", "status", "check --contents", "doctor", "logs", "events", "dsn", "psql -c SELECT", "render", "guard status",
    "switchover --yes", "restart db2 --yes", "rebuild db1 --yes", "drill failover --yes", "drill history",
    "salvage list", "doctor --fix --yes", "down",
)  # fmt: skip
READ_ONLY_PATHS = {"haop.toml"}  # it is only read
OWN_LINK = re.compile(r"\.haop/applied/\w+/\.(current|new)")  # it is replaced, never written through
# These may be symlinks to another disk, where the user who made the link may write anyway.
MAY_BE_SYMLINK = set() if os.geteuid() == 0 else {".haop/local/db2", ".haop/local/db2/data"}
SECRET = "known to root alone"


@pytest.fixture(scope="module")
def used_paths() -> Iterator[tuple[Cluster, list[str]]]:
    """A stopped cluster, and the paths in its project directory that haop has used."""
    with support.folder() as folder:
        cluster = support.make_project(folder / "shop", guard=True)
        root, record = cluster.project.root, folder / "told"
        record.touch(mode=0o666)
        try:
            for command in LIFE_CYCLE:
                argv = (sys.executable, "-P", "-c", AUDITED_COMMAND, str(root), str(record), *command.split(maxsplit=2))
                done = subprocess.run(argv, capture_output=True, text=True, check=False)
                print(command, done.stderr)  # shown in full if the test fails
                assert_succeeded(command, done)
            yield cluster, _resolve_paths(root, record.read_text().splitlines())
        finally:
            support.destroy(cluster)


def _resolve_paths(root: Path, recorded: list[str]) -> list[str]:
    """A bare name was opened relative to a directory descriptor, and stands for every file of that name."""
    names = {path for path in recorded if "/" not in path}
    here = [str(path.relative_to(root)) for path in root.rglob("*") if path.name in names]
    return sorted({path.rstrip("/") for path in (*recorded, *here) if "/" in path or (root / path).exists()})


@pytest.fixture
def outside(folder: Path) -> Iterator[Path]:
    """A directory of root's with a secret file, which must be unchanged after the test."""
    canary = folder / "canary"
    canary.mkdir(mode=0o755)
    (canary / "file").write_text(SECRET)
    (canary / "file").chmod(0o600)
    before = _state(canary)
    yield canary
    assert _state(canary) == before


def _state(where: Path) -> dict[str, tuple[object, ...]]:
    found = {str(path): path.lstat() for path in (where, *where.rglob("*"))}
    stats = {
        path: (s.st_mode, s.st_uid, s.st_gid, s.st_size, s.st_mtime_ns, s.st_ctime_ns) for path, s in found.items()
    }
    return {**stats, "secret": ((where / "file").read_text(),)}


@contextmanager
def planted(path: Path, plant: Callable[[Path], None]) -> Iterator[None]:
    """Replace a file or directory with a planted one for the duration of the context."""
    aside = path.with_name(f"{path.name}.aside")
    path.parent.mkdir(parents=True, exist_ok=True)
    there = os.path.lexists(path)
    if there:
        path.rename(aside)
    try:
        plant(path)
        yield
    finally:
        with suppress(FileNotFoundError):
            path.unlink() if path.is_symlink() or not path.is_dir() else shutil.rmtree(path)
        if there:
            aside.rename(path)


def plants(outside: Path) -> dict[str, Callable[[Path], None]]:
    """Functions that plant a special file; only root can create a device."""
    found: dict[str, Callable[[Path], None]] = {
        "a link to a file": lambda path: path.symlink_to(outside / "file"),
        "a link to a folder": lambda path: path.symlink_to(outside),
        "a pipe": lambda path: os.mkfifo(path, 0o666),
    }
    if os.geteuid() == 0:
        found["a device"] = lambda path: os.mknod(path, stat.S_IFCHR | 0o666, os.makedev(1, 5))
    return found


def test_symlinks_and_special_files_in_project_are_refused(
    used_paths: tuple[Cluster, list[str]], outside: Path
) -> None:
    cluster, paths = used_paths
    root = cluster.project.root
    own = [
        path
        for path in paths
        if not path.startswith((".haop/local/", ".haop/postgres-"))
        and path not in READ_ONLY_PATHS
        and not OWN_LINK.fullmatch(path)
    ]
    assert len(own) > 20, "it does find them"
    for path in own:
        for what, plant in plants(outside).items():
            with planted(root / path, plant):
                assert "is a symbolic link or a special file" in _refusal(root), f"{what} at {path}"


def _refusal(root: Path) -> str:
    try:
        load(root)
    except Refused as refused:
        return refused.message
    return "it is not refused"


def test_root_does_not_follow_links_planted_by_server_user(
    used_paths: tuple[Cluster, list[str]], outside: Path
) -> None:
    """Run every runtime operation on a node's directory, with each path in it replaced in turn."""
    cluster, paths = used_paths
    run_as = support.local(cluster).run_as
    theirs = sorted(
        {path.replace("/db1", "/db2") for path in paths if path.startswith(".haop/local/db")} - MAY_BE_SYMLINK
    )
    assert len(theirs) > 10, "it does find them"
    for path in theirs:
        for what, plant in plants(outside).items():
            place = cluster.project.root / path
            with planted(place, plant):
                os.chown(place, run_as.uid, run_as.gid, follow_symlinks=False)
                output = _with_timeout(lambda: _run_all_operations(cluster, "db2"), f"{what} at {path}")
            if run_as.switches:  # otherwise the same user owns the outside directory too
                assert SECRET not in output, f"{what} at {path}"
            shutil.rmtree(cluster.project.dot_haop / "salvage", ignore_errors=True)


def _run_all_operations(cluster: Cluster, node: str) -> str:
    """Return the results, errors and collected files of all operations as one string."""
    runtime, data, results = support.local(cluster), support.streaming(cluster).data, []
    into = cluster.project.dot_haop / "salvage"

    def lines(found: Iterator[LogLine]) -> list[LogLine]:
        return list(found)

    steps: tuple[Callable[[], object], ...] = (
        lambda: runtime.state(node),
        lambda: runtime.check(cluster.settings()),
        lambda: data.read(node, PurePosixPath("global/pg_control")),
        lambda: data.read(node, PurePosixPath("postgresql.auto.conf")),
        lambda: lines(runtime.logs([node], follow=False, since=None)),
        lambda: lines(runtime.logs([node], newest_first=True)),
        lambda: data.fence(node),
        lambda: data.enforce(node),
        lambda: data.readmit(node, rebuild=True),
        lambda: data.cancel_rebuild(node),
        lambda: data.reinstate(node),
        lambda: data.collect(node, into),
        lambda: runtime.provide(cluster.services()),
    )
    for step in steps:
        try:
            results.append(step())
        except (HaopError, OSError) as problem:
            results.append(problem)
    kept = [path.read_bytes() for path in into.rglob("*") if path.is_file()] if into.is_dir() else []
    return repr((results, kept))


def _with_timeout(act: Callable[[], str], what: str) -> str:
    """Opening a FIFO without a writer would block forever."""
    results: list[str] = []
    thread = threading.Thread(target=lambda: results.append(act()), daemon=True)
    thread.start()
    thread.join(60)
    assert results, f"{what} holds haop up"
    return results[0]
