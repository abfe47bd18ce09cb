"""What the guard's service does between a new configuration and its own restart."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

from haop.guard import lifetime, loop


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
