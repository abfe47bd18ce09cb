"""A container before and after its adoption: its rows, its state and its removal."""

import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import psycopg
import pytest
from psycopg import conninfo

from haop.system.waiting import wait_until
from tests import support
from tests.conftest import REQUIRED, Haop
from tests.core.compose.stacks import docker, loaded, try_docker

PASSWORD = "of the old days"
ROWS = "CREATE TABLE orders AS SELECT i AS id, md5(i::text) AS note FROM generate_series(1, 5000) AS i;"
DIGEST = "SELECT count(*), md5(string_agg(note, '' ORDER BY id)) FROM orders"


def require_image(major: int) -> None:
    """Images of versions between the oldest and the newest are built only for these tests."""
    if try_docker("image", "inspect", f"postgres:{major}").returncode:
        (pytest.fail if "compose" in REQUIRED else pytest.skip)(f"no image postgres:{major}")


def await_server(name: str) -> None:
    """Wait over TCP: the temporary server of the image's initialisation has no TCP port."""
    argv = ("exec", name, "pg_isready", "--quiet", "--host", "127.0.0.1", "--dbname", "template1")
    wait_until(lambda: try_docker(*argv).returncode == 0, deadline=60, pause=0.1, waiting_for=f"{name} to answer")


@contextmanager
def cluster_removed_afterwards(haop: Haop, project: Path) -> Iterator[None]:
    """Remove the project's cluster afterwards, whatever its state."""
    try:
        yield
    finally:
        if (project / "haop.toml").exists():
            with suppress(BaseException):
                support.destroy(loaded(project))


def psql(container: str, *statements: str, user: str = "shop") -> str:
    commands = [part for statement in statements for part in ("-c", statement)]
    return docker("exec", "--user", "postgres", container, "psql", "-XAtq", "-U", user, "-d", "shop", *commands)


def as_application(port: int, user: str, password: str = PASSWORD) -> tuple[Any, ...]:
    """Read the table's digest with the application's original connection string."""
    where = conninfo.make_conninfo("", host="127.0.0.1", port=port, user=user, password=password, dbname="shop")
    with psycopg.connect(where, connect_timeout=5) as connection:
        row = connection.execute(DIGEST).fetchone()
        assert row
        return row


def state(container: str) -> dict[str, Any]:
    found = json.loads(docker("inspect", container))[0]
    parts = {key: found[key] for key in ("Id", "Created", "State", "RestartCount")}
    return {**parts, **found["HostConfig"]["RestartPolicy"]}
