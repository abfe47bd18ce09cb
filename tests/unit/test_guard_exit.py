"""Which exits of containers `haop events` lists."""

import time
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from haop.core.operations import logs
from haop.core.project import guard_exit
from haop.model.config.sidecar_roles import RunsGuard


@pytest.mark.parametrize(("at", "listed"), [(99, True), (101, False), (106, True)])
def test_only_the_announced_exit_of_the_guard_is_left_out(tmp_path, monkeypatch, at, listed):
    spec = SimpleNamespace(sidecars={"guard": RunsGuard()})
    project = SimpleNamespace(records=tmp_path, spec=spec, events=lambda _: ())
    exits = [SimpleNamespace(at=datetime.fromtimestamp(at, UTC), service=name, how="") for name in ("db1", "guard")]
    runtime = SimpleNamespace(unexpected_exits=lambda: exits)
    monkeypatch.setattr(logs.Cluster, "of", lambda _: SimpleNamespace(runtime=runtime))
    monkeypatch.setattr(logs.audit, "remote_events", lambda _: [])
    for now, step in ((100, guard_exit.announce), (105, guard_exit.record_start)):
        with monkeypatch.context() as patch:
            patch.setattr(time, "time", lambda now=now: now)
            step(project)
    assert [event.node for event in logs.events(project)] == ["db1", *["guard"] * listed]
