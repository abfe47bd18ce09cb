"""Helpers for clusters with a WAL archive: write rows, take backups, read a restored copy."""

import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from haop.backup import commands as backup
from haop.backup.choice import Target
from haop.backup.commit import Commit
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.clients.postgres import replication
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.core.project import load_folder
from haop.model.lsn import Lsn
from haop.model.settings import ARCHIVE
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
    """A running cluster with a backup repository. `more` has keys for `[backup]`; the default has no schedule."""
    with support.folder() as folder:
        made = support.make_project(
            folder / "shop", runtime=runtime, postgres=postgres, nodes=nodes, durability=durability, guard=guard
        )
        cluster = with_repository(made, folder / "backups", more)
        with support.running(cluster):
            yield cluster


def with_repository(cluster: Cluster, repository: Path, more: str = "times = []") -> Cluster:
    """Add `[backup]` with this repository to the project; without weekly and monthly backups, unless `more` asks."""
    repository.mkdir(exist_ok=True)
    more = "".join(f"{key} = 0\n" for key in ("keep_weekly", "keep_monthly") if key not in more) + more
    config = cluster.project.root / "haop.toml"
    config.write_text(f'{config.read_text()}\n[backup]\nrepository = "{repository}"\n{more}\n')
    return Cluster.of(load_folder(cluster.project.root))


@contextmanager
def cleaned_up(root: Path) -> Iterator[Cluster]:
    """Load the cluster of a project that the test created, and remove the cluster afterwards."""
    cluster = Cluster.of(load_folder(root))
    try:
        yield cluster
    except BaseException:
        support.print_logs(cluster)
        raise
    finally:
        support.destroy(cluster)


def second_project(cluster: Cluster, repository: Path | None = None):
    """A copy of the project, as on another machine: new name and ports, and optionally another repository."""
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
    # The ID labels the containers on this machine.
    env.write_text(re.sub(r"(?m)^CLUSTER_ID=.", "CLUSTER_ID=b0", env.read_text()))
    (root / "haop.toml").write_text(text)
    return cleaned_up(root)


def repository(cluster: Cluster) -> Path:
    """The folder of the backup repository."""
    return Path(BackupService.of(cluster, running=False).archive.repository)


def write(cluster: Cluster, first: int, last: int) -> None:
    """Insert rows on the primary, one transaction for each row."""
    statement = "CREATE TABLE IF NOT EXISTS ledger (id int PRIMARY KEY)"
    support.sql(cluster, support.primary_of(cluster), statement, database="shop")
    rows = f"DO $$ BEGIN FOR each IN {first}..{last} LOOP INSERT INTO ledger VALUES (each); COMMIT; END LOOP; END $$"
    support.sql(cluster, support.primary_of(cluster), rows, database="shop")


def current_lsn(cluster: Cluster) -> str:
    """Return the primary's WAL insert LSN, and write another record after it."""
    (row,) = support.sql(cluster, support.primary_of(cluster), "SELECT pg_current_wal_insert_lsn()::text")
    support.sql(cluster, support.primary_of(cluster), "SELECT pg_logical_emit_message(false, 'test', '')")
    return str(row[0])


def record_of(cluster: Cluster, statement: str, kind: str = "COMMIT", text: str = "") -> Commit:
    """Run a statement, and return the position of its last record of that kind, according to pg_walinspect."""
    query = partial(support.sql, cluster, support.primary_of(cluster), database="postgres")
    query("CREATE EXTENSION IF NOT EXISTS pg_walinspect SCHEMA public")
    ((start, segment),) = query("SELECT lsn::text, pg_walfile_name(lsn) FROM pg_current_wal_flush_lsn() AS lsn")
    query(statement, database="shop")
    ((last,),) = query(
        f"SELECT max(start_lsn)::text FROM public.pg_get_wal_records_info('{start}', pg_current_wal_flush_lsn()) "
        f"WHERE record_type = '{kind}' AND description ~ '{text}'"
    )
    return Commit(Lsn.parse(last), int(segment[:8], 16))


