"""Clusters with an archive, and what a restored copy of them has."""

import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

from haop.backup import commands as backup
from haop.backup.choice import Target
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.cluster import Cluster
from haop.model.sync_standby_names import ARCHIVE
from haop.postgres import replication
from haop.postgres.connection import connected
from haop.project import load
from haop.system.waiting import wait_until
from tests import support
from tests.support import Quiet


@contextmanager
def archived(
    runtime: str,
    *,
    postgres: int | None = None,
    nodes: int = 2,
    more: str = "times = []",
    durability: str = "async",
    guard: bool = False,
) -> Iterator[Cluster]:
    """A running cluster with a repository; `more` are keys of its table. By default it takes no backup by itself."""
    with support.folder() as folder:
        made = support.make_project(
            folder / "shop", runtime=runtime, postgres=postgres, nodes=nodes, durability=durability, guard=guard
        )
        cluster = with_repository(made, folder / "backups", more)
        with support.running(cluster):
            yield cluster


def with_repository(cluster: Cluster, repository: Path, more: str = "times = []") -> Cluster:
    """The same project, with backups in that folder."""
    repository.mkdir(exist_ok=True)
    config = cluster.project.root / "haop.toml"
    config.write_text(f'{config.read_text()}\n[backup]\nrepository = "{repository}"\n{more}\n')
    return Cluster.of(load(cluster.project.root))


@contextmanager
def ended_afterwards(root: Path) -> Iterator[Cluster]:
    """The cluster of a project that a test has made by other means."""
    cluster = Cluster.of(load(root))
    try:
        yield cluster
    except BaseException:
        support.print_logs(cluster)
        raise
    finally:
        support.end(cluster)


def second_project(cluster: Cluster, repository: Path | None = None):
    """As on another machine: the same `haop.toml` and `.env`, but for name and ports; perhaps another repository."""
    spec, root = cluster.project.spec, cluster.project.root.with_name("second")
    root.mkdir()
    shutil.copy2(cluster.project.root / ".env", root)
    text, first = (cluster.project.root / "haop.toml").read_text(), support.free_ports(len(spec.nodes))
    for number, node in enumerate(spec.nodes):
        text = text.replace(f"port = {node.port}\n", f"port = {first + number}\n")
    text = text.replace(f'name = "{spec.name}"', f'name = "{spec.name}-b"', 1)
    if repository:
        repository.mkdir()
        text = text.replace(spec.sidecars["backup"].repository, str(repository))
    env = root / ".env"
    env.write_text(re.sub(r"(?m)^CLUSTER_ID=.", "CLUSTER_ID=b0", env.read_text()))  # of the containers on this machine
    (root / "haop.toml").write_text(text)
    return ended_afterwards(root)


def repository(cluster: Cluster) -> Path:
    """Its folder on this machine."""
    return Path(BackupService.of(cluster, running=False).archive.repository)


def write(cluster: Cluster, first: int, last: int) -> None:
    """Committed rows, each in a transaction of its own, on the primary."""
    statement = "CREATE TABLE IF NOT EXISTS ledger (id int PRIMARY KEY)"
    support.sql(cluster, support.primary_of(cluster), statement, database="shop")
    rows = f"DO $$ BEGIN FOR each IN {first}..{last} LOOP INSERT INTO ledger VALUES (each); COMMIT; END LOOP; END $$"
    support.sql(cluster, support.primary_of(cluster), rows, database="shop")


def position(cluster: Cluster) -> str:
    """Where the primary's WAL ends; another record follows."""
    (row,) = support.sql(cluster, support.primary_of(cluster), "SELECT pg_current_wal_insert_lsn()::text")
    support.sql(cluster, support.primary_of(cluster), "SELECT pg_logical_emit_message(false, 'test', '')")
    return str(row[0])


def await_archived(cluster: Cluster) -> None:
    """Until the archive has all that the primary has written so far."""
    primary = support.primary_of(cluster)
    with connected(cluster.runtime.endpoint(primary), cluster.accounts.admin) as link:
        last = replication.flushed(link)
        wait_until(
            lambda: replication.has_sent(link, ARCHIVE, last), deadline=60, waiting_for="the archive to have all WAL"
        )


def take(cluster: Cluster, *, full: bool = False) -> str:
    """A backup; its id."""
    return backup.take(cluster, Quiet(), full=full).id


def restored(cluster: Cluster, target: Target) -> set[int]:
    """The rows of a copy that was recovered to that target."""
    return rows_of(Recovery.of_running(cluster, target, Quiet()))


def rows_of(recovery: Recovery) -> set[int]:
    """The rows of a copy; its indexes have to be sound."""
    found = recovery.audit("shop", "SELECT id FROM public.ledger", lambda _: None)
    assert found.whole
    return {*map(int, found.lines)}


def rows(cluster: Cluster) -> set[int]:
    """Those of the live cluster."""
    return {row for (row,) in support.sql(cluster, support.primary_of(cluster), "TABLE public.ledger", database="shop")}


def switch(cluster: Cluster) -> str:
    """Complete the primary's segment; its name."""
    name = "SELECT pg_walfile_name(pg_switch_wal() - 1)"
    return support.sql(cluster, support.primary_of(cluster), name)[0][0]


def moment() -> datetime:
    """A time that is after every commit so far, and before every later one."""
    now = datetime.now(UTC)
    wait_until(lambda: datetime.now(UTC) > now, deadline=1, pause=0.001, waiting_for="the next microsecond")
    return now


def compressed(cluster: Cluster, segment: str) -> Path:
    """The file of a complete segment, once the service has compressed it."""
    wal = repository(cluster) / "wal"
    wait_until(
        lambda: not (wal / segment).exists() and any(wal.glob(f"{segment}.[zg]*")),
        deadline=60,
        waiting_for=f"{segment} to be compressed",
    )
    return next(wal.glob(f"{segment}.[zg]*"))


def content(path: Path) -> bytes:
    """Of a file of the repository, by the program that any user has for it."""
    program = {".zst": ("zstd", "-dc"), ".gz": ("gzip", "-dc")}.get(path.suffix, ("cat",))
    return subprocess.run((*program, path), capture_output=True, check=True).stdout


def flip(path: Path, at: int) -> None:
    """Another byte, as a disk that forgets."""
    with path.open("r+b") as file:
        file.seek(at)
        byte = file.read(1)
        file.seek(at)
        file.write(bytes([byte[0] ^ 0xFF]))
