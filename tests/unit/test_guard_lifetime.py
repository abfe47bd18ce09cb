"""What the guard's service does between a new configuration and its own restart."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from haop.errors import HaopError
from haop.guard import lifetime, loop, own_container


def test_guard_does_not_act_by_a_replaced_configuration(tmp_path, monkeypatch):
    """Otherwise the guard makes a standby synchronous again after `haop up` has applied `async`."""
    monkeypatch.setattr(lifetime, "own_container", Mock())
    monkeypatch.setattr(loop.guard_hold, "guard_may_act", lambda _: nullcontext(True))
    monkeypatch.setattr(loop.claims, "claimed_services", lambda _: frozenset())
    (link := tmp_path / "applied").symlink_to("sync")
    action = Mock()
    guard = SimpleNamespace(_cluster=Mock(), _lock=Mock(), _actions=Mock(), _stops=None, _claimed=frozenset())
    guard._other_machine = Mock(why_wait=lambda: None)
    guard._lifetime = lifetime.Lifetime(Mock(applied=link, applied_version="sync"), Mock(), Mock())

    loop.Guard._attempt(guard, "sync", action)
    assert action.call_count == 1
    link.unlink()
    link.symlink_to("async")
    loop.Guard._attempt(guard, "sync", action)
    assert action.call_count == 1
    guard._actions.report_problem.assert_not_called()


def test_configuration_that_arrives_during_the_action_stays_pending(tmp_path, monkeypatch):
    """`docker compose up` does not wait for the guard, whose successor must then set the newer passwords."""
    record = {}
    monkeypatch.setattr(own_container, "VERSION_IN_EFFECT", Mock(read=record.get, write=record.__setitem__))
    (link := tmp_path / "applied").symlink_to("first")
    cluster = Mock(project=Mock(applied=link, applied_version="first"))
    cluster.project.spec.sidecars = ()
    own_container.bring_into_effect(cluster)
    assert own_container.is_in_effect(cluster.project)

    def publish():
        link.unlink()
        link.symlink_to("second")

    cluster.engine.guard_operations.adopt_configuration = publish
    own_container.bring_into_effect(cluster)
    assert not own_container.is_in_effect(cluster.project)


def test_return_to_the_former_configuration_undoes_a_half_finished_change(tmp_path, monkeypatch):
    """The servers may have the newer passwords already, although the action has failed."""
    record = {}
    monkeypatch.setattr(own_container, "VERSION_IN_EFFECT", Mock(read=record.get, write=record.__setitem__))
    (link := tmp_path / "applied").symlink_to("first")
    cluster = Mock(project=Mock(applied=link, applied_version="second"))
    own_container.note_in_effect(cluster.project, "first")
    cluster.engine.guard_operations.adopt_configuration.side_effect = HaopError("db2 does not answer")
    with pytest.raises(HaopError):
        own_container.bring_into_effect(cluster)
    assert not own_container.is_in_effect(cluster.project)
