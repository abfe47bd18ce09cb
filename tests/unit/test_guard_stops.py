"""While the stack is stopped, the guard watches for its start, and leaves the lock to those who want to start it."""

from types import SimpleNamespace

import pytest

from haop.core.project import guard_hold
from haop.core.state.records.failover import PAUSE_DOWN, PAUSE_REPLACING, PAUSE_STOPPED
from haop.guard import stops
from haop.model.service import ServiceState, State


class SlowDocker:
    """The state of a node takes two seconds, as on a busy machine: that of a stopped one is read from its volume."""

    def __init__(self):
        self.now, self.running, self.states_read = 100.0, set(), 0

    def containers(self, _name):
        return SimpleNamespace(inspect=lambda name: {"State": {"Running": name in self.running}})

    def state(self, name):
        self.now, self.states_read = self.now + 2, self.states_read + 1
        return ServiceState(State.RUNNING if name in self.running else State.STOPPED)


@pytest.fixture
def stopped(tmp_path, monkeypatch):
    docker, nodes = SlowDocker(), [SimpleNamespace(name=name) for name in ("db1", "db2")]
    project = SimpleNamespace(
        is_state_directory_lost=False, records=tmp_path / ".haop", spec=SimpleNamespace(nodes=nodes)
    )
    guard_hold.create_lock_files(project)
    guard_hold.pause(project, None, PAUSE_STOPPED)
    monkeypatch.setattr(stops, "time", SimpleNamespace(monotonic=lambda: docker.now))
    return stops.Stops(SimpleNamespace(project=project, runtime=docker)), docker


def test_no_volume_is_read_while_no_node_runs(stopped):
    watcher, docker = stopped
    assert (watcher.is_stopped(), docker.states_read) == (True, 0)


def test_the_pause_ends_once_all_nodes_run(stopped):
    watcher, docker = stopped
    docker.running = {"db1"}
    assert (watcher.is_stopped(), watcher.is_recorded()) == (True, True)
    docker.running = {"db1", "db2"}
    assert (watcher.is_stopped(), watcher.is_recorded()) == (True, False)


def pause_after_start(stopped):
    watcher, docker = stopped
    docker.running = {"db1", "db2"}
    assert watcher.is_stopped()
    return guard_hold.current_pause(watcher._cluster.project)


@pytest.mark.parametrize("reasons", [[PAUSE_STOPPED], [PAUSE_REPLACING, PAUSE_DOWN]], ids=len)
def test_a_timed_pause_outlasts_a_stop(stopped, reasons):
    project = stopped[0]._cluster.project
    guard_hold.resume(project)
    own = guard_hold.pause(project, 1800, "disk snapshot")
    for why in reasons:
        guard_hold.pause(project, None, why)
    assert pause_after_start(stopped) == own


def test_a_pause_that_was_ended_during_a_stop_does_not_come_back(stopped):
    project = stopped[0]._cluster.project
    guard_hold.pause(project, 1800, "disk snapshot")
    guard_hold.pause(project, None, PAUSE_STOPPED)
    guard_hold.resume(project)
    guard_hold.pause(project, None, PAUSE_STOPPED)
    assert pause_after_start(stopped) is None


def test_down_and_up_end_an_indefinite_pause(stopped):
    project = stopped[0]._cluster.project
    guard_hold.pause(project, None, "disk snapshot")
    guard_hold.pause(project, None, PAUSE_DOWN)
    assert pause_after_start(stopped) is None


def test_a_timed_pause_during_a_stop_follows_it(stopped):
    own = guard_hold.pause(stopped[0]._cluster.project, 1800, "disk snapshot")
    assert pause_after_start(stopped) == own


def test_the_end_of_a_timed_pause_does_not_end_a_stop(stopped):
    project = stopped[0]._cluster.project
    guard_hold.pause(project, 0, "disk snapshot")
    assert guard_hold.down_since(project)
    assert pause_after_start(stopped) is None
