"""The state of a stopped node on Compose. Without root, each look into its volume is a slow request to Docker."""

from pathlib import PurePosixPath
from unittest.mock import Mock

import pytest

from haop.core.runtimes.compose import logs, preflight
from haop.core.runtimes.compose.fence import ContainerFence
from haop.core.runtimes.compose.runtime import ComposeRuntime
from haop.model.service import ServiceState, State
from tests.unit.samples.project import project_in

DATA = PurePosixPath("/volume/data")
STOPPED = {
    "State": {"Paused": False, "Running": False},
    "Config": {"Image": "pg", "Labels": {}},
    "Image": "1",
    "Mounts": [],
}


@pytest.fixture
def files():
    return {}


@pytest.fixture
def runtime_with_files(tmp_path, monkeypatch, files):
    containers = Mock(inspect=lambda _: STOPPED, has_just_exited=lambda *_: False, servers=lambda _: [])
    containers.files.size = lambda _, path: len(files[path.name]) if path.name in files else None
    containers.files.read.side_effect = lambda _, path: files.get(path.name)
    monkeypatch.setattr(logs, "stopped_state", lambda *_: ServiceState(State.STOPPED))
    monkeypatch.setattr(preflight, "find_data", Mock(return_value=None))
    made = ComposeRuntime(project_in(tmp_path), "01")
    made.stack = Mock(containers=containers, data=DATA, fence=ContainerFence(containers, DATA, ["db1"]))
    return made


@pytest.mark.parametrize(("marker", "expected"), [
    (b"restored\n", (False, False, False)),
    (b"fenced\n", (True, False, False)),
    (b"stranded\n", (True, True, False)),
    (b"put-back\n", (True, False, True)),
])  # fmt: skip
def test_fence_marker_is_read_once(runtime_with_files, files, marker, expected):
    files["data.fence"] = marker

    found = runtime_with_files.state("db1")

    assert (found.fenced, found.needs_rebuild, found.put_back) == expected
    assert runtime_with_files.stack.containers.files.read.call_count == 1


def test_empty_volume_is_searched_once_for_each_container_but_new_data_are_seen_at_once(runtime_with_files, files):
    assert [runtime_with_files.state("db1").state for _ in range(2)] == [State.ABSENT] * 2
    files["PG_VERSION"] = b"18\n"
    assert (runtime_with_files.state("db1").state, preflight.find_data.call_count) == (State.STOPPED, 1)

    runtime_with_files.stack.containers.cached_id.return_value = "another"
    runtime_with_files.state("db1")
    assert preflight.find_data.call_count == 2
