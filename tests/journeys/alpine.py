"""Miniflux's stack on Alpine, where the application has a role that is no superuser."""

from tests.core.compose.stacks import build_test_image
from tests.journeys.journey import COMPOSE_FILE
from tests.journeys.machine import Machine

_URL = "DATABASE_URL=postgres://miniflux:of-the-database@db/miniflux?sslmode=disable"
_ROLE = "CREATE ROLE miniflux LOGIN CREATEDB PASSWORD 'of-the-database'; ALTER DATABASE miniflux OWNER TO miniflux;"


def on_alpine(machine: Machine) -> None:
    """Edit a stack that has never run. The role's password is in no container's variables, so haop cannot know it."""
    (machine.folder / "role.sql").write_text(_ROLE)
    for old, new in {
        "postgres:18": build_test_image("musl"),
        ":/var/lib/postgresql\n": ":/var/lib/postgresql/data\n      - ./role.sql:/docker-entrypoint-initdb.d/1.sql\n",
        "POSTGRES_USER=miniflux": "POSTGRES_USER=postgres",
        "POSTGRES_PASSWORD=of-the-database": "POSTGRES_PASSWORD=of-the-superuser",
        f"      - {_URL}\n": "",
        "  app:\n": f"  app:\n    command: env {_URL} miniflux\n",
    }.items():
        machine.replace(COMPOSE_FILE, old, new)
