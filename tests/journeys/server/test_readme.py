"""The README's screens of a whole machine and of a deployment, run on a terminal of a test host."""

import os
import shlex
import sys
from dataclasses import replace

import pytest

from tests import terminal
from tests.cli.pages import ROOT
from tests.cli.shown_screens import ANSWERS, SCREEN, missing
from tests.journeys.server import stacks
from tests.journeys.server.server import Server, machines
from tests.journeys.twins.hosts import POSTGRES

README = (ROOT / "README.md").read_text()
STORE = "s3://backups/server1"  # The test has an SFTP server in its place.
SQL = "docker exec shop-db-1 psql -XAt -U postgres -c"


def shop():
    """Return a stack with a database, uploads, and an image of its own."""
    stack = stacks.with_postgres("shop")
    app = {**stack.services["app"], "image": "shop:1", "volumes": ["./www:/www:ro", "uploads:/data"]}
    return replace(stack, services={**stack.services, "app": app})


def lacking_lines(server, store, heading):
    """Run the command of a section, and return the lines of the README's screen that the real one lacks."""
    ((command, shown),) = SCREEN.findall(README.partition(f"## {heading}\n")[2].partition("\n## ")[0])
    line = f"cd /srv/shop; {shlex.quote(sys.executable)} -m {command.replace(STORE, store.url)}"
    environment = {"PATH": os.environ["PATH"], "HOME": "/srv/owner", **store.variables}
    inside = shlex.join((*server.host.inside, "bash", "-c", line))
    screen = terminal.run(inside, ROOT, environment, answers=ANSWERS, width=100)
    print(f"$ {command}\n{screen}")
    return missing(shown.replace(STORE, store.url), screen)


@pytest.mark.usefixtures("default_timings")
@pytest.mark.timeout(900)
def test_machine_is_protected_and_an_update_is_taken_back_as_shown(folder):
    with machines(folder, 1) as ((host,), store):
        server = Server(host)
        server.prepare()
        server.run(f"docker tag {POSTGRES['musl']} shop:1; mkdir /srv/backups")
        for stack in (shop(), stacks.with_files("photos"), stacks.proxy(["shop", "photos"])):
            server.install(stack)
        server.eventually("docker exec shop-db-1 pg_isready --host 127.0.0.1")
        server.run(f"{SQL} 'CREATE TABLE orders AS SELECT n AS id, n AS total FROM generate_series(1, 500) AS n'")
        lacking = lacking_lines(server, store, "Protect a machine")

        server.run(f"""cd /srv/shop; echo 'FROM shop:1\nENV VERSION=2' | docker build --quiet --tag shop:2 -
            sed -i s/shop:1/shop:2/ compose.yaml; docker compose up --detach; sleep 1
            {SQL} 'ALTER TABLE orders DROP COLUMN total'""")
        lacking += lacking_lines(server, store, "Take an update back")
        assert server.run(f"{SQL} 'SELECT sum(total) FROM orders'") == "125250"
        assert server.run("docker inspect --format '{{.Config.Image}}' shop-app-1") == "shop:1"
        assert not lacking
