"""A host that has left `haop.toml` loses the container that keeps a prune from the endpoint's passwords."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from haop.clients.docker import placeholder_containers
from haop.core.runtimes.hosts import deployment, ssh

pytestmark = pytest.mark.quick

IN_USE = frozenset({("shop_db1", "monday")})


def stack(name, volumes):
    return Mock(host=SimpleNamespace(name=name, address=name), containers=name, volumes=volumes)


@pytest.mark.parametrize(("volumes", "is_this_machine", "released"), [
    (frozenset(), False, ["h2"]),
    (frozenset({("shop_db2", "monday")}), False, ["h2"]),
    (IN_USE, False, []),
    (None, False, []),
    (frozenset(), True, []),
], ids=["pruned", "with data", "a current host's former address", "unreachable", "this machine"])  # fmt: skip
def test_endpoint_volume_is_released_on_a_removed_host(monkeypatch, volumes, is_this_machine, released):
    project, release = Mock(), Mock()
    project.spec.application.endpoint_volume = "haop-endpoint-shop"
    finder = deployment.OrphanFinder(project, "identity", {"h1": stack("h1", IN_USE)})
    former = [stack("h2", volumes)]
    monkeypatch.setattr(finder, "_former_stacks", lambda: former)
    monkeypatch.setattr(deployment, "_volumes", lambda each: each.volumes)
    monkeypatch.setattr(deployment, "read", Mock())
    monkeypatch.setattr(deployment, "write", Mock())
    monkeypatch.setattr(ssh, "is_this_machine", lambda _: is_this_machine)
    monkeypatch.setattr(placeholder_containers, "release_volume", release)
    finder.record_hosts()
    assert [call.args for call in release.call_args_list] == [(name, "haop-endpoint-shop") for name in released]
