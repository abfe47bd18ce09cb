"""`pipx install` brings no Apprise. Only a guard that is a process needs it beside haop."""

import sys
import tomllib
from unittest.mock import Mock

import pytest

from haop.errors import BadConfiguration
from haop.features import sidecar_kinds
from haop.model.config.spec import ClusterSpec
from haop.monitoring import channel, feature

CONFIG = """
cluster = {name = "shop-ha", postgres = 17, runtime = "container"}
container = {name = "db"}
database = {name = "shop", owner = "shop"}
backup = {repository = "/mnt/backups"}
notify = {}
"""


@pytest.fixture(autouse=True)
def no_apprise(monkeypatch):
    monkeypatch.setitem(sys.modules, "apprise", None)


def protected(guard):
    cluster = Mock()
    cluster.project.spec = ClusterSpec.from_toml(tomllib.loads(CONFIG + guard), sidecar_kinds())
    cluster.secrets.values = {"NOTIFY_URLS": "https://alerts.example.com/shop"}
    return cluster


def test_guard_container_has_its_own_apprise():
    cluster = protected("guard = {service = true}")

    assert feature.obstacle(cluster) is None
    channel.require_configured(cluster)


def test_guard_process_needs_apprise():
    cluster = protected("guard = {service = false}")

    assert "Apprise is not installed" in feature.obstacle(cluster)[0]
    with pytest.raises(BadConfiguration, match="Apprise is not installed"):
        channel.require_configured(cluster)
