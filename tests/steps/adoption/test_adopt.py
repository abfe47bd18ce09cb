"""`haop adopt` turns an existing database into a cluster: no data is copied or deleted, applications keep working."""

import json
import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from haop.steps.adoption import container as foreign
from haop.steps.adoption import facts
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.core.compose.stacks import docker, loaded, try_docker
from tests.steps.adoption.old_container import (
    DIGEST,
    PASSWORD,
    ROWS,
    as_application,
    await_server,
    cluster_removed_afterwards,
    psql,
    require_image,
    state,
)


@contextmanager
def existing_container(name: str, major: int, *arguments: str, command: tuple[str, ...] = ()) -> Iterator[str]:
    """A running PostgreSQL container, started as the official image's documentation describes."""
    require_image(major)
    try:
        policy = ("--restart", "unless-stopped", "--env", "POSTGRES_INITDB_ARGS=--no-sync")
        docker("run", "--detach", "--name", name, *policy, *arguments, f"postgres:{major}", "-c", "fsync=off", *command)
        await_server(name)
        yield name
    finally:
        try_docker("rm", "--force", name)
        try_docker("volume", "rm", name)


def assert_replicated(project: Path, expected: tuple[Any, ...]) -> None:
    """Assert that primary and standby have the rows."""
    cluster = loaded(project)
    assert [support.sql(cluster, node, DIGEST, database="shop")[0] for node in ("db1", "db2")] == [expected] * 2
    assert support.primary_of(cluster) == "db1"


def assert_down_keeps_data(haop: Haop, project: Path, container: str, volume: str) -> None:
    """Assert that `down --volumes` keeps the old container and its data."""
    done = haop("-C", str(project), "down", "--volumes", "--yes")
    assert done.code == 0, done.err
    assert f"kept the adopted volume {volume}: it belongs to the application" in done.out
    found = state(container)
    assert not found["State"]["Running"]
    assert found["Name"] == "no"


def test_adopt_compose_service_of_postgres_17(haop: Haop, folder: Path) -> None:
    """POSTGRES_USER with a password file, an init script, settings in three places, a second database."""
    name, port = f"adopt17-{os.getpid()}", support.free_ports(3)
    (folder / "password").write_text(f"{PASSWORD}\n")
    (folder / "init.sql").write_text(f"{ROWS} CREATE DATABASE reports; ALTER SYSTEM SET maintenance_work_mem = '96MB';")
    service = {
        "image": "postgres:17",
        "restart": "unless-stopped",
        "ports": [f"127.0.0.1:{port}:5432"],
        "environment": {
            "POSTGRES_USER": "shop",
            "POSTGRES_PASSWORD_FILE": "/run/secrets/password",
            "POSTGRES_INITDB_ARGS": "--no-sync",
        },
        "command": [
            "-c",
            "work_mem=8MB",
            "-c",
            "shared_preload_libraries=pg_stat_statements",
            "-c",
            "pg_stat_statements.max=2000",
            "-c",
            "fsync=off",
            "-c",
            "DateStyle=SQL, DMY",
        ],
        "secrets": ["password"],
        "volumes": ["data:/var/lib/postgresql/data", "./init.sql:/docker-entrypoint-initdb.d/init.sql:ro"],
    }
    stack = {"services": {"db": service}, "volumes": {"data": {}}, "secrets": {"password": {"file": "./password"}}}
    (folder / "compose.yaml").write_text(json.dumps(stack))
    compose = ("compose", "--project-name", name, "--file", str(folder / "compose.yaml"))
    container, volume, project = f"{name}-db-1", f"{name}_data", folder / f"{name}-ha"
    require_image(17)
    try:
        docker(*compose, "up", "--detach")
        await_server(container)
        before, rows = state(container), as_application(port, "shop")
        roles, files = psql(container, "SELECT * FROM pg_authid"), sorted(folder.iterdir())

        shown = haop("adopt", container, "--dry-run")
        assert shown.code == 0, shown.err
        for words in (
            "work_mem = 8MB",
            "maintenance_work_mem = 96MB",
            "otherwise unchanged: reports",
            "checksums-off",
            volume,
        ):
            assert words in shown.out
        assert PASSWORD not in shown.out
        assert (before, roles, files) == (
            state(container),
            psql(container, "SELECT * FROM pg_authid"),
            sorted(folder.iterdir()),
        )
        assert haop("adopt", volume).code == 2, "needs --yes without a terminal"
        assert (before, files) == (state(container), sorted(folder.iterdir()))

        with cluster_removed_afterwards(haop, project):
            done = haop("adopt", container, "--yes", "--json", "--no-backup")
            assert done.code == 0, done.err
            document = json.loads(done.out)
            assert (document["schema"], document["done"]) == ("haop.adopt/1", True)
            assert PASSWORD not in done.out + done.err
            assert_replicated(project, rows)
            assert as_application(port, "shop") == rows
            settings = "SELECT name, setting FROM pg_settings WHERE name IN ('work_mem', 'pg_stat_statements.max')"
            assert support.sql(loaded(project), "db2", settings) == [
                ("pg_stat_statements.max", "2000"),
                ("work_mem", "8192"),
            ]
            shown = haop("adopt", container)
            assert (shown.code, "is already adopted" in shown.out) == (0, True)
            assert_down_keeps_data(haop, project, container, volume)
        # Starting the old stack again neither starts a second server nor runs initdb over the data.
        docker("start", container)
        wait_until(lambda: not state(container)["State"]["Running"], deadline=60, waiting_for=f"{container} to exit")
        # Undo the adoption with the commands that the plan printed.
        for command in document["undo"]:
            subprocess.run(["sh", "-euc", command], check=True, capture_output=True)
            if "docker start" in command:
                await_server(container)
        assert as_application(port, "shop") == rows
        assert psql(container, "SHOW maintenance_work_mem").strip() == "96MB"
        assert psql(container, "SELECT count(*) FROM pg_replication_slots").strip() == "0"
    finally:
        try_docker(*compose, "down", "--volumes")


