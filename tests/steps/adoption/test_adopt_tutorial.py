"""The tutorial docs/adopt.md, run on a terminal as it is printed."""

import json
import os
import re
import sys
from pathlib import Path

import psycopg
import pytest

from tests import support
from tests.cli.pages import ROOT, commands_in, environment_with, printed_by, run_all
from tests.conftest import Haop
from tests.core.compose.stacks import docker, try_docker
from tests.steps.adoption.old_container import (
    PASSWORD,
    ROWS,
    as_application,
    await_server,
    cluster_removed_afterwards,
    psql,
    require_image,
)

UNDO = "haop adopt --undo"
ANSWERS = {"Address for alerts": "", "Folder for": "", "[Y/n]": "y", "[y/N]": "y"}


@pytest.mark.usefixtures("default_ports")
@pytest.mark.timeout(600)
def test_the_adoption_tutorial_runs_as_printed(haop: Haop, folder: Path) -> None:
    """Its steps and the way back. The sections after that need other stacks, and have tests of their own."""
    commands = commands_in((ROOT / "docs" / "adopt.md").read_text().replace("/var/tmp/", f"{folder}/"))  # noqa: S108
    name, port = f"tutorial-{os.getpid()}", support.free_ports(1)
    stack, container = folder / name, f"{name}-db-1"
    service = {
        "image": "postgres:17",
        "ports": [f"127.0.0.1:{port}:5432"],
        "environment": {"POSTGRES_DB": "shop", "POSTGRES_PASSWORD": PASSWORD, "POSTGRES_INITDB_ARGS": "--no-sync"},
        "volumes": ["data:/var/lib/postgresql/data"],
    }
    stack.mkdir()
    (stack / "compose.yaml").write_text(json.dumps({"services": {"db": service}, "volumes": {"data": {}}}))
    compose = ("compose", "--project-directory", str(stack))
    environment = environment_with(Path(sys.executable).parent, "compose")
    require_image(17)
    try:
        docker(*compose, "up", "--detach")
        await_server(container)
        psql(container, ROWS, user="postgres")
        rows = as_application(port, "postgres")
        with cluster_removed_afterwards(haop, stack / f"{name}-ha"):
            answers = {**ANSWERS, "To continue, type": f"{name}-ha"}
            screens = run_all(commands[: commands.index(UNDO)], stack, environment, answers)
            assert "COPY public.orders" in (folder / "before-haop.sql").read_text()
            plan, adoption = printed_by(screens, "haop adopt db")
            assert f"reuse volume {name}_data for db1" in plan
            for question in ("Folder for", "Address for alerts"):
                assert (question in plan, question in adoption) == (False, True)
            assert "not protected against" in adoption
            (status,) = printed_by(screens, "haop status")
            assert re.search(r"is healthy .* db1 \S+ primary .* db2 \S+ standby streaming", status), status
            (drill,) = printed_by(screens, "haop drill failover")
            for text in ("To continue, type", "writes failed for", "PASSED kill db1 → db2"):
                assert text in drill
            assert "no automatic failover" not in drill
            for path in ("compose.override.yaml", f"{name}-ha/haop.toml", f"{name}-ha/.env"):
                assert (stack / path).is_file()
            assert as_application(port, "postgres") == rows

            with psycopg.connect(host="127.0.0.1", port=port, user="postgres", password=PASSWORD, dbname="shop") as app:
                app.execute("INSERT INTO orders VALUES (0, 'written since the adoption')")
            written = as_application(port, "postgres")
            run_all([UNDO], stack, environment, answers)
            assert as_application(port, "postgres") == written != rows
            run_all(["haop backup", "haop protect --undo"], stack, environment, answers)
            assert psql(container, "SELECT count(*) FROM pg_replication_slots", user="postgres").strip() == "0"
    finally:
        try_docker(*compose, "down", "--volumes")
        try_docker("volume", "rm", f"{name}_data")  # Compose keeps it while the service is adopted
