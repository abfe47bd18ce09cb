"""What the containers of a Patroni cluster get; no server runs."""

from datetime import timedelta

import pytest

from haop.core.engines.patroni.services import services
from haop.core.project import certificates
from haop.model.config.spec import ClusterSpec
from tests import support
from tests.unit.samples.hosts import document

pytestmark = pytest.mark.quick


@pytest.fixture
def services_with(folder):
    secrets = support.make_project(folder / "shop").secrets

    def described(tables=""):
        certificates.authority(folder / "tls", "shop")
        return services(ClusterSpec.from_toml(document("h1", "h2", "h3", more=tables)), secrets, folder / "tls")

    return described


def test_only_nodes_get_the_watchdog_of_their_host(services_with):
    found = services_with('[patroni]\nwatchdog = "/dev/watchdog1"')
    devices = {name: service.devices for name, service in found.items() if service.devices}
    assert devices == {node: {"/dev/watchdog1": "/dev/watchdog"} for node in ("db1", "db2")}


def test_renewed_authority_changes_the_container_of_etcd_once(services_with, monkeypatch):
    """etcd never reloads its trust, and only a changed container is restarted."""
    with monkeypatch.context() as short:
        short.setattr(certificates, "_VALIDITY", timedelta(days=1))
        expiring = services_with()["etcd-h1"].environment
    renewed = services_with()["etcd-h1"].environment
    assert expiring != renewed == services_with()["etcd-h1"].environment
