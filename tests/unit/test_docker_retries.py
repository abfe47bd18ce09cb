"""Retries of transient Docker errors. Uses a mock: real ones occur at unpredictable times (test_engine)."""

from unittest.mock import Mock

import pytest
from docker.errors import APIError
from requests import Response

from haop.clients.docker.containers import Containers
from haop.errors import HaopError
from tests.clock import FakeClock


def containers(monkeypatch: pytest.MonkeyPatch, engine: Mock) -> Containers:
    monkeypatch.setattr(Containers, "client", engine)
    monkeypatch.setattr(Containers, "id", lambda *_: "abc")
    return Containers("shop", "identity", clock=FakeClock())


def api_error(code: int, says: str) -> APIError:
    response = Response()
    response.status_code = code
    return APIError(says, response, explanation=says)


def test_transient_docker_error_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    engine = Mock()
    engine.pause.side_effect = [api_error(500, "OCI runtime pause failed: unable to freeze: unknown"), None]
    containers(monkeypatch, engine).pause("db1")
    assert engine.pause.call_count == 2


def test_persistent_docker_error_is_reported_verbatim(monkeypatch: pytest.MonkeyPatch) -> None:
    engine = Mock()
    made = containers(monkeypatch, engine)
    engine.update_container.side_effect = api_error(500, "no space left on device")
    with pytest.raises(HaopError, match="cannot set the restart policy of db1: no space left on device"):
        made.set_restart("db1", "no")
    assert engine.update_container.call_count > 1
    assert made.clock.monotonic() == pytest.approx(10, abs=0.1)


def test_docker_conflict_is_not_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    engine = Mock()
    engine.pause.side_effect = api_error(409, "Container abc is not running")
    with pytest.raises(HaopError, match="cannot pause db1: Container abc is not running"):
        containers(monkeypatch, engine).pause("db1")
    assert engine.pause.call_count == 1
