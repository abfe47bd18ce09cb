"""The sides of `benchmarks.backup`: haop, Barman and pgBackRest, each with zstd at level 3 and one worker."""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Protocol

import psutil

from benchmarks.timing import HAOP, succeeds
from haop.backup.recovery import discard_staged_data
from haop.backup.service import BackupService
from haop.clients.postgres.binaries import installation
from haop.core.cluster import Cluster
from haop.core.runtimes.base import RESTORED
from haop.system.progress import NO_PROGRESS
from haop.system.waiting import wait_until
from tests import support

MAJOR = 18
# `haop restore` up to the point where it replaces a node's data. It runs in a subprocess, as the peers do.
_RESTORE = """
import sys
from pathlib import Path
from haop.backup.choice import Target
from haop.backup.recovery import Recovery
from haop.core.cluster import Cluster
from haop.system.progress import NO_PROGRESS
from haop.core.project import load
recovery = Recovery.plan_for_running(Cluster.of(load(Path(sys.argv[1]))), Target(), NO_PROGRESS)
recovery.stage(sys.argv[2], NO_PROGRESS, "primary", "")
"""
_BARMAN = """
[barman]
barman_user = {user}
barman_home = {home}
log_file = {home}/log
[shop]
conninfo = dbname=postgres host={host} port={port} user=postgres
streaming_conninfo = host={host} port={port} user=postgres
backup_method = postgres
backup_compression = zstd
backup_compression_level = 3
backup_compression_workers = 1
compression = zstd
compression_level = 3
streaming_archiver = on
slot_name = barman
create_slot = auto
immediate_checkpoint = true
path_prefix = {bindir}
staging_path = {home}
staging_location = local
"""
_PGBACKREST = """
[global]
repo1-path={home}
lock-path={home}/lock
spool-path={home}/spool
log-level-file=off
compress-type=zst
compress-level=3
process-max=1
start-fast=y
[shop]
pg1-path={data}
pg1-port={port}
pg1-user=postgres
"""


class Side(Protocol):
    """A tool that backs up the primary."""

    def settle(self) -> None:
        """Run the tool's maintenance between backups; not timed."""

    def back_up(self) -> None:
        """Take a backup, and wait until its WAL is in the archive."""

    def newest(self) -> Path:
        """The folder of the full backup that was just taken."""

    def restore(self) -> Path:
        """Restore a data directory that recovers to the latest state."""

    def discard(self) -> None:
        """Delete the restored data directory."""


class Haop:
    """haop's backups; the backup service must be running."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._node = cluster, support.primary_of(cluster)
        self._backups = Path(BackupService.of(cluster).archive.repository) / "backups"
        self._copy = Path(f"{_data(cluster)}.{RESTORED}")

    def settle(self) -> None:
        """Nothing to do: the backup service runs continuously."""

    def back_up(self) -> None:
        succeeds((HAOP, "-C", str(self._cluster.project.root), "backup"))

    def newest(self) -> Path:
        return max(self._backups.glob("[0-9]*Z"))

    def restore(self) -> Path:
        """The copy is already recovered and flushed."""
        succeeds((sys.executable, "-c", _RESTORE, str(self._cluster.project.root), self._node))
        return self._copy

    def discard(self) -> None:
        discard_staged_data(self._cluster, NO_PROGRESS)


class _Peer:
    """A backup tool that runs as the servers' user, in its own folder."""

    def __init__(self, cluster: Cluster, home: Path, conf: str, *argv: str) -> None:
        """`argv` begins each command; the path of the configuration follows it."""
        self._cluster, self._home, self._copy = cluster, home, home / "restored"
        run_as, endpoint = support.local(cluster).run_as, cluster.runtime.endpoint(support.primary_of(cluster))
        home.mkdir()
        os.chown(home, run_as.uid, run_as.gid)
        (home / "conf").write_text(
            conf.format(
                user=run_as.name,
                home=home,
                host=endpoint.host,
                port=endpoint.port,
                data=_data(cluster),
                bindir=installation(MAJOR).bindir,
            )
        )
        self._argv = (*argv, str(home / "conf"))
        self._environment = {"HOME": str(home), "PGHOST": endpoint.host, "PGPASSWORD": cluster.accounts.admin.password}

    def _start(self, *words: str, output: int = subprocess.PIPE) -> subprocess.Popen[str]:
        return _start(self._cluster, (*self._argv, *words), output, **self._environment)

    def _run(self, *words: str) -> None:
        process = self._start(*words)
        output, _ = process.communicate()
        if process.returncode:
            raise SystemExit(
                f"{self._argv[0]} {' '.join(words)} ended with code {process.returncode}: {output[-1500:]}"
            )

    def discard(self) -> None:
        shutil.rmtree(self._copy)


