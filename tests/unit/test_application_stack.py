"""What the guard starts with the application's stack."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from haop.cluster import adopted_volume
from haop.guard import application_stack
from haop.guard.records import STOPPED_WITH_STACK
from haop.model.service import ServiceState, State
from haop.project import load
from haop.state.core import pairing, replacement
from haop.state.core.pairing import Pairing, Stage
from tests import support


@pytest.mark.parametrize(("stage", "is_replaced", "expected"), [
    (Stage.SOURCE, True, {"db1", "db2", "endpoint"}),
    (Stage.SOURCE, False, {"db1", "db2", "backup", "endpoint"}),
    (Stage.YIELDED, False, {"endpoint"}),
    (Stage.DEMOTED, False, {"endpoint"}),
])  # fmt: skip
def test_only_the_machine_that_takes_the_writes_starts_nodes_and_backups(
    folder, monkeypatch, stage, is_replaced, expected
):
    root = support.make_project(folder / "shop", endpoint=True).project.root
    with (root / "haop.toml").open("a") as config:
        config.write(f'\n[backup]\nrepository = "{folder}/backups"\n')
    project, started = load(root), set()
    names = ("db1", "db2", "backup", "endpoint")
    cluster = SimpleNamespace(
        project=project,
        services=lambda: {name: SimpleNamespace(name=name, supervises=False, is_adopted=False) for name in names},
        may_be_primary=lambda name: name == "db1",
        runtime=Mock(state=lambda _: ServiceState(State.STOPPED), start=lambda each: started.add(each.name)),
    )
    monkeypatch.setattr(application_stack, "_runs_since", lambda *_: True)
    monkeypatch.setattr(adopted_volume, "require_own_files", lambda _: None)
    STOPPED_WITH_STACK.write(project, "2026-01-31T12:00:00+00:00")
    pairing.write(project.records, Pairing(stage=stage, peer="second"))
    if is_replaced:
        replacement.begin(project, "upgrade", is_other_cluster=True)

    application_stack._start(cluster)

    assert (started, application_stack.stopped_at(project)) == (expected, None)
