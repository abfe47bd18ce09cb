"""An image with real extensions, and with declarations of its own, from the adoption to its undo."""

import json
import re
import shlex
from pathlib import Path

from haop.backup.choice import Target
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose.application import Stack
from tests.core.compose.stacks import docker
from tests.steps.adoption.shop import SHOP, succeed

IMAGE = "haop-test-five-extensions"
DATA = """
    CREATE EXTENSION vector; CREATE EXTENSION postgis; CREATE EXTENSION pg_cron;
    CREATE SCHEMA partman; CREATE EXTENSION pg_partman SCHEMA partman;
    CREATE FUNCTION write_own_wal() RETURNS void LANGUAGE c AS 'own_wal';
    CREATE SCHEMA plant;
    CREATE TABLE plant.sensors (id int PRIMARY KEY, place geometry(Point, 4326), profile vector(2));
    CREATE INDEX ON plant.sensors USING gist (place); CREATE INDEX ON plant.sensors USING hnsw (profile vector_l2_ops);
    INSERT INTO plant.sensors SELECT n, ST_Point(n, n, 4326), ARRAY[n, n] FROM generate_series(1, 50) AS n;
    CREATE TABLE plant.readings (at timestamptz PRIMARY KEY, sensor int REFERENCES plant.sensors);
    SELECT create_hypertable('plant.readings', 'at');
    INSERT INTO plant.readings SELECT date '2026-01-01' + n * interval '1 hour', 1 FROM generate_series(1, 3000) AS n;
    CREATE TABLE plant.events (id int NOT NULL) PARTITION BY RANGE (id);
    SELECT partman.create_parent('plant.events', 'id', '100');
    INSERT INTO plant.events SELECT generate_series(1, 400);
    CREATE TABLE beats (id serial, node text DEFAULT current_setting('cluster_name'));
    SELECT cron.schedule('1 seconds', 'INSERT INTO beats DEFAULT VALUES')"""
CONTENTS = """
    SET enable_seqscan = off;
    SELECT count(*), sum(extract(epoch FROM at)), (SELECT count(*) FROM plant.events),
        (SELECT count(*) FROM timescaledb_information.chunks),
        (SELECT id FROM plant.sensors ORDER BY profile <-> '[7,7]' LIMIT 1),
        (SELECT id FROM plant.sensors ORDER BY place <-> ST_Point(9, 9, 4326) LIMIT 1)
    FROM plant.readings"""


def test_five_extensions_from_adoption_to_undo(haop, folder):
    platform = docker("version", "--format={{.Server.Os}}/{{.Server.Arch}}").strip()
    stack = Stack(folder, 17, *SHOP, image=f"image: {IMAGE}\n    platform: {platform}")
    docker("build", "--quiet", "--force-rm", "--tag", IMAGE, str(Path(__file__).parents[2] / "images/five-extensions"))
    stack.file.write_text(re.sub(r"    (command|healthcheck): .*\n", "", stack.file.read_text()))
    with support.folder() as backups, stack.running():
        stack.sql("CREATE EXTENSION timescaledb")
        stack.sql(DATA)
        contents = stack.sql(CONTENTS)
        adopt(stack, haop, backups)
        assert stack.await_sql(CONTENTS) == contents
        for step in (fail_over, restore_hypertable, restore_other_tables, restore_cluster, undo):
            step(stack, haop)
            assert stack.await_sql(CONTENTS) == contents, step.__name__


def adopt(stack, haop, backups):
    assert (done := stack.adopt(haop, "--backup", str(backups))).code == 0, done.err
    config = stack.project / "haop.toml"
    assert stack.cluster.project.spec.compose.platform
    config.write_text(f"{config.read_text()}\n[pooler]\nport = {support.free_ports(1)}\n")
    succeed(haop, "up", "--yes")
    stack.compose("up", "--detach", "--wait")
    for name in ("db1", "db2", "backup", "pooler"):
        assert "pg_ctl" not in str(stack.cluster.runtime.containers(name).inspect(name)["Config"]["Healthcheck"])
    tried = stack.folder / "backups/tried"
    wait_until(tried.exists, deadline=240, pause=1, waiting_for="the first scheduled backup and its restore test")