class Barman(_Peer):
    """Barman with pg_basebackup and pg_receivewal. It gets WAL only inside `receiving`."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        super().__init__(cluster, folder / "barman", _BARMAN, program("barman"), "-c")

    @contextmanager
    def receiving(self) -> Iterator[None]:
        """Run Barman's WAL receiver during the block."""
        streams = "SELECT 1 FROM pg_stat_replication WHERE application_name = 'barman_receive_wal'"
        primary = support.primary_of(self._cluster)
        with self._start("receive-wal", "shop", output=subprocess.DEVNULL) as receiver:
            parent = psutil.Process(receiver.pid)
            try:
                wait_until(
                    lambda: support.sql(self._cluster, primary, streams), deadline=60, waiting_for="Barman's receiver"
                )
                yield
            finally:
                for process in (parent, *parent.children(recursive=True)):
                    with suppress(psutil.NoSuchProcess):
                        process.kill()

    def settle(self) -> None:
        """The work of `barman cron`. Barman requires one archived segment before its first backup."""
        if not any(self._home.glob("shop/wals/*/*")):
            self._run("switch-wal", "--force", "--archive", "shop")
        self._run("archive-wal", "shop")

    def back_up(self) -> None:
        self._run("backup", "--wait", "shop")

    def newest(self) -> Path:
        return max(self._home.glob("shop/base/*"))

    def restore(self) -> Path:
        self._run("restore", "--target-action", "promote", "--target-tli", "latest", "shop", "latest", str(self._copy))
        return self._copy


class PgBackRest(_Peer):
    """pgBackRest reads the data directory directly, and gets WAL from `archive_command`."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        """Point the primary's `archive_command` at pgBackRest; `archive_mode` must be on."""
        super().__init__(
            cluster, folder / "pgbackrest", _PGBACKREST, program("pgbackrest"), "--stanza=shop", "--config"
        )
        self._run("stanza-create")
        primary = support.primary_of(cluster)
        support.sql(cluster, primary, f"ALTER SYSTEM SET archive_command = '{' '.join(self._argv)} archive-push %p'")
        support.sql(cluster, primary, "SELECT pg_reload_conf()")
        self._run("check")

    def settle(self) -> None:
        """Nothing to do: the server runs `archive_command`."""

    def back_up(self) -> None:
        self._run("backup", "--type=full")

    def newest(self) -> Path:
        return max(self._home.glob("backup/shop/*F"))

    def restore(self) -> Path:
        self._run("restore", f"--pg1-path={self._copy}")
        return self._copy


def program(name: str) -> str:
    """The path of a peer's executable.

    Raises:
        SystemExit: it is not installed.
    """
    if not (found := shutil.which(name)):
        raise SystemExit(f"{name} is not in PATH; the docstring of benchmarks/backup.py says how to install it")
    return found


@contextmanager
def serving(cluster: Cluster, data: Path) -> Iterator[None]:
    """Run a server on a restored data directory; the block starts once it is out of recovery and accepts connections.

    Raises:
        SystemExit: it does not start.
    """
    bindir, port = installation(MAJOR).bindir, str(support.free_ports(1))
    settings = ("hot_standby=off", "archive_mode=off", "listen_addresses=127.0.0.1", "unix_socket_directories=")
    argv = (str(bindir / "postgres"), "-D", str(data), "-p", port, *(f"--{each}" for each in settings))
    ready = (str(bindir / "pg_isready"), "-q", "-h", "127.0.0.1", "-p", port)
    with tempfile.TemporaryFile("w+") as log, _start(cluster, argv, log.fileno()) as server:
        try:
            wait_until(
                lambda: server.poll() is not None or not subprocess.run(ready, check=False).returncode,
                deadline=600,
                pause=0.05,
                waiting_for=f"the server of {data}",
            )
            if server.poll() is not None:
                log.seek(0)
                raise SystemExit(f"PostgreSQL does not start with {data}: {log.read()[-1500:]}")
            yield
        finally:
            server.terminate()


def _start(cluster: Cluster, argv: tuple[str, ...], output: int, **environment: str) -> subprocess.Popen[str]:
    run_as = support.local(cluster).run_as
    user, group, groups = (run_as.uid, run_as.gid, list[int]()) if run_as.switches else (None, None, None)
    return subprocess.Popen(
        argv,
        user=user,
        group=group,
        extra_groups=groups,
        cwd="/",
        env={"PATH": os.environ["PATH"], **environment},
        stdin=subprocess.DEVNULL,
        stdout=output,
        stderr=subprocess.STDOUT,
        text=True,
    )


def _data(cluster: Cluster) -> Path:
    return Path(str(support.sql(cluster, support.primary_of(cluster), "SHOW data_directory")[0][0]))
