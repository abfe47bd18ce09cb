"""What the guard starts with the application's stack."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from haop.core.cluster import adopted_volume
from haop.core.project import load, toml_text
from haop.core.state.records import pairing, replacement
from haop.core.state.records.pairing import Pairing, Stage
from haop.guard import application_stack
from haop.guard.records import STOPPED_WITH_STACK
from haop.model.service import ServiceState, State
from tests import support

BUILT = "haop-adopted-shop:0123456789ab"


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


@pytest.mark.parametrize(("images", "major", "expected"), [
    ({"shop-db": "new"}, 17, "new"),
    ({"shop-db": "new"}, 18, None),
    ({"shop-db": "new", BUILT: "old"}, 17, "old"),
])  # fmt: skip
def test_deleted_image_of_the_nodes_is_replaced_by_the_services_build(folder, monkeypatch, images, major, expected):
    root = support.make_project(folder / "shop", runtime="compose", postgres=17).project.root
    config = root / "haop.toml"
    config.write_text(toml_text.with_key(config.read_text(), "compose", "image", BUILT))
    project, images, examined_in = load(root), dict(images), []
    docker = SimpleNamespace(
        image_id=images.get,
        has_image=images.__contains__,
        inspect=lambda _: {"Image": "new", "Config": {"Image": "shop-db"}},
        image_environment=lambda _: [f"PG_MAJOR={major}"],
        tag=lambda image, name: images.update({name: images[image]}),
    )
    cluster = SimpleNamespace(project=project, services=dict, runtime=Mock(containers=lambda _: docker))
    monkeypatch.setattr(application_stack, "_runs_since", lambda *_: True)
    monkeypatch.setattr(adopted_volume, "require_own_files", lambda _: examined_in.append(images.get(BUILT)))
    STOPPED_WITH_STACK.write(project, "2026-01-31T12:00:00+00:00")

    application_stack._start(cluster)

    assert examined_in == [expected]
