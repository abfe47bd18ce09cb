"""Over several hosts: what refuses a command that has done without its locks for a while."""

from contextlib import nullcontext
from datetime import UTC, datetime
from unittest.mock import MagicMock, Mock, create_autospec

import pytest

from haop.core.cluster import command_lock
from haop.core.engines.patroni.engine import PatroniEngine
from haop.core.operations import images
from haop.core.project import Event, audit
from haop.errors import ConnectionFailed, Refused
from tests import support
from tests.observed import cluster, primary, standby

pytestmark = pytest.mark.quick

EVENT = Event(at=datetime.now(UTC), actor="ana", action="failover", outcome="done", phases=[{"event": "promoted"}])


@pytest.fixture
def project(folder):
    return support.make_project(folder / "shop", runtime="hosts").project


@pytest.mark.parametrize(
    ("before", "outcome"),
    [
        ([EVENT], nullcontext()),
        (ConnectionFailed("timed out"), nullcontext()),
        ([], pytest.raises(Refused, match="another command")),
    ],
)
def test_only_a_new_command_of_another_operator_outdates_an_answer(project, monkeypatch, before, outcome):
    monkeypatch.setattr(audit, "remote_events", Mock(side_effect=[before, [EVENT]]))
    with command_lock.held(project, None, "failover"), outcome:
        assert command_lock.ask(lambda: True)


def test_node_that_returns_during_a_pull_does_not_refuse_up(project, monkeypatch):
    shop = MagicMock(project=project, engine=create_autospec(PatroniEngine, instance=True))
    shop.engine.observe.return_value = cluster(primary("db1"))

    def pull(*_):
        shop.engine.observe.return_value = cluster(primary("db1"), standby("db2"))

    project.tls.mkdir(parents=True, exist_ok=True)
    monkeypatch.setattr(audit, "remote_events", lambda _: [])
    monkeypatch.setattr(images, "_without_image", lambda *_: {"db2": None})
    monkeypatch.setattr(images, "_pull_or_build", pull)
    shop.engine.cluster_lock.return_value = nullcontext()
    with command_lock.held(project, shop.engine, "up"):
        images.before_plan(shop, None)
    assert shop.engine.cluster_lock.call_count == 2
