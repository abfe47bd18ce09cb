"""With default settings, a deployment reaches the follower without a command. Each machine has its own Docker."""

import pytest

from haop.system.waiting import wait_until
from tests.conftest import require_hosts
from tests.core.hosts import lab
from tests.journeys.account import BOOT, Account
from tests.journeys.images import IMAGE, images

pytestmark = [pytest.mark.alone, pytest.mark.timeout(1200)]

COMPOSE_FILE = "docker-compose.yml"
COMPOSE = """\
services:
  db:
    image: postgres:18
    environment: {POSTGRES_USER: app, POSTGRES_PASSWORD: secret}
    volumes: ["data:/var/lib/postgresql"]
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 2s, retries: 99}
  web:
    image: web:1
    init: true
    stop_signal: SIGTERM
    entrypoint: [sleep, infinity]
    volumes: [uploads:/uploads]
volumes: {data: {}, uploads: {}, later: {}}
"""
NEW_MOUNTS = "later:/later, ../media:/media, ../taken:/taken, /etc/ssl:/system:ro"


@pytest.fixture
def machines():
    require_hosts()
    with lab.hosts(2, images(), BOOT) as hosts:
        made = Account(hosts[0], "anna", 1000, "shop"), Account(hosts[1], "ben", 1001, "spare")
        for machine in made:
            machine.create()
            machine.install()
        yield made


def deploy(machine, version):
    """No registry has the image."""
    steps = (f"FROM {IMAGE}", f"RUN echo {version} >/version")
    machine.run("sh", "-c", f'printf "%s\\n" "$@" | docker build --tag web:{version} -', "sh", *steps)
    machine.edit(COMPOSE_FILE, r"image: web:\d", f"image: web:{version}")
    machine.run("docker", "compose", "up", "--detach", "--wait")


def in_web(machine, script):
    return machine.run("docker", "compose", "exec", "-T", "web", "sh", "-c", script)


def await_versions(machine, expected):
    def has_them():
        return {*machine.run("docker", "images", "--format={{.Tag}}", "web").split()} == expected

    wait_until(has_them, deadline=120, pause=1, waiting_for=f"the versions {expected}")


def test_follower_gets_new_images_and_mounts_and_a_promotion_moves_the_application(machines):
    first, second = machines
    first.write_files({COMPOSE_FILE: COMPOSE})
    deploy(first, 1)
    in_web(first, "echo first >/uploads/file")
    first.haop("adopt", "db", "--yes")
    second.haop("follow", first.url, "--yes")
    second.run("sh", "-c", "mkdir ../taken; echo unrelated >../taken/file")

    first.edit(COMPOSE_FILE, "uploads:/uploads", f"uploads:/uploads, {NEW_MOUNTS}")
    deploy(first, 2)
    in_web(first, "for name in later media taken; do echo $name >/$name/file; done")
    await_versions(second, {"1", "2"})
    deploy(first, 3)
    await_versions(second, {"1", "3"})  # The guard removes only what it has fetched.
    wait_until(second.file("../media/file").exists, deadline=120, waiting_for="the new folder's file")
    assert second.await_finding("files-not-copied")["message"].endswith(": ../taken")
    assert second.file("../taken/file").read_text() == "unrelated\n"

    second.run("rm", "../taken/file")
    wait_until(second.file("../taken/file").exists, deadline=180, waiting_for="the file of the emptied folder")
    second.await_finding(None)
    second.haop("promote", "--yes")
    assert first.run("docker", "compose", "ps", "--quiet", "web") == ""
    contents = in_web(second, "cat /version /uploads/file /later/file /media/file /taken/file")
    assert contents.split() == ["3", "first", "later", "media", "taken"]

    deploy(second, 4)  # The former source knows no URL for ssh.
    await_versions(first, {"1", "2", "3", "4"})
