"""Stops a Patroni cluster, the primary first: the standbys then receive all its WAL, but must not be promoted.

Patroni's pause would also prevent that, but a paused Patroni does not shut its server down, and the pause would stay in
etcd. So the other nodes get the tag `nofailover`, which is in their configuration files until the next `haop up`.
"""

import json
from contextlib import suppress

from haop.core.engines.patroni.control import PatroniNodes
from haop.errors import HaopError
from haop.model.service import State
from haop.system.waiting import wait_until

_SETTINGS = "patroni.yml"
# The dots keep the Docker client from timing out.
_STOP = 'while sleep 3; do echo .; done & "$0" stop --mode fast --timeout 120; kill "$!"'
_RELOAD_SECONDS = 15.0  # two HA loops, plus a margin


def stop(nodes: PatroniNodes, name: str) -> None:
    """Stop a node without a failover. Any other node that cannot be tagged `nofailover` is stopped first."""
    others = [node.name for node in nodes.spec.nodes if node.name != name]
    running = [other for other in others if nodes.runtime.state(other).state in {State.RUNNING, State.PAUSED}]
    candidates = [other for other in running if not forbid_promotion(nodes, other)]
    for each in (*candidates, name):
        stop_node(nodes, each)


def stop_node(nodes: PatroniNodes, name: str) -> None:
    """Stop a node cleanly. A paused Patroni leaves its server running, and the container's exit would kill it."""
    with suppress(HaopError, KeyError):  # no Patroni or no server is running, or haop.toml does not have the node
        if nodes.call_api(name, "/patroni").body.get("pause"):
            program = f"/usr/lib/postgresql/{nodes.spec.postgres}/bin/pg_ctl"
            nodes.hosts.containers(name).execute(name, "sh", "-c", _STOP, program, user="999")
    nodes.runtime.stop(name)


def allow_promotion(nodes: PatroniNodes) -> None:
    """Reload nodes that an interrupted `haop down` left tagged `nofailover`; `haop up` has restored their files."""
    for node in nodes.spec.nodes:
        with suppress(HaopError):  # a tag that stays is the finding standby-nofailover
            if nodes.runtime.state(node.name).state is State.RUNNING and _is_forbidden(nodes, node.name):
                nodes.request(node.name, "/reload")
                _await_removal(nodes, node.name)


def _await_removal(nodes: PatroniNodes, name: str) -> None:
    """Wait until etcd has no `nofailover` for the node: elections and `haop status` read the tags from there."""

    def is_removed() -> bool:
        nodes.wake_ha_loop(name)
        members = nodes.call_api(name, "/cluster").body["members"]
        return not any(each["name"] == name and each.get("tags", {}).get("nofailover") for each in members)

    wait_until(is_removed, deadline=_RELOAD_SECONDS, pause=0.1, waiting_for=f"Patroni of {name} to reload")


def forbid_promotion(nodes: PatroniNodes, name: str) -> bool:
    """Tag a node `nofailover`. Returns whether its Patroni has the tag."""

    def has_reloaded() -> bool:
        nodes.wake_ha_loop(name)
        return _is_forbidden(nodes, name)

    try:
        if not _is_forbidden(nodes, name):
            nodes.hosts.amend(name, _SETTINGS, _with_tag)
            nodes.request(name, "/reload")
            wait_until(has_reloaded, deadline=_RELOAD_SECONDS, pause=0.1, waiting_for=f"Patroni of {name} to reload")
    except HaopError:
        return False
    return True


def _is_forbidden(nodes: PatroniNodes, name: str) -> bool:
    state = nodes.call_api(name, "/patroni").body
    return isinstance(state, dict) and bool(state.get("tags", {}).get("nofailover"))


def _with_tag(settings: str) -> str:
    return json.dumps({**json.loads(settings), "tags": {"nofailover": True}}, indent=1)
