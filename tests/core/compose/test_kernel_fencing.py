"""haop asks the kernel whether a node's processes have exited, while Docker still tears down the container."""

import errno
import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from uuid import uuid4

import pytest

from haop.clients.docker import containers, kernel
from haop.clients.docker.containers import Containers
from haop.core.cluster import Cluster
from haop.core.operations import failover
from haop.core.operations.up import up
from haop.core.runtimes.compose.runtime import ComposeRuntime
from haop.errors import HaopError
from haop.model.service import State
from haop.system import pidfd
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_compose


@pytest.fixture(scope="module")
def shop() -> Iterator[Cluster]:
    require_compose()
    if os.geteuid():
        pytest.skip("only root may enter the volumes' folders")
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime="compose")) as cluster,
    ):
        yield cluster


@pytest.fixture
def observed_runtime(shop: Cluster) -> ComposeRuntime:
    """A new runtime object that has observed both nodes running and has no state from other tests."""
    made = ComposeRuntime(shop.project, support.containers(shop).stack.identity)
    for node in shop.project.spec.nodes:
        assert made.state(node.name).state is State.RUNNING
    return made


@pytest.fixture
def standby(shop: Cluster) -> Iterator[str]:
    """The standby's name; `up` repairs the node afterwards."""
    name = support.standby_of(shop)
    yield name
    up(shop, support.Quiet(), lambda _: True)


def first_process(observed_runtime: ComposeRuntime, node: str) -> int:
    found = observed_runtime.stack.containers.inspect(node)
    assert found
    return int(found["State"]["Pid"])


def test_dead_node_is_fenced_at_once_and_stays_fenced(observed_runtime: ComposeRuntime, standby: str) -> None:
    assert not observed_runtime.data.fence_dead(standby)
    os.kill(first_process(observed_runtime, standby), signal.SIGKILL)
    wait_until(lambda: observed_runtime.data.fence_dead(standby), deadline=10, waiting_for="the fence")
    assert observed_runtime.state(standby).fenced
    observed_runtime.data.fence(standby)  # a failover completes the fence like this
    found = observed_runtime.state(standby)
    assert (found.state, found.fenced, found.intruder) == (State.STOPPED, True, None)


