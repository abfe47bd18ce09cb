"""A changed collation rebuilds the indexes of TimescaleDB's chunks, and not the hypertable's own, which it refuses."""

import os

from haop.backup import index_repair
from haop.clients.postgres.collations import used_collations_query
from haop.system.waiting import wait_until
from tests.conftest import require_image
from tests.core.compose.stacks import docker, try_docker

IMAGE = "haop-test-timescaledb"
DOCKERFILE = """FROM postgres:17
RUN apt-get update -qq && apt-get install -y -qq --no-install-recommends postgresql-17-timescaledb
"""
DATA = """
CREATE EXTENSION timescaledb; CREATE EXTENSION pg_trgm;
CREATE TABLE readings (at date NOT NULL, place text COLLATE "es-x-icu");
CREATE INDEX ON readings (place); CREATE INDEX ON readings USING gin ((place COLLATE "C") gin_trgm_ops);
CREATE TABLE "No chunks" (LIKE readings INCLUDING ALL);
SELECT create_hypertable('readings', 'at'), create_hypertable('"No chunks"', 'at');
INSERT INTO readings VALUES ('2026-01-01', 'ñu'), ('2026-06-01', 'oso');
UPDATE pg_collation SET collversion = '1' WHERE collname = 'es-x-icu';
"""
CHUNK_FILES = "SELECT relfilenode FROM pg_class WHERE relname LIKE '\\_hyper%place%' AND relkind = 'i'"
IS_CURRENT = "SELECT collversion = pg_collation_actual_version(oid) FROM pg_collation WHERE collname = 'es-x-icu'"


def test_the_indexes_of_a_hypertable_are_rebuilt_in_its_chunks():
    require_image(17)
    docker("build", "--quiet", "--force-rm", "--tag", IMAGE, "-", stdin=DOCKERFILE)
    name = f"haop-test-timescaledb-{os.getpid()}"
    server = ("postgres", "-c", "shared_preload_libraries=timescaledb", "-c", "timescaledb.telemetry_level=off")
    psql = ("exec", "-i", name, "psql", "-XAtq", "-h", "127.0.0.1", "-U", "postgres", "-v", "ON_ERROR_STOP=1")

    def sql(script, *options):
        done = try_docker(*psql, *options, stdin=script)
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()

    docker("run", "-d", "--name", name, "--network=none", "-e", "POSTGRES_HOST_AUTH_METHOD=trust", IMAGE, *server)
    try:
        wait_until(lambda: try_docker(*psql, "-c", "").returncode == 0, deadline=120, pause=1, waiting_for="the server")
        sql(DATA)
        before = sql(CHUNK_FILES)

        lines = sql(index_repair.script(), "-v", "rebuilds=on", "-v", "other_architecture=yes")

        assert [line for line in lines if line.startswith("broken")] == []
        assert (len(before), {*before} & {*sql(CHUNK_FILES)}) == (4, set())
        assert sql(IS_CURRENT) == ["t"]
        # An upgrade rebuilds what this query lists.
        listed = f"FROM ({used_collations_query()}) AS used (a, b, locale, c, d, indexes), unnest(indexes) AS name"
        statements = sql(f"SELECT 'REINDEX INDEX ' || name || ';' {listed} WHERE locale = 'es'")
        assert len(statements) == 2
        sql("\n".join(statements))
    finally:
        docker("rm", "--force", "--volumes", name)
