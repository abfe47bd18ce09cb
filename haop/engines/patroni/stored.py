"""What Patroni has stored in etcd. haop reads it there, so that it needs no Patroni that answers."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from haop.engines.patroni.control import PatroniNodes
from haop.engines.patroni.first_node import Memory
from haop.etcd import client
from haop.model.config.spec import ClusterSpec

_MEMBERS = "members/"


@dataclass(frozen=True, slots=True)
class Stored:
    """The keys of one cluster."""

    keys: Mapping[str, str]

    @property
    def leader(self) -> str | None:
        """The node that holds the leader key."""
        return self.keys.get("leader")

    @property
    def system(self) -> str | None:
        """The system identifier of the database; empty while a node creates it."""
        return self.keys.get("initialize")

    @property
    def members(self) -> Mapping[str, Mapping[str, Any]]:
        """What each running Patroni says about itself."""
        return {key.removeprefix(_MEMBERS): self.document(key) for key in self.keys if key.startswith(_MEMBERS)}

    @property
    def memory(self) -> Memory | None:
        """The last primary and its synchronous standbys; None if no leader has run since etcd began."""
        if "status" not in self.keys:
            return None
        # An entry of the history has the timeline that ended and, as its fifth field, the node that was promoted.
        last, sync = (self.document("history") or [[0]])[-1], self.document("sync") or {}
        return Memory(
            leader=sync.get("leader") or next(iter(last[4:]), None),
            timeline=last[0] + 1,
            synchronous=frozenset(filter(None, (sync.get("sync_standby") or "").split(","))),
            quorum=sync.get("quorum") or 0,
        )

    def misplaced(self, spec: ClusterSpec) -> Mapping[str, str]:
        """The members that `haop.toml` does not have, or has elsewhere, each with its address and port."""
        assert spec.places
        wanted = {node.name: f"{spec.places.host(spec.host_of(node.name)).address}:{node.port}" for node in spec.nodes}
        found = {name: urlsplit(member.get("conn_url", "")).netloc for name, member in self.members.items()}
        return {name: address for name, address in found.items() if address and address != wanted.get(name)}

    def document(self, key: str) -> Any:
        """The JSON with that key; None if there is none."""
        return json.loads(self.keys.get(key) or "null")


def read(nodes: PatroniNodes) -> Stored:
    """All keys at one revision.

    Raises:
        ConnectionFailed: etcd has no majority.
    """
    return Stored(client.below(nodes.voters(), nodes.project.tls, nodes.key()))
