"""`haop follow` in an empty folder brings the application, and later commands change or end that copy."""

import json
import secrets
import sqlite3
import tomllib
from contextlib import closing, contextmanager

import pytest

from haop.application.data_mounts import DataMount
from haop.application.declared import DeclaredMount
from haop.application.synced_mounts import SyncedMount, SyncedMounts
from haop.core.cluster import Cluster
from haop.core.project import find, load
from haop.steps.file_sync import containers, private_parents, sync_status, synced_mounts
from haop.steps.file_sync.survey import Survey
from haop.steps.follow.application import readiness
from haop.system.progress import NO_PROGRESS
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_compose
from tests.core.compose import stacks
from tests.journeys.owner import Shell
from tests.polling import poll
from tests.steps.file_sync.folders import rights
from tests.steps.follow.pair import ssh_to_here
from tests.steps.follow.removal import remove_all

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


@contextmanager
def adopted_and_empty():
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
            first.haop("adopt", "db", "--yes", "--no-backup", "--first-port", str(port))
            yield first, second, ("follow", f"ssh://ops@{gateway}{first.folder}", "--port", str(port + 8))
        finally:
            remove_all(f"{name}.*-guard-", "ps --all --quiet", "rm --force")  # first: they remove containers, too
            remove_all(name, "ps --all --quiet", "rm --force --volumes")
            for config in folder.glob("*/*/haop.toml"):
                support.destroy(Cluster.of(load(config.parent).whole))
            remove_all(name, "network ls --quiet", "network rm")
            remove_all(name, "volume ls --quiet", "volume rm")
            for image in stacks.docker("images", "--format={{.Repository}}", f"*{name}-web").split():
                stacks.docker("rmi", "--no-prune", image)


@pytest.fixture
def machines():
    with adopted_and_empty() as made:
        yield made


def copied(machine):
    record = synced_mounts.read_if_enabled(load(find(machine.folder)))
    return record and {each.name: each.location for each in record.places}


def in_web(machine, script):
    return machine.run("docker", "compose", "run", "--rm", "--no-deps", "--entrypoint=sh", "web", "-c", script)


def test_from_the_empty_folder_to_the_end_of_the_copy(machines):
    first, second, follow = machines
    project = f"spare{first.folder.name}"
    assert "--files" in second.transcript(*follow, "--no-files", "--yes", code=2).stderr
    with closing(sqlite3.connect(first.folder / "web/job queue")) as database:
        database.execute("CREATE TABLE jobs (name)")
    plan = json.loads(second.haop(*follow, "--dry-run", "--json"))["plan"]
    assert f"copy uploads, 8 B, to the volume {project}_uploads" in plan
    assert "SQLite files, each copied together with its journals: ./web/job queue" in plan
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

    former, before = second.folder, load(find(second.folder))
    container, records = sync_status.container_name(before.spec.name), before.records
    second.folder = former.rename(former.with_name(f"new{project}"))
    stacks.docker("stop", container)
    wait_until(lambda: str(former) in str(sync_status.read(records).problem), deadline=60, waiting_for="the guard")
    assert not (former / "compose.yaml").exists()
    second.haop("up")
    containers.sync_now(Cluster.of(load(find(second.folder))), NO_PROGRESS)
    assert (copied(second)["."], copied(second)["uploads"]) == (str(second.folder), f"new{project}_uploads")
    assert second.run("docker", "compose", "ps", "--all", "--quiet", "db")

    second.haop("follow", "--no-files", "--yes")
    second.haop("follow", "--yes")
    assert (copied(first), copied(second)) == (None, None)
    for machine in (first, second):
        assert tomllib.loads(load(find(machine.folder)).config)["follow"]["files"] is False
    assert not stacks.docker("ps", "--all", "--quiet", f"--filter=name={container}")
    assert (second.folder / ".env").read_text() == "PASSWORD=secret"


def problems_of(machine):
    return readiness.examine(Cluster.of(load(find(machine.folder))), "db1").problems


@pytest.fixture(scope="module")
def following():
    """The two machines after `haop follow`. The last test that has them leaves the source dead."""
    with adopted_and_empty() as (first, second, follow):
        compose = first.folder / "compose.yaml"
        compose.write_text(compose.read_text().replace("    init: true\n", "    init: true\n    env_file: web.env\n"))
        (first.folder / "web.env").write_text("URL=postgres://app:secret@db/app")
        second.haop(*follow, "--yes")
        yield first, second


