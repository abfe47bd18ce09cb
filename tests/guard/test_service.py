"""The guard as a service of the stack, and Docker's own commands with either form of the guard."""

import json
import os
import shutil
import signal
import time
from dataclasses import replace

import psutil
import pytest

from haop.guard import config, process
from haop.operations import logs, status
from haop.operations.up import up
from haop.project import guard_hold
from haop.project.placement import HOMES
from haop.system.waiting import wait_until
from tests import support
from tests.compose import stacks
from tests.guard.clients import clients
from tests.guard.conftest import await_healthy, await_primary, await_watching
from tests.guard.events import events
from tests.support import Quiet

pytestmark = pytest.mark.runtimes("compose")


@pytest.fixture(scope="module", params=["service", "process"])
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
    ("stop", "start"),
    [("stop", "start"), (None, "restart"), ("down", "up --detach"), (None, "up --detach --force-recreate")],
)
def test_compose_commands_on_the_whole_stack_cause_no_failover_and_no_half_state(either, stop, start):
    await_healthy(either)
    await_watching(either)
    before, primary, all_services = interventions(either), support.primary_of(either), running_containers(either)
    if stop:
        stacks.compose(either, stop)
        time.sleep(5)  # the guard would have restarted a node after a second
        assert running_containers(either) == []
        assert stop == "stop" or stacks.docker("ps", "-aq", "--filter", f"name={either.project.spec.name}-") == ""
    stacks.compose(either, *start.split())
    await_healthy(either)
    await_watching(either)
    assert (support.primary_of(either), interventions(either)) == (primary, before)
    assert sorted(running_containers(either)) == sorted(all_services)


def test_a_timed_pause_that_ends_does_not_start_a_stopped_stack(either):
    await_healthy(either)
    await_watching(either)
    guard_hold.pause(either.project, 8, "a test")
    stacks.compose(either, "stop")
    time.sleep(11)
    assert running_containers(either) == []
    stacks.compose(either, "start")
    await_healthy(either)
    await_watching(either)


def test_a_stop_of_the_primary_alone_is_a_failover(either):
    await_healthy(either)
    await_watching(either)
    stacks.compose(either, "stop", old := support.primary_of(either))
    await_primary(either, but=old)
    await_healthy(either)


def test_compose_up_after_haop_down_brings_automatic_failover_back(served, haop):
    assert haop("-C", str(served.project.root), "down").code == 0
    stacks.compose(served, "up", "--detach")
    await_healthy(served)
    await_watching(served)
    assert guard_hold.paused(served.project) is None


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
    socket, gate = os.stat(served.project.placement.socket), HOMES.stat()  # noqa: PTH116
    assert (gate.st_gid, bool(gate.st_mode & 0o007)) == (socket.st_gid, bool(socket.st_mode & 0o002))
    assert stacks.try_docker("exec", stacks.container(served, "db1"), "touch", "/etc/haop/x").returncode


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "hung"])
def test_docker_replaces_a_guard_that_is(served, number):
    await_watching(served)
    before = process.running_guard(served.project)
    os.kill(before.pid, number)
    if number == signal.SIGSTOP:  # as if it had last reported a minute ago
        stacks.execute(served, "guard", f"rm /tmp/beat; echo {before.pid} 0 >/tmp/beat")
    wait_until(
        lambda: (now := process.running_guard(served.project)) and now.pid != before.pid,
        deadline=60,
        pause=0.2,
        waiting_for="another guard",
    )


def test_only_an_unplanned_exit_of_the_guard_is_an_event(served):
    project = served.project

    def exits_after(action):
        await_watching(served)
        before = process.running_guard(project).pid
        action(before)
        wait_until(
            lambda: (now := process.running_guard(project)) and now.pid != before, deadline=60, waiting_for="a guard"
        )
        return [event.node for event in logs.events(project) if event.outcome == "exited"]

    def apply_a_change(_):
        folder = project.applied.parent
        shutil.copytree(project.applied, folder / ".another-version")
        (folder / ".another-link").symlink_to(".another-version")
        (folder / ".another-link").replace(project.applied)

    assert "guard" not in exits_after(apply_a_change)
    assert "guard" in exits_after(lambda pid: os.kill(pid, signal.SIGKILL))


