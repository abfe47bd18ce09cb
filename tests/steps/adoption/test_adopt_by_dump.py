"""`haop adopt` copies PostgreSQL 14 into a cluster of a newer version, and only reads the old volume."""

import json
import os
import subprocess
import sys

import psycopg
import pytest

from haop.steps.adoption import container, dump
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_image
from tests.core.compose.stacks import docker, loaded, try_docker
from tests.failure_points import interrupt
from tests.steps.adoption.old_container import PASSWORD, await_server, cluster_removed_afterwards, psql, state

CONTENTS = (
    "SET password_encryption = md5",
    "CREATE ROLE legacy LOGIN PASSWORD 'of old' CONNECTION LIMIT 7",
    "CREATE ROLE dormant PASSWORD 'unknown'",
    "GRANT dormant TO legacy",
    "ALTER ROLE legacy SET work_mem = '3MB'",
    "ALTER DATABASE shop SET lock_timeout = '9s'",
    "CREATE EXTENSION hstore",
    "CREATE TABLE orders (id serial PRIMARY KEY, note text, tags hstore DEFAULT 'a=>1')",
    "INSERT INTO orders (note) SELECT 'ñ' || md5(i::text) FROM generate_series(1, 5000) AS i",
    'CREATE UNLOGGED TABLE "Cache" AS SELECT 1 AS one',
    'ALTER TABLE "Cache" OWNER TO legacy',
    "GRANT SELECT ON orders TO legacy",
    "SELECT lo_from_bytea(4711, 'large')",
    "CREATE DATABASE \"old reports\" OWNER legacy TEMPLATE template0 ENCODING 'LATIN1' LC_COLLATE 'C' LC_CTYPE 'C'",
    'ALTER DATABASE "old reports" SET default_transaction_read_only = on',
    "ALTER SYSTEM SET vacuum_defer_cleanup_age = 5",
    "ALTER SYSTEM SET maintenance_work_mem = '96MB'",
    "SELECT pg_reload_conf()",
    "CREATE PUBLICATION feed FOR TABLE orders",
    "SELECT pg_create_logical_replication_slot('events', 'pgoutput')",
)
FACTS = """
SELECT (SELECT md5(string_agg(note || (tags -> 'a'), '' ORDER BY id)) FROM orders),
    (SELECT last_value FROM orders_id_seq),
    (SELECT one FROM "Cache"), (SELECT relowner::regrole::text FROM pg_class WHERE relname = 'Cache'), lo_get(4711),
    (SELECT rolpassword FROM pg_authid WHERE rolname = 'dormant'), pg_has_role('legacy', 'dormant', 'member'),
    (SELECT (datdba::regrole, encoding)::text FROM pg_database WHERE datname = 'old reports'),
    has_schema_privilege('legacy', 'public', 'create'),
    current_setting('lock_timeout'), current_setting('maintenance_work_mem')
"""


def ask(port, statement, user="shop", password=PASSWORD):
    with psycopg.connect(host="127.0.0.1", port=port, user=user, password=password, dbname="shop") as connection:
        return connection.execute(statement).fetchone()


def files_of(volume):
    """The name, time and checksum of every file."""
    script = "cd /v && find . -printf '%p %T@ %U %m\\n' | sort && find . -type f -exec cksum {} + | sort"
    return docker("run", "--rm", "--volume", f"{volume}:/v:ro", "--entrypoint", "sh", "postgres:17", "-c", script)


@pytest.fixture
def old(haop, folder):
    """The name of a container of PostgreSQL 14, and its port."""
    name, port, image = f"adopt14-{os.getpid()}", support.free_ports(3), require_image(14)
    require_image(17)
    arguments = ["--env", "POSTGRES_USER=shop", "--env", f"POSTGRES_PASSWORD={PASSWORD}", "--restart", "unless-stopped"]
    arguments += ["--publish", f"127.0.0.1:{port}:5432", "--volume", f"{name}:/var/lib/postgresql/data"]
    (folder / "passwords").write_text("*:*:*:legacy:of old\n")
    try:
        docker(
            "run",
            "--detach",
            "--name",
            name,
            "--env",
            "POSTGRES_INITDB_ARGS=--no-sync",
            *arguments,
            image,
            "-c",
            "wal_level=logical",
        )
        await_server(name)
        psql(name, *CONTENTS)
        with cluster_removed_afterwards(haop, folder / "ha"):
            yield name, port
    finally:
        try_docker("rm", "--force", name)
        try_docker("volume", "rm", name, f"{name}-ha_adopted")


def command(name, folder):
    return (
        "adopt",
        name,
        "ha",
        "--name",
        f"{name}-ha",
        "--no-backup",
        "--postgres",
        "17",
        "--passfile",
        str(folder / "passwords"),
    )


