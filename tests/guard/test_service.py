"""The guard as a service of the stack, and Docker's own commands with either form of the guard."""

import json
import os
import signal
import time
from contextlib import suppress

import psutil
import pytest

from haop.core.operations import status
from haop.core.project import guard_hold
from haop.core.state import directory
from haop.guard import config, process
from haop.system import pids
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose import stacks
from tests.core.compose.init_scripts import await_health, health
from tests.diagnostics.machine import listed_alone
from tests.findings import problems
from tests.guard.conftest import await_healthy, await_watching
from tests.monitoring.receiver import Receiver
from tests.monitoring.support import with_notify_urls

pytestmark = pytest.mark.runtimes("compose")


@pytest.fixture(scope="module")
def either(request, runtime):
    with support.folder() as folder:
        made = support.make_project(
            folder / "shop", runtime=runtime, guard=True, service=request.param == "service", endpoint=True
        )
        with support.running(made) as cluster:
            yield cluster


@pytest.fixture(scope="module")
def served(runtime):
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime=runtime, guard=True, service=True)) as cluster,
    ):
        yield cluster


def running_containers(cluster):
    return stacks.docker(
        "ps", "--format", "{{.Names}}", "--filter", f"label=io.haop.cluster={cluster.project.spec.name}"
    ).split()


def interventions(cluster):
    return [event.action for event in cluster.project.events() if event.action in {"guard failover", "guard repair"}]


@pytest.mark.parametrize(
    ("either", "stop", "start"),
    [
        ("service", None, "up --detach --force-recreate"),
        ("process", "down", "up --detach"),
    ],
    indirect=["either"],
    scope="module",
)
def test_compose_commands_on_the_whole_stack_cause_no_failover_and_no_half_state(either, stop, start):
    await_healthy(either)
    await_watching(either)
    before, primary, all_services = interventions(either), support.primary_of(either), running_containers(either)
    if stop:
        stacks.compose(either, stop)
        time.sleep(5)  # the guard would have restarted a node after a second
        assert running_containers(either) == []
        assert stacks.docker("ps", "-aq", "--filter", f"name={either.project.spec.name}-") == ""
    stacks.compose(either, *start.split())
    await_healthy(either)
    await_watching(either)
    assert (support.primary_of(either), interventions(either)) == (primary, before)
    assert sorted(running_containers(either)) == sorted(all_services)


@pytest.mark.parametrize("either", ["process"], indirect=True, scope="module")
def test_owner_is_told_when_a_reboot_ends_a_guard_that_nothing_starts_again(either, haop):
    root, toml = either.project.root, either.project.root / "haop.toml"
    at, ended = ("-C", str(root)), "the guard was ended, as by a reboot, and nothing starts it again"
    with Receiver().running() as receiver, support.replaced_text(toml, f"{toml.read_text()}\n[notify]\n"):
        with_notify_urls(either, receiver.url)
        for command in (("up", "--yes"), ("guard", "stop"), ("up", "--yes")):
            assert haop(*at, *command).code == 0
        await_watching(either)
        assert [title for title in receiver.titles() if ended in title] == [], "haop's own stop is no news"

        guard, containers = psutil.Process(process.running_guard(either.project).pid), running_containers(either)
        for each in (guard, *guard.children(recursive=True)):  # as systemd ends a session
            for number in (signal.SIGTERM, signal.SIGHUP):
                with suppress(psutil.NoSuchProcess):
                    each.send_signal(number)
        wait_until(lambda: not pids.is_alive(guard), deadline=60, waiting_for="the guard's end")
        (message,) = [each["message"] for each in receiver.messages if ended in each["title"]]
        assert "Do: once the machine runs: haop up; to start the guard at boot: haop guard install" in message

        stacks.docker("stop", *containers)
        stacks.docker("start", *containers)
        wait_until(
            lambda: [each.code for each in problems(either)] == ["guard-absent"], deadline=120, waiting_for="the nodes"
        )
        listed, doctor = listed_alone(root), haop(*at, "doctor", "--json")
        assert (haop(*at, "status").code, listed.health) == (3, "degraded")
        assert "guard not running" in json.dumps(json.loads(doctor.out)["protection"]["crashed_server"])
        primary, standby = support.primary_of(either), support.standby_of(either)
        await_health(
            either, standby, "unhealthy", "standby, streaming; no guard runs, so there is no failover: haop up"
        )
        assert health(either, primary) == ("healthy", "primary")
    assert haop(*at, "up", "--yes").code == 0
    await_health(either, standby, "healthy", "standby, streaming")