def fail_over(stack, haop):
    stack.sql("SELECT write_own_wal()")
    stack.cluster.runtime.kill("db1")
    ran = "SELECT count(*) > 0 FROM beats WHERE node = 'db2'"
    wait_until(lambda: stack.await_sql(ran) == "t", deadline=120, pause=1, waiting_for="a job on db2")
    wait_until(lambda: haop("status").code == 0, deadline=180, pause=1, waiting_for="db1 to rejoin")
    succeed(haop, "check")
    BackupService.of(stack.cluster).run("try")
    beats = "SELECT count(*) FROM public.beats"
    recovery = Recovery.plan_for_running(stack.cluster, Target(), support.Quiet())
    before, _, after = recovery.audit("shop", f"{beats}; SELECT pg_sleep(3); {beats}", print).lines
    assert before == after, "a job has run in the recovered copy"


def mistake(stack, haop, statement):
    """Run a statement. Returns its commit, and what `haop backup changes` lists for it."""
    earlier = len(json.loads(succeed(haop, "backup", "changes", "--json").out)["changes"])
    stack.sql(statement)
    changes = json.loads(succeed(haop, "backup", "changes", "--json").out)["changes"][earlier:]
    return changes[0]["commit"], [(each["kind"], f"{each['schema']}.{each['table']}", each["rows"]) for each in changes]


def restore_hypertable(stack, haop):
    commit, listed = mistake(stack, haop, "DELETE FROM plant.readings")
    assert listed == [("deleted", "plant.readings", 3000)]
    _, listed = mistake(stack, haop, "SELECT drop_chunks('plant.readings', timestamptz '2026-04-01')")
    assert listed == [("dropped-chunks", "plant.readings", None)]
    _, listed = mistake(stack, haop, "TRUNCATE plant.readings")
    assert listed == [("truncated", "plant.readings", None)]
    out = succeed(haop, "restore", "table", "--sql-only", "plant.readings", "cron.job", "--before", commit).out
    assert re.findall(r"\.(\w+) has (\d+) rows", out) == [("readings", "3000"), ("job", "1")]
    assert not re.search("DROP TABLE|SET SCHEMA|psql|_chunk", out), out
    stack.sql(f"INSERT INTO plant.readings TABLE {out.partition('.')[0]}.readings")


def restore_other_tables(stack, haop):
    commit, listed = mistake(stack, haop, "DROP TABLE plant.sensors, plant.events CASCADE")
    assert listed == [
        ("dropped", "plant.sensors", None),
        ("dropped", "plant.events", None),
        ("dropped-constraint", "plant.readings", None),
    ]
    out = succeed(
        haop, "restore", "table", "--sql-only", "--schema", "plant", "--schema", "cron", "--before", commit
    ).out
    assert dict(re.findall(r"\.(\w+) has (\d+) rows", out)) == {"events": "400", "readings": "3000", "sensors": "50"}
    assert "(name them in the command): cron.job, " in out
    succeed(haop, *shlex.split(out.splitlines()[-1])[1:])
    stack.sql("SELECT partman.run_maintenance()")
    assert "not restored: foreign keys: readings_sensor_fkey on plant.readings\n" in out
    stack.sql(
        "ALTER TABLE plant.readings ADD CONSTRAINT readings_sensor_fkey FOREIGN KEY (sensor) REFERENCES plant.sensors"
    )


def restore_cluster(stack, haop):
    commit, listed = mistake(stack, haop, "DROP TABLE plant.readings")
    assert listed == [("dropped", "plant.readings", None)]
    succeed(haop, "restore", "cluster", "--before", commit, "--yes")
    succeed(haop, "status")


def undo(stack, haop):
    succeed(haop, "adopt", "--undo", "--yes")
    stack.compose("up", "--detach", "--wait")
