"""Tells which of Docker's containers are PostgreSQL servers."""

from contextlib import closing
from pathlib import PurePosixPath

from haop.clients.docker.engine import connect, translate_errors
from haop.clients.docker.listing import Entry
from haop.steps.protect.client import variable

_PORT = 5432


def may_be_postgres(entry: Entry) -> bool:
    """Return whether a listed container is worth an examination."""
    has_port = any(each["PrivatePort"] == _PORT for each in entry["Ports"] or ())
    return has_port or "postgres" in f"{entry['Image']} {entry['Command']}"


def is_server(entry: Entry) -> bool:
    """Return whether the container's command is the server, or has started one. Clients use the same images."""
    with closing(connect()) as client, translate_errors("inspect the container"):
        details = client.inspect_container(entry["Id"])
        program, first = PurePosixPath(details["Path"]).name, next(iter(details["Args"] or ()), "")
        if program == "docker-entrypoint.sh" and variable(details, "PGDATA"):
            program = "postgres" if first.startswith("-") else PurePosixPath(first).name
        if program == "postgres" or entry["State"] not in {"running", "paused"}:
            return program == "postgres"
        return any(row[-1].startswith("postgres: ") for row in client.top(entry["Id"])["Processes"] or ())