def test_interrupted_adoption_is_resumed(haop: Haop, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """PostgreSQL 15, killed while the data directory's files move. No server starts until `adopt` runs again."""
    name, port = f"adopt15-{os.getpid()}", support.free_ports(3)
    project = folder / "ha"
    variables = ("POSTGRES_USER=shop", f"POSTGRES_PASSWORD={PASSWORD}")
    arguments = [part for variable in variables for part in ("--env", variable)]
    arguments += ["--publish", f"127.0.0.1:{port}:5432", "--volume", f"{name}:/var/lib/postgresql/data"]
    with existing_container(name, 15, *arguments), cluster_removed_afterwards(haop, project):
        psql(name, ROWS)
        rows = as_application(port, "shop")
        whole = foreign._MOVE
        killed = whole.replace('mv "$path" "$moving/"', 'mv "$path" "$moving/"; [ "$path" != ./global ] || exit 137')
        assert killed != whole
        monkeypatch.setattr(foreign, "_MOVE", killed)
        monkeypatch.setattr(foreign, "_MOVE_BACK", "exit 137")
        done = haop("adopt", name, "ha", "--name", name + "-ha", "--yes", "--no-backup")
        assert done.code == 1
        assert "run it again to resume: haop adopt" in done.err
        assert f"the database is down ({name} is stopped)" in done.err.splitlines()[-1]
        # Neither the old container nor the cluster starts on half a data directory.
        docker("start", name)
        wait_until(lambda: not state(name)["State"]["Running"], deadline=60, waiting_for=f"{name} to exit")
        done = haop("-C", "ha", "up")
        assert done.code == 1
        assert "run haop adopt again" in done.err
        monkeypatch.setattr(foreign, "_MOVE", whole)
        done = haop("adopt", name, "ha", "--yes")
        assert done.code == 0, done.err
        assert_replicated(project, rows)
        assert as_application(port, "shop") == rows
        assert_down_keeps_data(haop, project, name, name)


def test_adopt_bind_mount_of_postgres_18_with_a_superuser_and_a_logical_slot(haop: Haop, folder: Path) -> None:
    """Without POSTGRES_USER the application stays the superuser, and `haop psql` connects as that role."""
    name, port = f"adopt18-{os.getpid()}", support.free_ports(3)
    project, data = folder / "ha", folder / "data"
    data.mkdir()
    arguments = ["--env", f"POSTGRES_PASSWORD={PASSWORD}", "--env", "POSTGRES_DB=shop"]
    arguments += ["--publish", f"127.0.0.1:{port}:5432", "--volume", f"{data}:/var/lib/postgresql"]
    with (
        existing_container(name, 18, *arguments, command=("-c", "wal_level=logical")),
        cluster_removed_afterwards(haop, project),
    ):
        psql(name, ROWS, user="postgres")
        rows = as_application(port, "postgres")
        read_a_logical_slot(name)
        done = haop("adopt", name, "ha", "--name", name + "-ha", "--yes", "--no-backup")
        assert done.code == 0, done.err
        assert "its logical slots are kept" in done.out + done.err
        question = "SELECT slot_name FROM pg_replication_slots WHERE failover"
        assert support.sql(loaded(project), "db1", question) == [("events",)]
        assert haop("-C", "ha", "psql", "-c", "SELECT FROM orders").code == 0
        assert_replicated(project, rows)
        assert as_application(port, "postgres") == rows
        # If the adopted volume holds a standby, `down --volumes` refuses to delete the only primary.
        (data / "18" / "haop" / "standby.signal").touch()
        done = haop("-C", "ha", "down", "--volumes", "--yes")
        assert (done.code, "db1" in done.err) == (2, True)
        (data / "18" / "haop" / "standby.signal").unlink()
        assert_down_keeps_data(haop, project, name, str(data))
        assert (data / "18" / "haop" / "PG_VERSION").read_text().strip() == "18"
        assert [entry.name for entry in (data / "18" / "docker").iterdir()] == [facts.MOVED_NOTE]


def read_a_logical_slot(name: str) -> None:
    create = "SELECT pg_create_logical_replication_slot('events', 'pgoutput')"
    psql(name, "CREATE PUBLICATION feed", create, user="postgres")
    read = "pg_recvlogical -U postgres -d shop -S events --start -f /dev/null"
    docker("exec", "--detach", name, *read.split(), "-o", "proto_version=1", "-o", "publication_names=feed")
    wait_until(
        lambda: "events" in psql(name, "SELECT slot_name FROM pg_replication_slots WHERE active", user="postgres"),
        deadline=20,
        waiting_for="the consumer",
    )


def test_unsupported_database_is_refused_with_every_reason(haop: Haop, folder: Path) -> None:
    name, sharer = f"adoptno-{os.getpid()}", f"adoptno2-{os.getpid()}"
    variables = ("POSTGRES_USER=shop", f"POSTGRES_PASSWORD={PASSWORD}")
    arguments = [part for variable in variables for part in ("--env", variable)]
    arguments += ["--volume", f"{name}:/var/lib/postgresql/data"]
    refusal = haop("adopt", "nobody").err
    assert "there is no container 'nobody'" in refusal
    assert "docker compose ps" in refusal
    with existing_container(name, 15, *arguments):
        psql(name, "SELECT pg_create_physical_replication_slot('events')")
        psql(name, "SET password_encryption = 'md5'; CREATE ROLE legacy LOGIN PASSWORD 'unknown'")
        psql(name, "SET allow_in_place_tablespaces = on", "CREATE TABLESPACE elsewhere LOCATION ''")
        psql(name, "CREATE DATABASE one")
        before, there = state(name), sorted(folder.iterdir())
        done = haop("adopt", name, "--yes")
        assert done.code == 2
        for reason in ("slots: events", "MD5", "legacy", "tablespaces", "elsewhere"):
            assert reason in done.err
        done = haop("adopt", name, "--database", "two", "--nodes", "9", "--yes")
        assert (done.code, "it has no database two" in done.err) == (2, True)
        docker(
            "run", "--detach", "--name", sharer, "--volumes-from", name, "--entrypoint", "sleep", "postgres:15", "60"
        )
        try:
            done = haop("adopt", name, "--yes")
            assert (done.code, sharer in done.err) == (2, True)
        finally:
            docker("rm", "--force", sharer)
        assert (before, there) == (state(name), sorted(folder.iterdir()))
        docker("stop", name)
        done = haop("adopt", name, "--yes")
        assert (done.code, "it is not running" in done.err) == (2, True)
    assert not re.search(re.escape(name), docker("volume", "ls"))