def test_everything_arrives_and_undo_names_the_lost_writes(haop, folder, old, monkeypatch):
    name, port = old
    facts, running = ask(port, FACTS), state(name)
    psql(name, "CREATE VIEW gone AS SELECT pg_is_in_backup()", "CREATE VIEW also AS SELECT pg_backup_start_time()")
    refused = haop(*command(name, folder), "--yes")
    words = " ".join(refused.err.split())
    assert (refused.code, "pg_is_in_backup" in words, "pg_backup_start_time" in words) == (2, True, True), refused
    psql(name, "DROP VIEW gone, also")
    for options, words in ((("--postgres", "14"), "haop runs"), (("--image", "postgres:15"), "has PostgreSQL 15")):
        refused = haop(*command(name, folder), *options)
        assert (refused.code, words in refused.err) == (2, True), refused
    shown = haop(*command(name, folder), "--dry-run")
    for words in ("it gets PostgreSQL 17", "unavailable for about", "rejects them: vacuum_defer_cleanup_age"):
        assert words in shown.out, shown
    assert ("unread changes: events" in shown.out, "slots are kept" in shown.out) == (True, False)
    assert (state(name), (folder / "ha").exists()) == (running, False)

    stop, stopped = container.OldContainerClient.stop, []

    def stop_and_look(*arguments, **options):
        stop(*arguments, **options)
        stopped.append(files_of(name))

    monkeypatch.setattr(container.OldContainerClient, "stop", stop_and_look)
    done = haop(*command(name, folder), "--yes", "--json")
    assert done.code == 0, done
    assert (json.loads(done.out)["postgres"], json.loads(done.out)["dump"]["from"]) == (17, "14")
    assert ask(port, FACTS) == facts
    assert ask(port, "SELECT count(*), current_setting('work_mem') FROM orders", "legacy", "of old") == (5000, "3MB")
    assert support.sql(loaded(folder / "ha"), "db2", "SELECT count(*) FROM orders", database="shop") == [(5000,)]
    assert (done := haop("-C", "ha", "switchover", "--yes")).code == 0, done
    write = "INSERT INTO orders (note) VALUES ('new'), ('newer') RETURNING id, pg_stat_force_next_flush()"
    assert ask(loaded(folder / "ha").project.spec.node("db2").port, write)[0] == 5001
    assert stopped == [files_of(name)]

    refused = haop("-C", "ha", "adopt", "--undo", "--yes")
    assert (refused.code, "--accept-loss" in refused.err, state(name)["State"]["Running"]) == (2, True, False), refused
    undone = haop("-C", "ha", "adopt", "--undo", "--accept-loss", "--yes")
    assert (undone.code, "changed rows is unknown" in " ".join(undone.out.split())) == (0, True), undone
    assert (ask(port, FACTS), state(name)["Name"]) == (facts, "unless-stopped")
    assert docker("volume", "ls", "--quiet", "--filter", f"name={name}-ha").split() == [f"{name}-ha_adopted"]


def test_failure_and_kill_end_in_the_old_database(haop, folder, old, monkeypatch):
    name, port = old
    facts, query = ask(port, FACTS), dump.query
    with monkeypatch.context() as patch:  # the two servers answer differently
        patch.setattr(dump, "query", lambda file: query(file) + "SHOW server_version;")
        failed = haop(*command(name, folder), "--yes")
    assert (failed.code, "do not have what the old ones have" in " ".join(failed.err.split())) == (1, True), failed
    await_server(name)
    assert (ask(port, FACTS), state(name)["Name"]) == (facts, "unless-stopped")
    assert "adoption was interrupted" in haop("-C", "ha", "up").err

    argv = (sys.executable, "-m", "haop", *command(name, folder), "--yes")
    with subprocess.Popen(argv, cwd=folder) as process:
        restoring = ("ps", "--quiet", "--filter", f"name={name}-ha-adopt-restore")
        wait_until(lambda: docker(*restoring), deadline=60, pause=0.02, waiting_for="the restore")
        process.kill()
    assert not state(name)["State"]["Running"]
    assert (done := haop("-C", "ha", "adopt", "--undo", "--yes")).code == 0, done
    assert (ask(port, FACTS), state(name)["Name"]) == (facts, "unless-stopped")
    assert not docker("volume", "ls", "--quiet", "--filter", f"name={name}-ha")
    assert not docker("ps", "--all", "--quiet", "--filter", f"name={name}-ha")


def test_dump_is_not_used_if_the_old_server_ran_since(haop, folder, old):
    name, port = old
    interrupt(("-C", folder, *command(name, folder), "--yes"), "after haop.steps.adoption.adopt._dump_and_restore")
    docker("start", name)
    await_server(name)
    psql(name, "INSERT INTO orders (note) VALUES ('late')")
    failed = haop(*command(name, folder), "--yes")
    assert (failed.code, "may have newer data" in " ".join(failed.err.split())) == (1, True), failed
    assert (done := haop("-C", "ha", "adopt", "--undo", "--yes")).code == 0, done
    assert ask(port, "SELECT count(*) FROM orders") == (5001,)