def await_archived(cluster: Cluster) -> None:
    """Wait until the archive has all WAL that the primary has flushed."""
    primary = support.primary_of(cluster)
    with connected(cluster.runtime.endpoint(primary), cluster.accounts.admin) as link:
        last = replication.flush_lsn(link)
        wait_until(
            lambda: replication.has_sent(link, ARCHIVE, last), deadline=60, waiting_for="the archive to have all WAL"
        )


def take_backup(cluster: Cluster) -> str:
    """Take a backup and return its ID."""
    return backup.take(cluster, Quiet()).id


def restored_rows(cluster: Cluster, target: Target) -> set[int]:
    """The rows of a copy that was recovered to that target."""
    return rows_of(Recovery.plan_for_running(cluster, target, Quiet()))


def rows_of(recovery: Recovery) -> set[int]:
    """The rows of a recovered copy; its indexes must be intact."""
    found = recovery.audit("shop", "SELECT id FROM public.ledger", lambda _: None)
    assert found.indexes_valid
    return {*map(int, found.lines)}


def rows(cluster: Cluster) -> set[int]:
    """The rows on the live primary."""
    return {row for (row,) in support.sql(cluster, support.primary_of(cluster), "TABLE public.ledger", database="shop")}


def switch_wal(cluster: Cluster) -> str:
    """Call pg_switch_wal() on the primary and return the name of the completed segment."""
    name = "SELECT pg_walfile_name(pg_switch_wal() - 1)"
    return support.sql(cluster, support.primary_of(cluster), name)[0][0]


def time_between_commits() -> datetime:
    """A timestamp after every commit so far and before every later one."""
    now = datetime.now(UTC)
    wait_until(lambda: datetime.now(UTC) > now, deadline=1, pause=0.001, waiting_for="the next microsecond")
    return now


def await_compressed(cluster: Cluster, segment: str) -> Path:
    """Wait until the backup service has compressed the segment, and return its path."""
    wal = repository(cluster) / "wal"
    wait_until(
        lambda: not (wal / segment).exists() and any(wal.glob(f"{segment}.[zg]*")),
        deadline=60,
        waiting_for=f"{segment} to be compressed",
    )
    return next(wal.glob(f"{segment}.[zg]*"))


def decompressed(path: Path) -> bytes:
    """The content of a repository file, decompressed with the standard tools."""
    program = {".zst": ("zstd", "-dc"), ".gz": ("gzip", "-dc")}.get(path.suffix, ("cat",))
    return subprocess.run((*program, path), capture_output=True, check=True).stdout


def flip_byte(path: Path, at: int) -> None:
    """Invert one byte, to simulate disk corruption."""
    with path.open("r+b") as file:
        file.seek(at)
        byte = file.read(1)
        file.seek(at)
        file.write(bytes([byte[0] ^ 0xFF]))


def recorded_recoveries(monkeypatch):
    """Return a list that gets the kind of each later recovery."""
    kinds, run = [], BackupService.run_isolated

    def recording(self, arguments, *more, **options):
        kinds.append("partial" if "partial" in arguments else "whole")
        return run(self, arguments, *more, **options)

    monkeypatch.setattr(BackupService, "run_isolated", recording)
    return kinds


def restored_table(haop, cluster, table, *target):
    """Return the result of `haop restore table`, and the ids in the restored table, which is then dropped."""
    done = haop("-C", str(cluster.project.root), "restore", "table", table, *target, "--sql-only")
    if done.code:
        return done, set()
    sql = partial(support.sql, cluster, support.primary_of(cluster), database="shop")
    ((schema,),) = sql("SELECT nspname FROM pg_namespace WHERE nspname ~ '^restored_'")
    ids = {id_ for (id_,) in sql(f"SELECT id FROM {schema}.{table}")}
    sql(f"DROP SCHEMA {schema} CASCADE")
    return done, ids
