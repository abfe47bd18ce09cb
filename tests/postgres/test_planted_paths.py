"""Links, pipes, devices and files of others at every path that haop opens: nothing outside of the project is touched.

Which paths these are Python itself tells, while a cluster lives through what haop does with one: none is forgotten.
"""

import os
import shutil
import stat
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath

import pytest

from haop.cluster import Cluster
from haop.errors import HaopError, Refused
from haop.model.service import LogLine
from haop.project import load
from tests import support
from tests.conftest import Haop
from tests.findings import assert_succeeded

# A command in a process that tells which paths it opens, makes, renames, removes, or changes the owner of.
WATCHED = """
import os, sys
root, told = sys.argv[1], os.open(sys.argv[2], os.O_WRONLY | os.O_APPEND)

def hear(event, arguments):
    if event == "open" or (event.startswith(("os.", "shutil.")) and "env" not in event):
        for path in arguments[:1] if event == "open" else arguments:
            if isinstance(path, str) and (path.startswith(root + "/") or "/" not in path):
                os.write(told, os.fsencode(path.removeprefix(root + "/") + "\\n"))  # threads break a file's buffer

sys.addaudithook(hear)
sys.argv = ["haop", "-C", root, *sys.argv[3:]]
from haop.cli.app import main
main()
"""
LIFE = (
    "up", "status", "check --contents", "doctor", "logs", "events", "dsn", "psql -c SELECT", "render", "guard status",
    "switchover --yes", "restart db2 --yes", "rebuild db1 --yes", "drill failover --yes", "drill history",
    "salvage list", "doctor --fix --yes", "down",
)  # fmt: skip
FREE = {"haop.toml"}  # it is only read
# Where data may lie on another disk, who has made the link may write there.
MAY_LEAD = set() if os.geteuid() == 0 else {".haop/local/db2", ".haop/local/db2/data"}
SECRET = "known to root alone"


@pytest.fixture(scope="module")
def lived() -> Iterator[tuple[Cluster, list[str]]]:
    """A cluster that is down again, and the paths below its folder that haop has used."""
    with support.folder() as folder:
        cluster = support.make_project(folder / "shop", guard=True)
        root, told = cluster.project.root, folder / "told"
        told.touch(mode=0o666)
        try:
            for command in LIFE:
                argv = (sys.executable, "-P", "-c", WATCHED, str(root), str(told), *command.split(maxsplit=2))
                done = subprocess.run(argv, capture_output=True, text=True, check=False)
                print(command, done.stderr)  # whole, where it fails
                assert_succeeded(command, done)
            yield cluster, _whole(root, told.read_text().splitlines())
        finally:
            support.end(cluster)


def _whole(root: Path, told: list[str]) -> list[str]:
    """Names that were opened within an open folder stand for each file of that name."""
    names = {path for path in told if "/" not in path}
    here = [str(path.relative_to(root)) for path in root.rglob("*") if path.name in names]
    return sorted({path.rstrip("/") for path in (*told, *here) if "/" in path or (root / path).exists()})


@pytest.fixture
def outside(folder: Path) -> Iterator[Path]:
    """A folder of root's with a secret; as it was afterwards."""
    canary = folder / "canary"
    canary.mkdir(mode=0o755)
    (canary / "file").write_text(SECRET)
    (canary / "file").chmod(0o600)
    before = _state(canary)
    yield canary
    assert _state(canary) == before


def _state(where: Path) -> dict[str, tuple[object, ...]]:
    found = {str(path): path.lstat() for path in (where, *where.rglob("*"))}
    told = {path: (s.st_mode, s.st_uid, s.st_gid, s.st_size, s.st_mtime_ns, s.st_ctime_ns) for path, s in found.items()}
    return {**told, "secret": ((where / "file").read_text(),)}


@contextmanager
def planted(path: Path, plant: Callable[[Path], None]) -> Iterator[None]:
    """Something else in the place of a file or folder, for as long as the context lasts."""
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
    """What somebody may have put there; the last two as root alone."""
    found: dict[str, Callable[[Path], None]] = {
        "a link to a file": lambda path: path.symlink_to(outside / "file"),
        "a link to a folder": lambda path: path.symlink_to(outside),
        "a pipe": lambda path: os.mkfifo(path, 0o666),
    }
    if os.geteuid() == 0:
        found["a device"] = lambda path: os.mknod(path, stat.S_IFCHR | 0o666, os.makedev(1, 5))
    return found


def test_what_is_no_file_of_the_projects_is_refused_wherever_haop_writes(
    lived: tuple[Cluster, list[str]], outside: Path
) -> None:
    cluster, paths = lived
    root = cluster.project.root
    own = [path for path in paths if not path.startswith((".haop/local/", ".haop/postgres-")) and path not in FREE]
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


def test_folders_that_nobody_knows_keep_nothing_from_ending(folder: Path, outside: Path, haop: Haop) -> None:
    """The log of a node that haop.toml does not name any more, and a link among the nodes' folders."""
    root = support.make_project(folder / "shop").project.root
    try:
        assert haop("-C", str(root), "up").code == 0
        (root / ".haop" / "local" / "db7").mkdir()
        (root / ".haop" / "local" / "db7" / "log").touch()
        (root / ".haop" / "local" / "db8").symlink_to(outside)
        for command in (("up", "--prune", "--yes"), ("down", "--volumes", "--yes")):
            done = haop("-C", str(root), *command)
            assert "Traceback" not in done.err
            assert done.code == 0, done.err
    finally:
        haop("-C", str(root), "down", "--volumes", "--yes")


def test_what_the_servers_user_has_planted_leads_root_nowhere(lived: tuple[Cluster, list[str]], outside: Path) -> None:
    """Each thing that the runtime does with a node's folder, with something else in the place of each thing in it."""
    cluster, paths = lived
    run_as = support.local(cluster).run_as
    theirs = sorted({path.replace("/db1", "/db2") for path in paths if path.startswith(".haop/local/db")} - MAY_LEAD)
    assert len(theirs) > 10, "it does find them"
    for path in theirs:
        for what, plant in plants(outside).items():
            place = cluster.project.root / path
            with planted(place, plant):
                os.chown(place, run_as.uid, run_as.gid, follow_symlinks=False)
                told = _in_time(lambda: _everything(cluster, "db2"), f"{what} at {path}")
            if run_as.switches:  # else what is outside is as much theirs
                assert SECRET not in told, f"{what} at {path}"
            shutil.rmtree(cluster.project.state / "salvage", ignore_errors=True)


def _everything(cluster: Cluster, node: str) -> str:
    """What it said and returned."""
    runtime, data, told = support.local(cluster), support.streaming(cluster).data, []
    into = cluster.project.state / "salvage"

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
        lambda: data.give_back(node),
        lambda: data.reinstate(node),
        lambda: data.collect(node, into),
        lambda: runtime.provide(cluster.services()),
    )
    for step in steps:
        try:
            told.append(step())
        except (HaopError, OSError) as problem:
            told.append(problem)
    kept = [path.read_bytes() for path in into.rglob("*") if path.is_file()] if into.is_dir() else []
    return repr((told, kept))


def _in_time(act: Callable[[], str], what: str) -> str:
    """A pipe that nobody writes to would hold it for ever."""
    told: list[str] = []
    thread = threading.Thread(target=lambda: told.append(act()), daemon=True)
    thread.start()
    thread.join(60)
    assert told, f"{what} holds haop up"
    return told[0]
