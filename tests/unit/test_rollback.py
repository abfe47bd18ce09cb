"""Which configuration stays applied if the start with the previous one fails, too."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from haop.errors import HaopError, NodeEnded
from haop.steps.drift import rollback


@pytest.mark.parametrize(("answering", "expected", "note"), [
    (["db1", "db2"], ["previous"], "has taken back the edit of compose.memory"),
    (["db1"], ["previous", "edited"], "has kept the edit of compose.memory"),
])  # fmt: skip
def test_edit_returns_only_if_its_node_fails_without_it_too(folder, monkeypatch, answering, expected, note):
    applied = []
    seen = SimpleNamespace(nodes=[], reachable=[SimpleNamespace(name=name) for name in answering])

    def recover(_):
        applied.append("previous")
        raise HaopError("the endpoint's port is in use")

    monkeypatch.setattr(rollback, "Cluster", Mock(of=lambda _: Mock(engine=Mock(observe=lambda: seen))))
    monkeypatch.setattr(rollback, "apply", lambda *_: applied.append("edited"))
    for name in ("desired_configuration", "audit", "_with_fallback"):
        monkeypatch.setattr(rollback, name, Mock())
    edit = rollback._Edit(folder, Mock(), ["compose.memory"], Mock(), recover)

    with pytest.raises(NodeEnded) as raised, edit.taken_back_on_error():
        raise NodeEnded("db2", "db2 has ended", hint="haop logs")

    assert applied == expected
    assert note in raised.value.__notes__[0]