def test_a_mass_deletion_is_held_and_an_uncopied_volume_refuses_a_hand_over(following):
    first, second = following
    cluster = Cluster.of(load(find(second.folder)))

    for machine in (first, second):
        in_web(first, "cd /uploads; touch -d 2020-01-01 $(seq 200)")
        containers.sync_now(cluster, NO_PROGRESS)
        in_web(first, "rm /uploads/[0-9]*")
        assert "200 of uploads" in machine.await_finding("files-deletion-held")["hint"]
        assert in_web(second, "ls /uploads | wc -l") == "201"
        assert "200 files of uploads" in machine.haop("acknowledge")
        machine.await_finding(None)
        assert in_web(second, "ls /uploads") == "one"

    (first.folder / "more.yaml").write_text('services: {web: {volumes: ["later:/later"]}}')
    files = [f"--file={each}.yaml" for each in ("compose", "compose.override", "more")]
    first.run("docker", "compose", *files, "up", "--detach", "web")
    poll(lambda: "later" in copied(second), deadline=60, waiting_for="the guards to add the volume")
    (problem,) = problems_of(second)  # The files are copied, but a promotion would not mount them.
    assert "name later in the Compose files" in problem.hint
    assert "does not copy" in second.transcript("promote", "--yes", code=2).stderr

    (first.folder / "more.yaml").unlink()
    first.run("docker", "compose", "up", "--detach", "web")
    assert not problems_of(second)


def test_status_drill_and_emergency_say_what_the_follower_has_of_the_application(following):
    first, second = following
    assert "accepts the application's password" in second.haop("drill", "follower")
    for machine in (first, second):
        assert machine.status()["follow"]["files"]["age_seconds"] < 120

    (second.folder / "web.env").write_text("URL=postgres://app:retired@db/app")
    cluster = Cluster.of(load(find(second.folder)))
    containers.sync_now(cluster, NO_PROGRESS)
    assert "./web.env" in second.haop("promote", "--dry-run")
    poll(lambda: "./web.env" in first.haop("status"), deadline=30, waiting_for="the follower's report")
    assert "password that web has in URL" in second.haop("drill", "follower", code=3)

    stacks.docker("kill", stacks.container(Cluster.of(load(find(first.folder))), "guard"))
    stacks.docker("kill", stacks.container(Cluster.of(load(find(first.folder))), "link"))
    assert "the application's files here are of 20" in second.transcript("promote", "--yes", code=2).stderr

    lacking = {"build": "web", "volumes": ["./none:/a", "shared:/b"], "networks": ["proxy"], "secrets": ["key"]}
    external = {"external": True, "name": f"{first.folder.name}-none"}
    stack = {
        "services": {"db": {"image": "postgres:18"}, "other": lacking},
        "volumes": {"shared": external},
        "networks": {"proxy": external},
        "secrets": {"key": {"file": "key"}},
    }
    (second.folder / "web.env").unlink()
    assert [each.check for each in problems_of(second)] == ["compose"]
    (second.folder / "compose.yaml").write_text(json.dumps(stack))
    (second.folder / "compose.override.yaml").unlink(missing_ok=True)
    checks = [each.check for each in problems_of(second)]
    assert checks == ["files", "lines", "image", "path", "path", "volume", "network"]


def test_the_missing_parent_of_a_private_folder_is_created_closed(folder):
    require_compose()
    chosen = [SyncedMount(name=name, location=f"{folder}/{name}") for name in ("closed/media", "open/media", "media")]
    mounts = [DeclaredMount(service="web", target="/", source=each.name) for each in chosen]
    found = Survey(
        places=[DataMount(mount=each, location="", leads_to="", is_private="open" not in each.name) for each in mounts]
    )
    record = SyncedMounts(places=chosen, user=1234, group=1234, private=())
    private_parents.create(found, record, "postgres:18")
    assert {each.name: rights(each) for each in folder.iterdir()} == {"closed": (1234, 1234, 0o700)}
    assert private_parents.exposed_mounts(found, record) == chosen[2:]
