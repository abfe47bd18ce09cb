"""`haop follow` in an empty folder brings the application, and later commands change or end that copy."""

import json
import secrets

import pytest

from haop.cluster import Cluster
from haop.follow.application import places
from haop.project import copied_files, find, load
from tests import support
from tests.compose import stacks
from tests.follow.pair import ssh_to_here
from tests.journeys.owner import Shell

pytestmark = pytest.mark.timeout(1200)

COMPOSE = """\
services:
  db:
    image: postgres:18
    environment: {POSTGRES_USER: app, POSTGRES_PASSWORD: "${PASSWORD:?}"}
    volumes: ["./postgres:/var/lib/postgresql", "./words:/words:ro"]
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 5s, retries: 99}
  web:
    build: web
    init: true
    stop_signal: SIGTERM
    entrypoint: [sh, -c, "echo picture | tee /uploads/one /cache/one; exec sleep infinity"]
    volumes: ["uploads:/uploads", "cache:/cache"]
volumes: {uploads: {}, cache: {}, later: {}}
"""


@pytest.fixture
def machines():
    """An adopted application, an empty folder, and the command that pairs them."""
    name = f"shop-{secrets.token_hex(3)}"
    with support.folder() as folder, ssh_to_here(folder) as gateway:
        first, second = Shell(None, folder / name), Shell(None, folder / f"Spare {name}")
        (first.folder / "web").mkdir(parents=True)
        second.folder.mkdir()
        texts = {"compose.yaml": COMPOSE, ".env": "PASSWORD=secret", "words": "a", "web/Dockerfile": "FROM postgres:18"}
        for file, text in texts.items():
            (first.folder / file).write_text(text)
        port = support.free_ports(10)
        try:
            first.run("docker", "compose", "up", "--detach", "--wait")
            first.haop("adopt", "db", "--yes", "--first-port", str(port))
            yield first, second, ("follow", f"ssh://ops@{gateway}{first.folder}", "--port", str(port + 8))
        finally:
            remove_all(name, "ps --all --quiet", "rm --force --volumes")
            for config in folder.glob("*/*/haop.toml"):
                support.destroy(Cluster.of(load(config.parent).whole))
            remove_all(name, "network ls --quiet", "network rm")
            remove_all(name, "volume ls --quiet", "volume rm")
            for image in stacks.docker("images", "--format={{.Repository}}", f"*{name}-web").split():
                stacks.docker("rmi", "--no-prune", image)


def remove_all(name, listing, removal):
    if found := stacks.docker(*listing.split(), f"--filter=name={name}").split():
        stacks.docker(*removal.split(), *found)


def copied(machine):
    record = places.copied(load(find(machine.folder)))
    return record and {each.name: each.location for each in record.places}


def in_web(machine, script):
    return machine.run("docker", "compose", "run", "--rm", "--no-deps", "--entrypoint=sh", "web", "-c", script)


def test_from_the_empty_folder_to_the_end_of_the_copy(machines):
    first, second, follow = machines
    project = f"spare{first.folder.name}"
    assert "--files" in second.transcript(*follow, "--yes", code=2).stderr
    plan = json.loads(second.haop(*follow, "--dry-run", "--json"))["plan"]
    assert f"copy uploads, 8 B, to the volume {project}_uploads" in plan
    assert not any(second.folder.iterdir())

    second.haop(*follow, "--exclude", "cache", answer="\ny")
    assert (second.folder / "words").read_text() == "a"
    assert stacks.docker("images", "--quiet", f"{project}-web")
    assert in_web(second, "cat /uploads/one; ls /cache") == "picture"
    first.await_finding(None)

    compose = first.folder / "compose.yaml"
    compose.write_text(compose.read_text().replace('"cache:/cache"', '"cache:/cache", "later:/later"'))
    assert first.await_finding("files-not-copied")["message"].endswith(": later")
    repeated = second.transcript("follow", "--yes")
    assert "new: copy later" in repeated.stderr
    assert (repeated.stdout + repeated.stderr).count("ok copy the application's files") == 1
    assert copied(first).keys() == copied(second).keys() == {".", "uploads", "later"}

    second.folder = second.folder.rename(second.folder.with_name(f"new{project}"))
    second.haop("up")
    assert (copied(second)["."], copied(second)["uploads"]) == (str(second.folder), f"new{project}_uploads")
    assert second.run("docker", "compose", "ps", "--all", "--quiet", "db")

    second.haop("follow", "--no-files", "--yes")
    assert (copied(first), copied(second)) == (None, None)
    container = copied_files.container_name(load(find(second.folder)).spec.name)
    assert not stacks.docker("ps", "--all", "--quiet", f"--filter=name={container}")
    assert (second.folder / ".env").read_text() == "PASSWORD=secret"
