"""The released versions of haop, taken from git's history, and this checkout: each can run commands."""

import io
import json
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import venv
import zipfile
from collections.abc import Iterator, Sequence
from contextlib import chdir, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haop.cli.app import app
from haop.core.cluster import Cluster
from haop.core.project import load, load_folder, toml_text
from haop.system import package
from tests import checkout, support
from tests.conftest import REQUIRED
from tests.findings import backup_disk

CHECKOUT = checkout.ROOT
RELEASES = {
    "db2ddb4": "0.1.0",
    "53670ee": "0.1.0",
    "4fa7e4e": "0.2.0",
    "39f6837": "0.3.0",
    "d6a4ba5": "0.4.0",
    "159948cb": "0.5.0",
    "6e3001bc": "0.6.0",
}
FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH, *_, LAST = RELEASES


@dataclass(frozen=True)
class Version:
    """A source tree, and a Python that imports haop from it."""

    name: str
    root: Path
    python: str

    def run(self, project: Path, *arguments: str, code: int | None = 0, stdin: str = "") -> support.CommandResult:
        """Run a haop command and assert its exit code; None allows any."""
        done = self._haop(project, arguments, stdin)
        report = f"haop {' '.join(arguments)} ({self.name}) exited {done.code}\n{done.out}{done.err}"
        assert code in {None, done.code}, report
        assert "Traceback" not in done.err, report
        return done

    def _haop(self, project: Path, arguments: Sequence[str], stdin: str) -> support.CommandResult:
        done = self._python("-m", "haop", *arguments, cwd=project, stdin=stdin)
        return support.CommandResult(done.returncode, done.stdout, done.stderr)

    def json(self, project: Path, *arguments: str, code: int | None = 0):
        return json.loads(self.run(project, *arguments, "--json", code=code).out)

    def script(self, name: str, *arguments: str, cwd: Path):
        """Run a script of this folder with this version's haop, and return its JSON output."""
        done = self._python(str(Path(__file__).with_name(name)), *arguments, cwd=cwd)
        assert done.returncode == 0, done.stdout + done.stderr
        return json.loads(done.stdout)

    def upgrade_in_place(self) -> None:
        """Replace this version's files with those of this checkout, as pip does, under the processes that run them."""
        for name in ("haop", "templates", "compose"):
            shutil.rmtree(self.root / name)
        zipfile.ZipFile(io.BytesIO(package.archive(is_compressed=False))).extractall(self.root)  # laid out as the wheel

    def _python(self, *arguments: str, cwd: Path, stdin: str = "") -> subprocess.CompletedProcess:
        environment = {**os.environ, "PYTHONPATH": str(self.root)}  # an inherited one could name another haop
        environment.pop("PYTHONDONTWRITEBYTECODE", None)  # or each command of a release would compile it again
        return subprocess.run(
            (self.python, "-P", *arguments),
            cwd=cwd,
            env=environment,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=500,
            check=False,
        )


class _Checkout(Version):
    """Runs commands in this process: starting Python would take more CPU time than most of them do."""

    def _haop(self, project: Path, arguments: Sequence[str], stdin: str) -> support.CommandResult:
        if arguments[0] == "psql":  # it writes to the process's own descriptors
            return super()._haop(project, arguments, stdin)
        with chdir(project):
            done = CliRunner().invoke(app, arguments, input=stdin, catch_exceptions=False)
        return support.CommandResult(done.exit_code, done.stdout, done.stderr)


CURRENT = _Checkout("this checkout", CHECKOUT, sys.executable)


@contextmanager
def released(commit: str) -> Iterator[Version]:
    """Install that commit in a virtual environment that shares the libraries of this one.

    PYTHONPATH alone would not do: a release starts its guard with `sys.executable` and a clean environment.
    """
    if not (archive := checkout.git("archive", commit)):
        (pytest.fail if REQUIRED else pytest.skip)(f"needs git and a clone with its history: no commit {commit}")
    with support.folder() as folder:
        root, environment = folder / "source", folder / "venv"
        root.mkdir()
        subprocess.run(("tar", "-x", "--no-same-permissions", "-C", root), input=archive, check=True, umask=0o022)
        venv.create(environment, symlinks=True)
        (packages,) = environment.glob("lib/python*/site-packages")
        (packages / "release.pth").write_text(f"{root}\n{sysconfig.get_path('purelib')}\n")
        python = environment / "bin" / "python"
        python.with_name("haop").write_text(f'#!/bin/sh\nexec {python} -P -m haop "$@"\n')  # a follower runs it by ssh
        python.with_name("haop").chmod(0o755)
        yield Version(commit, root, str(python))


def append(path: Path, text: str) -> None:
    path.write_text(f"{path.read_text()}\n{text}\n")


def start(version: Version, project: Path) -> None:
    """`haop up`, and the first backup if the project has a repository: until then the cluster is degraded."""
    has_backups = "backup" in load_folder(project).spec.sidecars
    version.run(project, "up", "--yes", code=3 if has_backups else 0)
    if has_backups:
        version.run(project, "backup")
    if version.name == SECOND:  # on Patroni this release may mistake a new repository for an emptied one
        (project.with_name("backups") / "anew").unlink(missing_ok=True)


def baseline_findings(project: Path) -> set[str]:
    """The finding codes that a healthy test cluster has on this machine."""
    cluster = Cluster.of(load(project))
    return backup_disk(cluster) if "backup" in cluster.project.spec.sidecars else set()


def baseline_exit_code(project: Path) -> int:
    """The exit code of `haop status` for a healthy test cluster."""
    return 3 if baseline_findings(project) else 0


@contextmanager
def project_of(version: Version, runtime: str, postgres: int | None = None) -> Iterator[Path]:
    """A project that this version has created, with backups if it supports them; stopped afterwards."""
    with support.folder() as folder:
        # Container names are global to the machine.
        name = "shop-" + re.sub("[^a-z0-9]", "", folder.name.removeprefix("haop-test-"))
        usual = {"compose": 15, "hosts": support.PATRONI_POSTGRES}.get(runtime) or support.installed_majors()[0]
        port = support.free_ports(2, 11000, 250) if runtime == "hosts" else support.free_ports(2)
        version.run(
            folder,
            "init",
            name,
            "--database=shop",
            f"--runtime={runtime}",
            f"--postgres={postgres or usual}",
            f"--first-port={port}",
            *(["--engine=patroni"] if runtime == "hosts" else []),
        )
        project = folder / name
        config = (project / "haop.toml").read_text()
        config = re.sub(r'(?m)^(write|read)_recovery = "[^"]*"', r'\1_recovery = "60s"', config)
        config = re.sub(r"(?ms)^(\[redis\].*?enabled = )true", r"\1false", config)
        if runtime == "local":
            quick = "".join(f'{key} = "{value}"\n' for key, value in support.QUICK.items())
            config = re.sub(r"(?m)^\[postgres\.parameters\].*\n", lambda line: line[0] + quick, config)
        if runtime == "hosts":
            config = support.with_free_port_of_etcd(config)
            config = config.replace("lost_writes = 0", "lost_writes = 100")  # async, and Patroni salvages no WAL
        config = toml_text.without_table(config, "backup")  # From 0.7.0 on, it has the default folder and schedule.
        if version.name != FIRST:
            (folder / "backups").mkdir()
            config += f'\n[backup]\nrepository = "{folder / "backups"}"\ntimes = []\ntest_every = "0s"\n'
        (project / "haop.toml").write_text(config)
        try:
            yield project
        except BaseException:
            support.print_logs(Cluster.of(load(project)))
            raise
        finally:
            support.destroy(Cluster.of(load(project)))