def test_compose_up_after_haop_down_brings_automatic_failover_back(served, haop):
    assert haop("-C", str(served.project.root), "down").code == 0
    stacks.compose(served, "up", "--detach")
    await_healthy(served)
    await_watching(served)
    assert guard_hold.current_pause(served.project) is None


def test_only_the_guard_has_the_socket_and_it_has_no_more_than_it_needs(served):
    found = stacks.inspect(served, "guard")
    settings = found["HostConfig"]
    assert (settings["ReadonlyRootfs"], settings["Privileged"], settings["NetworkMode"]) == (True, False, "host")
    assert (settings["CapDrop"], settings["PortBindings"] or {}) == (["ALL"], {})
    listening = [each for each in psutil.Process(found["State"]["Pid"]).net_connections() if each.status == "LISTEN"]
    assert listening == []
    for name in stacks.services(served):
        sources = [mount["Source"] for mount in stacks.inspect(served, name)["Mounts"] if mount["Type"] == "bind"]
        assert name == "guard" or sources == []
        assert not [source for source in sources if source.startswith(str(served.project.root.parent))]
        assert stacks.inspect(served, name)["Config"]["Labels"]["com.centurylinklabs.watchtower.enable"] == "false"
    socket, gate = os.stat(served.project.placement.socket), directory.ROOT.stat()  # noqa: PTH116
    assert (gate.st_gid, bool(gate.st_mode & 0o007)) == (socket.st_gid, bool(socket.st_mode & 0o002))
    assert stacks.try_docker("exec", stacks.container(served, "db1"), "touch", "/etc/haop/x").returncode


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "hung"])
def test_docker_replaces_a_guard_that_is(served, number):
    await_watching(served)
    before = process.running_guard(served.project)
    os.kill(before.pid, number)
    if number == signal.SIGSTOP:  # as if it had last reported a minute ago
        stacks.execute(served, "guard", "rm /tmp/beat; echo 0 >/tmp/beat")
    wait_until(
        lambda: (now := process.running_guard(served.project)) and now.pid != before.pid,
        deadline=60,
        pause=0.2,
        waiting_for="another guard",
    )


def test_all_guard_commands_work_for_the_service(served, haop):
    at = ("-C", str(served.project.root), "guard")
    await_watching(served)
    shown = json.loads(haop(*at, "status", "--json").out)
    assert (shown["service"], shown["at_boot"]) == (True, "docker")
    assert "nothing to install" in haop(*at, "install").out
    assert stacks.haop_subprocess(served.project.root, "guard", "run").code == 2
    assert haop(*at, "pause").code == 0
    wait_until(lambda: "paused" in process.last_status(served.project)["doing"], deadline=30, waiting_for="the pause")
    assert haop(*at, "resume").code == haop(*at, "stop").code == 0
    assert (stacks.running(served, "guard"), haop(*at, "status").code) == (False, 3)
    assert [finding.code for finding in status.observe(served).findings if finding.hint] == ["guard-absent"]
    assert haop(*at[:2], "up").code == haop(*at, "status").code == 0


def test_up_uses_a_process_if_the_service_cannot_be_built(folder, runtime, monkeypatch):
    (folder / "image").mkdir()
    (folder / "image" / "Dockerfile").write_text("FROM postgres:18\nRUN false\n")
    (folder / "image" / "requirements.txt").touch()
    monkeypatch.setattr(config, "image_folder", lambda: folder / "image")
    made = support.make_project(folder / "shop", runtime=runtime, guard=True, service=True)
    with stacks.cleaned_up(made):
        (reason,) = [each.message for each in stacks.up(made).findings if each.code == "guard-not-a-service"]
        assert "cannot be built" in reason
        shop = stacks.loaded(made.project.root)
        assert not process.running_guard(shop.project).is_service
        await_watching(shop)
