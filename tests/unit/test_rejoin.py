"""A rejoin that meets a node which is starting by itself, as in a loop of Docker's restarts."""

from unittest.mock import Mock

import pytest

from haop.core.engines.streaming import rejoin
from haop.model.service import ServiceState, State


@pytest.mark.parametrize(("needs_rebuild", "starts"), [(False, 2), (True, 1)])
def test_node_that_exits_is_started_once_more_unless_it_needs_a_rebuild(monkeypatch, needs_rebuild, starts):
    members = Mock(**{"data.rejoining.return_value": False, "runtime.state.return_value": ServiceState(State.RUNNING)})
    states = (ServiceState(State.RUNNING), ServiceState(State.STOPPED, needs_rebuild=needs_rebuild))
    members.observe.side_effect = [Mock(**{"node.return_value.service": state}) for state in states]
    monkeypatch.setattr(rejoin, "restart_as_standby", start := Mock())
    rejoin._restart(members, Mock(), "db1")
    assert (members.observe.call_count, start.call_count) == (2, starts)