def test_all_guard_commands_work_for_the_service(served, haop):
    at = ("-C", str(served.project.root), "guard")
    await_watching(served)
    shown = json.loads(haop(*at, "status", "--json").out)
    assert (shown["service"], shown["at_boot"]) == (True, "docker")
    assert "nothing to install" in haop(*at, "install").out
    assert stacks.haop_subprocess(served.project.root, "guard", "run").code == 2  # it raises its priority for good
    assert haop(*at, "pause").code == 0
    wait_until(lambda: "paused" in process.last_status(served.project)["doing"], deadline=30, waiting_for="the pause")
    assert haop(*at, "resume").code == haop(*at, "stop").code == 0
    assert (stacks.running(served, "guard"), haop(*at, "status").code) == (False, 3)
    assert [finding.code for finding in status.observe(served).findings if finding.hint] == ["guard-absent"]
    assert haop(*at[:2], "up").code == haop(*at, "status").code == 0


def test_the_service_waits_while_another_guard_has_the_lock(served):
    process.stop(served.project)
    with process.hold_lock(served.project):
        stacks.compose(served, "start", "guard")
        wait_until(lambda: "this one waits" in stacks.log(served, "guard"), deadline=60, waiting_for="the service")
        assert process.running_guard(served.project).pid == os.getpid()
    wait_until(lambda: process.running_guard(served.project), deadline=30, waiting_for="the service to take over")


def test_one_key_changes_the_form_and_a_program_as_recipient_selects_the_process(folder, runtime):
    def reconfigured(file, old, new):
        path = shop.project.root / file
        path.write_text(path.read_text().replace(old, new))
        findings = up(stacks.loaded(shop.project.root), Quiet()).findings
        return process.running_guard(shop.project), [
            each.message for each in findings if each.code == "guard-not-a-service"
        ]

    with support.running(support.make_project(folder / "shop", runtime=runtime, guard=True, service=False)) as shop:
        first, started = process.running_guard(shop.project), stacks.start_times(shop)
        guard, reasons = reconfigured("haop.toml", "service = false", "service = true")
        assert (first.is_service, guard.is_service, reasons) == (False, True, [])
        assert not [each for each in support.processes_in(folder) if "guard_process" in each]

        stacks.append_toml(shop, "\n[notify]\n")
        guard, reasons = reconfigured(".env", "CLUSTER_ID", "NOTIFY_URLS=exec:///bin/true\nCLUSTER_ID")
        assert (guard.is_service, len(reasons), "names a program" in reasons[0]) == (False, 1, True)
        assert sorted(running_containers(shop)) == [stacks.container(shop, node) for node in ("db1", "db2")]
        assert stacks.start_times(shop) == started


@pytest.mark.parametrize("broken", ["build", "start"])
def test_up_uses_a_process_if_the_service_cannot(folder, runtime, monkeypatch, broken):
    if broken == "build":
        (folder / "image").mkdir()
        (folder / "image" / "Dockerfile").write_text("FROM postgres:18\nRUN false\n")
        (folder / "image" / "requirements.txt").touch()
        monkeypatch.setattr(config, "image_folder", lambda: folder / "image")
    else:
        service = config.GuardService.service
        monkeypatch.setattr(config.GuardService, "service", lambda *given: replace(service(*given), capabilities=()))
    made = support.make_project(folder / "shop", runtime=runtime, guard=True, service=True)
    with stacks.cleaned_up(made):
        (reason,) = [each.message for each in stacks.up(made).findings if each.code == "guard-not-a-service"]
        assert ("cannot be built" if broken == "build" else "ended at startup") in reason
        shop = stacks.loaded(made.project.root)
        assert not process.running_guard(shop.project).is_service
        await_watching(shop)
        with clients(shop) as writers:
            shop.runtime.kill(old := support.primary_of(shop))
            await_primary(shop, but=old)
            writers.await_writes()
        assert (writers.lost(), len(events(shop, "guard failover"))) == (set(), 1)
