"""With live-restore, containers outlive Docker, which returns on a new socket. On a test host of its own."""

import json
import shlex
import subprocess
import sys

import pytest

from haop.docker.compose import build
from haop.guard import config
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import hosts_skip_reason
from tests.guard.events import await_event, events
from tests.hosts import lab

# The host's first process starts Docker whenever /run/off is missing.
DOCKERD = ("bash", "-c", 'while sleep 0.2; do [ -e /run/off ] || dockerd --live-restore "$@"; done', "bash")


@pytest.mark.runtimes("compose")
def test_guard_fences_nothing_without_docker_and_fails_over_after_its_return(runtime, folder):
    if reason := hosts_skip_reason():
        pytest.skip(reason)
    image = config.image()
    build(image["image"], config.image_folder(), image["arguments"], print)
    shop = support.make_project(folder / "shop", runtime=runtime, postgres=18, guard=True, service=True)
    haop = f"{shlex.quote(sys.executable)} -m haop -C {shop.project.root}"
    with lab.hosts(1, ["postgres:18", image["image"]], DOCKERD) as (host,):

        def shell(line):
            return subprocess.run((*host.inside, "sh", "-c", line), check=True, stdout=subprocess.PIPE).stdout

        def guard_state():
            return json.loads((shop.project.records / "guard" / "state.json").read_text())

        shell(f"{haop} up")
        shell("touch /run/off; kill $(cat /run/docker.pid)")
        wait_until(lambda: guard_state()["runtime_problem"], deadline=60, pause=0.2, waiting_for="the guard to notice")
        blind = guard_state()["pid"]
        shell("rm /run/off")
        wait_until(
            lambda: (state := guard_state())["pid"] != blind and state["primary"] == "db1",
            deadline=90,
            pause=0.2,
            waiting_for="a guard with the new socket",
        )
        shell(f"{haop} status")
        assert events(shop, "guard failover") == []
        assert b"Traceback" not in shell(f"docker logs {shop.project.spec.name}-guard-1 2>&1")
        shell(f"docker kill {shop.project.spec.name}-db1-1")
        assert "promoted db2" in await_event(shop, "guard failover")
        shell(f"{haop} down --volumes --yes")