def test_restarted_node_is_not_fenced_as_dead(
    observed_runtime: ComposeRuntime, standby: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server started before the fence marker existed. A later start would be refused."""
    monkeypatch.setattr(Containers, "init_process_exited", lambda *_: True)
    assert not observed_runtime.data.fence_dead(standby)


def test_other_container_on_the_same_volume_prevents_fast_fencing(
    observed_runtime: ComposeRuntime, standby: str
) -> None:
    client, volume = observed_runtime.stack.containers.client, f"{observed_runtime.stack.spec.name}_{standby}"
    image = observed_runtime.stack.containers.inspect(standby)
    assert image
    made = client.create_container(
        image["Image"],
        ["1000"],
        entrypoint=["sleep"],
        host_config=client.create_host_config(binds=[f"{volume}:/data"], network_mode="none"),
    )["Id"]
    client.start(made)
    try:
        observed_runtime.stop(standby)
        assert not observed_runtime.data.fence_dead(standby)
    finally:
        client.remove_container(made, force=True)


def test_no_fast_fencing_if_kernel_shows_no_containers(
    observed_runtime: ComposeRuntime, standby: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Simulates Docker in a virtual machine, whose processes the host's kernel does not show."""
    monkeypatch.setattr(kernel, "belongs_to", lambda *_: False)
    assert not observed_runtime.data.fence_dead(standby)
    found = observed_runtime.state(standby)
    assert (found.state, found.fenced) == (State.RUNNING, False)


def test_unreadable_processes_count_as_running(monkeypatch: pytest.MonkeyPatch) -> None:
    """A mock: really exhausting the kernel's file table would break all other tests."""

    def refuse(*_: object, **__: object) -> None:
        raise OSError(errno.ENFILE, os.strerror(errno.ENFILE))

    monkeypatch.setattr(kernel, "open", refuse, raising=False)
    assert kernel.has_processes("any container")


def test_paused_primary_fails_over_while_docker_kill_hangs(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """A mock: other tests need the Docker daemon."""
    old, promoted, kill = support.primary_of(shop), threading.Event(), Containers._kill
    own, ran = support.containers(shop).stack.containers.id(old), {}

    def hang(self: Containers, container: str) -> None:
        assert promoted.wait(60)
        kill(self, container)

    def note(event: str, _node: str) -> None:
        ran[event] = kernel.has_processes(own)
        if event == "promoted":
            promoted.set()

    monkeypatch.setattr(Containers, "_kill", hang)
    shop.runtime.pause(old)
    try:
        assert failover.execute(shop, None, note).node != old
        assert ran.keys() - {"salvaged"} == {"fenced", "promoting", "promoted"}
        assert not any(ran.values())
    finally:
        promoted.set()
        up(shop, support.Quiet(), lambda _: True)


def test_fence_fails_if_docker_wrongly_reports_an_exit(
    observed_runtime: ComposeRuntime, standby: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Mocks: Docker has lost track of a container, and the user has no permission to kill it."""

    def refuse(*_: object) -> None:
        raise PermissionError

    with monkeypatch.context() as faking:
        faking.setattr(containers, "writers", lambda *_: [])
        faking.setattr(containers, "_EXIT_SECONDS", 0.1)
        faking.setattr(pidfd, "kill", refuse)
        with pytest.raises(HaopError, match="which Docker reports as ended"):
            observed_runtime.data.fence(standby)
    assert not observed_runtime.state(standby).fenced


@pytest.fixture
def sleeper() -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(("sleep", "600")) as process:
        yield process
        process.kill()


def test_unrelated_process_with_reused_pid_is_not_killed(
    sleeper: subprocess.Popen[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A mock: a test cannot make the kernel reuse a PID at the right moment."""
    container = uuid4().hex
    assert kernel.init_pidfd({"Id": container, "State": {"Pid": sleeper.pid}}) is None
    monkeypatch.setattr(kernel, "_processes", lambda _: [sleeper.pid])
    kernel.kill(container)
    sleeper.terminate()
    assert sleeper.wait() == -signal.SIGTERM


@pytest.mark.parametrize("version", [1, 2])
def test_frozen_cgroup_is_detected_and_killed(
    version: int, sleeper: subprocess.Popen[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    top = Path("/sys/fs/cgroup")
    places = [top / "freezer"] if version == 1 else [top / "unified", top]
    if not (root := next((each for each in places if os.access(each / "cgroup.procs", os.W_OK)), None)):
        pytest.skip(f"no control group of version {version} can be made here")
    if version == 2:  # simulate a machine with only cgroup v2
        groups = kernel._groups
        monkeypatch.setattr(kernel, "_GROUPS", str(root))
        monkeypatch.setattr(kernel, "_groups", lambda process: b"".join(groups(process).splitlines()[-1:]))
    switch, frozen, thawed = ("freezer.state", "FROZEN", "THAWED") if version == 1 else ("cgroup.freeze", "1", "0")
    container = uuid4().hex
    with ExitStack() as afterwards:
        (group := root / f"docker-{container}.scope").mkdir()
        for step in (group.rmdir, sleeper.wait, sleeper.kill):
            afterwards.callback(step)
        afterwards.callback((group / switch).write_text, thawed)
        (group / "cgroup.procs").write_text(str(sleeper.pid))
        assert kernel.has_processes(container)
        assert not kernel.is_frozen(sleeper.pid, container)
        (group / switch).write_text(frozen)
        wait_until(lambda: kernel.is_frozen(sleeper.pid, container), deadline=30, waiting_for="the cgroup to freeze")
        kernel.kill(container)
        assert sleeper.wait(30) == -signal.SIGKILL
        assert not kernel.has_processes(container)


@pytest.mark.parametrize(
    ("groups", "common"),
    [
        ("2:freezer:/docker/ID\n1:cpu,cpuacct:/docker/ID\n", True),
        ("0::/docker/ID\n", True),
        ("0::/ID\n", False),
        ("0::/system.slice/docker-ID.scope\n", False),
        ("0::/docker/ANOTHER\n", False),
        ("", False),
    ],
)
def test_cpu_share_common_to_all_containers_is_detected(
    groups: str, common: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kernel, "_groups", lambda _: groups.encode())  # a machine has only one of these cgroup layouts
    assert kernel.in_shared_cgroup({"Id": "ID", "State": {"Pid": 7}}) is common
