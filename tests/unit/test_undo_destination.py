"""An undo does not give the data to an image that sorts text differently."""

from unittest.mock import Mock

import pytest

from haop.application import without_override
from haop.errors import Refused
from haop.steps.adoption import destination
from haop.system.progress import NO_PROGRESS

DATA = "/var/lib/postgresql/data"


def find(monkeypatch, declared, of_nodes):
    service = {"image": declared, "volumes": [{"source": "app_data", "target": DATA}]}
    monkeypatch.setattr(without_override, "service", lambda *_: service)
    monkeypatch.setattr(destination, "node_image", lambda _: of_nodes)
    cluster = Mock()
    cluster.project.spec = Mock(postgres=17, application=Mock(volumes={"db1": "app_data"}))
    cluster.runtime.containers.return_value = Mock(
        image_id=str,
        image_environment=lambda _: ["PG_MAJOR=17", f"PGDATA={DATA}"],
        run_once=lambda image, _: (int("alpine" not in image), ""),
    )
    return destination.undo_destination(cluster, Mock(dump=None, taken=Mock(volume="app_data")), "17", NO_PROGRESS)


def test_another_c_library_is_refused_also_with_the_adopted_version(monkeypatch):
    assert find(monkeypatch, "postgres:17.1-alpine", "postgres:17.2-alpine") is None
    with pytest.raises(Refused, match="another C library"):
        find(monkeypatch, "postgres:17-alpine", "postgres:17")
