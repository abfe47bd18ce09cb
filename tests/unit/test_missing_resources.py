"""What `haop status` says about removed parts; `journeys/test_parts.py` removes real ones."""

from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest

from haop.core.cluster import adopted_volume
from haop.core.cluster.missing_resources import explained
from haop.core.project import find
from haop.errors import Refused
from haop.model.docker_resource import DockerResource, Kind
from haop.model.finding import Finding, Severity
from haop.model.service import ServiceState, State

SPEC = SimpleNamespace(
    nodes=[SimpleNamespace(name="db1")],
    application=SimpleNamespace(sidecars={"endpoint"}, endpoint_volume="haop-endpoint-shop"),
)
CONTAINER, VOLUME = DockerResource(Kind.CONTAINER, "c"), DockerResource(Kind.VOLUME, "v")
UP = "create what is missing: haop up"


def finding(code, node=None, hint="its own"):
    return Finding(code=code, severity=Severity.ERROR, node=node, message="down", hint=hint)


def status(former_primary):
    nodes = [SimpleNamespace(service=ServiceState(state)) for state in (former_primary, State.RUNNING)]
    return SimpleNamespace(nodes=nodes, standbys=nodes[1:])


def test_effect_comes_first_and_names_the_parts():
    other, effect = finding("addon-down", "redis"), finding("addon-down", "backup")
    first, second = explained(SPEC, None, [other, effect], {"backup": {CONTAINER, VOLUME}})
    assert (first.message, first.hint, second) == ("down; the volume v and the container c are missing", UP, other)


@pytest.mark.parametrize(
    ("state", "hint"), [(State.STOPPED, "its own"), (State.ABSENT, "promote a standby: haop failover, then: haop up")]
)
def test_failover_is_advised_only_if_the_primary_has_no_data(state, hint):
    (outage,) = explained(SPEC, status(state), [finding("no-primary")], {"db1": {CONTAINER}})
    assert outage.hint == hint


@pytest.mark.parametrize(("volume", "hint"), [("shop_haop-empty", "its own"), ("haop-endpoint-shop", UP)])
def test_adopted_service_needs_haop_only_for_its_files(volume, hint):
    (down,) = explained(
        SPEC, None, [finding("addon-down", "endpoint")], {"endpoint": {DockerResource(Kind.VOLUME, volume)}}
    )
    assert down.hint == hint


@pytest.mark.parametrize(("parts", "hint"), [({CONTAINER}, None), ({CONTAINER, VOLUME}, UP)])
def test_part_without_effect_is_a_note(parts, hint):
    (note,) = explained(SPEC, None, [], {"haop_apply": parts})
    assert (note.code, note.severity, note.hint) == ("part-missing", Severity.INFO, hint)


def test_lost_folder_of_an_adopted_service_is_named(tmp_path):
    (tmp_path / "compose.override.yaml").write_text("services:\n  db:\n    x-haop-folder: shop ha\n")
    with pytest.raises(Refused, match="the folder shop ha") as refusal:
        find(tmp_path)
    assert refusal.value.hint == f"write it again: haop join '{tmp_path}/shop ha'"


@pytest.mark.parametrize(("container", "is_created"), [(None, True), ({"Id": "01"}, False)])
def test_a_lost_volume_is_created_but_not_a_mistyped_one(container, is_created, monkeypatch):
    monkeypatch.setattr(adopted_volume, "create_missing", create := Mock())
    cluster = Mock()
    cluster.project.spec = Mock(nodes=SPEC.nodes, application=Mock(volumes={"db1": "data"}))
    cluster.runtime.containers.return_value = Mock(volume_exists=lambda _: False, inspect=lambda _: container)

    adopted_volume.replace_lost(cluster, MagicMock())

    assert create.called == is_created
