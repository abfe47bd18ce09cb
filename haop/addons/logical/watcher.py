"""The settings of the slot sync: for the watcher of each host, and for this machine."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

from haop.agent.slots import Settings
from haop.clients.postgres.connection import Login
from haop.core.project import Secrets
from haop.model import settings as session
from haop.model.config.hosts import HostSpec
from haop.model.config.spec import ClusterSpec
from haop.model.service import Endpoint


def settings(spec: ClusterSpec, host: HostSpec, secrets: Secrets) -> dict[str, Any]:
    """Return the slot sync's part of a host's watch.json.

    Only a host with a node gets the superuser's password: it has it anyway.
    """
    if not spec.logical or host.name not in {spec.host_of(node.name) for node in spec.nodes}:
        return {}

    def endpoint(node: str) -> Endpoint:
        return Endpoint(spec.hosts.host(spec.host_of(node)).address, spec.node(node).port)

    login = Login(user=secrets.admin_user, password=secrets.admin_password, ca=Path("/etc/haop/ca.crt"))
    return {"slots": slot_sync_settings(spec, secrets, login, endpoint)}


def slot_sync_settings(
    spec: ClusterSpec, secrets: Secrets, superuser: Login, endpoint: Callable[[str], Endpoint]
) -> Settings:
    common = {**superuser.parameters(), "options": session.libpq_options(session.superuser_settings(spec.postgres))}
    places = {node: endpoint(node.name) for node in spec.nodes}
    return {
        "nodes": {
            node.name: {"slot": node.slot, "login": {**common, "host": place.host, "port": place.port}}
            for node, place in places.items()
        },
        "role": secrets.replication_user,
        "sets_waiting": "synchronized_standby_slots" not in spec.parameters,
    }
