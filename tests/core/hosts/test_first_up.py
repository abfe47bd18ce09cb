"""A new cluster under Patroni is sized for its hosts, and runs its init scripts."""

import gzip
import re

import pytest

from haop.core.engines.patroni.services import ETCD_IMAGE
from tests import support
from tests.conftest import require_compose, require_hosts
from tests.core.hosts.lab import hosts

_SCRIPTS = {
    "1.sql": b"CREATE TABLE ran (script text, place text DEFAULT current_database()); ALTER TABLE ran OWNER TO shop;"
    b"COPY ran (script) FROM '/docker-entrypoint-initdb.d/rows.txt'",
    "2.sh": b'"${psql[@]}" -c "INSERT INTO ran VALUES (\'sh\')"\necho "work_mem = 7MB" >>"$PGDATA/postgresql.conf"',
    "3.sql.gz": gzip.compress(b"INSERT INTO ran VALUES ('gz')"),
    "rows.txt": b"sql\n",
}
_SIZED = {"shared_buffers", "max_wal_size", "max_slot_wal_keep_size"}


@pytest.fixture(autouse=True)
def _with_sizing(monkeypatch):
    monkeypatch.delenv("HAOP_SIZING")


def test_disk_is_measured_over_ssh(folder):
    require_hosts()
    with hosts(1, [ETCD_IMAGE]) as (machine,):
        cluster = support.make_project(folder / "shop", runtime="hosts", hosts=[machine.option])
    assert cluster.project.spec.sizing.keys() == _SIZED


def test_init_scripts_run_once_and_servers_get_the_sized_settings(haop, folder):
    require_compose()
    cluster = support.make_project(folder / "shop", runtime="hosts")
    spec, config = cluster.project.spec, cluster.project.root / "haop.toml"
    config.write_text(re.sub(r"(?m)^\[compose\].*", '[compose]\ninit_scripts = "initdb.d"', config.read_text()))
    (scripts := cluster.project.root / "initdb.d").mkdir()
    for name, content in {**_SCRIPTS, "4.sql": b"SELECT FROM nowhere"}.items():
        (scripts / name).write_bytes(content)
    try:
        failed = haop("-C", "shop", "up")
        assert (failed.code, "script /docker-entrypoint-initdb.d/4.sql failed" in failed.err) == (1, True), failed
        (scripts / "4.sql").unlink()
        for _ in range(2):
            assert (done := haop("-C", "shop", "up")).code == 0, done
        for node in spec.nodes:
            rows = support.sql(cluster, node.name, "SELECT * FROM ran ORDER BY script", database="shop")
            assert rows == [("gz", "shop"), ("sh", "shop"), ("sql", "shop")]
            assert support.sql(cluster, node.name, "SHOW work_mem") == [("7MB",)]
            assert {name: support.sql(cluster, node.name, f"SHOW {name}")[0][0] for name in _SIZED} == spec.sizing
    finally:
        support.destroy(cluster)
