"""The members of etcd as services: whether they have a majority, their data, and starts with other settings."""

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import PurePosixPath
from typing import Any

from haop.engines.patroni.control import PatroniNodes
from haop.etcd import client
from haop.model.config.hosts import VOTER
from haop.model.service import Endpoint, Service
from haop.system.waiting import wait_until

SETTINGS = PurePosixPath("etcd.yaml")
_DATA = PurePosixPath("/data/etcd/member")
_START_SECONDS = 60.0


def endpoints(nodes: PatroniNodes) -> Mapping[str, Endpoint]:
    """Where each member of haop.toml answers clients, by the name of its service."""
    assert nodes.spec.places
    return {f"{VOTER}{host}": place for host, place in zip(nodes.spec.places.voters, nodes.voters(), strict=True)}


def urls(nodes: PatroniNodes) -> Mapping[str, str]:
    """Where each answers its peers."""
    return {name: f"https://{place.host}:{place.port + 1}" for name, place in endpoints(nodes).items()}


def has_majority(nodes: PatroniNodes, of: str | None = None) -> bool:
    """Whether etcd accepts writes, as one of its members says, or that one: it says so only if it has a leader."""
    asked = [endpoints(nodes)[of]] if of else client.silent_last(nodes.voters())
    return any(client.votes(place, nodes.project.tls) for place in asked)


def await_majority(nodes: PatroniNodes, of: str | None = None) -> None:
    """Wait until `has_majority`."""
    wait_until(
        lambda: has_majority(nodes, of),
        deadline=_START_SECONDS,
        pause=0.1,
        waiting_for=f"{of} to answer" if of else "a majority of etcd's members",
        hint="both ports of etcd must be open between all hosts; see: haop doctor, haop logs",
    )


def has_data(nodes: PatroniNodes, name: str) -> bool:
    """Whether a member has something in its volume. Its host answers."""
    containers = nodes.hosts.containers(name)
    return containers.inspect(name) is not None and containers.size(name, _DATA) is not None


@contextmanager
def started_with(nodes: PatroniNodes, service: Service, changes: Mapping[str, Any]) -> Iterator[None]:
    """Start a member with other settings. Afterwards it has its usual file, which its next start reads."""
    settings = json.dumps({**json.loads(service.secrets[SETTINGS]), **changes}, indent=1)
    nodes.runtime.stop(service.name)
    nodes.hosts.write_files(replace(service, secrets={**service.secrets, SETTINGS: settings}))
    try:
        nodes.runtime.start(service)
        yield
    finally:
        nodes.hosts.write_files(service)
