"""Switches a Patroni cluster to restored data.

Patroni promotes no node that is behind the position recorded in etcd, so those keys must be deleted. The plan is
written to etcd first: the next `haop up`, from any machine, completes it before a node starts.
"""

import shlex
from pathlib import PurePosixPath

from haop.clients.etcd import client
from haop.clients.postgres import control
from haop.core.engines.patroni import election, survey
from haop.core.engines.patroni.control import PatroniNodes
from haop.core.engines.patroni.services import dynamic
from haop.core.engines.patroni.survey import run_on_volume
from haop.core.runtimes.base import RESTORED
from haop.errors import HaopError
from haop.model.config.sections import image_layout
from haop.model.hint import Hint
from haop.model.service import State
from haop.system.clock import SYSTEM_CLOCK

_STATE_KEYS = ("leader", "status", "sync", "history", "failover", "failsafe")  # Patroni's keys
# The clone needs the space of the deleted data. The dots keep the Docker client from timing out.
_DELETE = 'while sleep 3; do echo .; done & rm -rf "$PGDATA.old"; kill "$!"'


def has_lost(nodes: PatroniNodes, node: str) -> bool:
    """Return whether a node is lost: neither its host nor its server answers, and its key in etcd has expired."""
    if nodes.runtime.state(node).state is not State.UNKNOWN:
        return False
    return node not in {*survey.read(nodes).members, *(each.name for each in nodes.observe().reachable)}


def activate_restored_data(nodes: PatroniNodes, node: str, primary: str) -> tuple[str, str]:
    """Switch the cluster to the restored data of `node`; return the node and folder that keep the old data.

    Needs etcd quorum. The data of the standbys are deleted, and cloned again later.

    Raises:
        HaopError: a node may still be running; `haop up` resumes from there.
    """
    data = PurePosixPath(image_layout(nodes.spec.postgres).data)
    restored = data.with_name(f"{data.name}.{RESTORED}") / control.PATH
    aside = f"{data}.before-{SYSTEM_CLOCK.now():%Y%m%dT%H%M%SZ}"
    system = control.parse(nodes.hosts.containers(node).files.read(node, restored) or b"").system
    plan = {"node": node, "primary": primary, "aside": aside, "system": system}
    client.write(nodes.voters(), nodes.project.tls, nodes.key("restoring"), plan)
    complete(nodes)
    return primary, aside


def complete(nodes: PatroniNodes) -> None:
    """Swap the data directories if etcd has the plan of a restore. Each step is idempotent.

    Raises:
        HaopError: a node may still be running, or its host does not answer.
    """
    runtime, members, tls = nodes.runtime, nodes.voters(), nodes.project.tls
    if not (plan := client.read(members, tls, nodes.key("restoring"))):
        return
    primary, keep = plan["primary"], f'if [ ! -d "{plan["aside"]}" ]; then mv "$PGDATA" "{plan["aside"]}"; fi'
    order = sorted((node.name for node in nodes.spec.nodes), key=lambda name: name == primary)
    # When such a node returns, it finds a later timeline, and is rewound.
    lost = [name for name in order if name not in {primary, plan["node"]} and has_lost(nodes, name)]
    order = [name for name in order if name not in lost]
    for name in order:  # the primary last, to prevent a failover
        runtime.stop(name)
    if left := [name for name in order if runtime.state(name).state not in {State.STOPPED, State.ABSENT}]:
        raise HaopError(
            f"{left[0]} has not stopped, so its data cannot be replaced", hint=Hint("haop status, then haop up", "up")
        )
    for name in order:
        leave = keep if name == primary else 'rm -rf "$PGDATA.old"; mv "$PGDATA" "$PGDATA.old"'
        script = f'if [ -d "$PGDATA" ]; then {leave}; fi'
        if name == plan["node"]:
            script = f'if [ -d "$PGDATA.{RESTORED}" ]; then {script}; mv "$PGDATA.{RESTORED}" "$PGDATA"; fi'
            script += f"; {_record_settings(nodes)}"
        run_on_volume(nodes, name, f"{script}; {_DELETE}")
    # No node may bootstrap a new cluster; the node with this system identifier becomes the primary.
    client.put(members, tls, nodes.key("initialize"), plan["system"])
    if client.read(members, tls, nodes.key("config")) is None:
        client.write(members, tls, nodes.key("config"), dynamic(nodes.spec))
    abandoned = dict.fromkeys((*election.removed_nodes(nodes), *lost))
    client.write(members, tls, nodes.key(election.ABANDONED_KEY), abandoned)
    marks = (f"losses/primary/{name}" for name in (*order, *lost))  # haop.agent.last_primary: these data are not lost
    for name in (*_STATE_KEYS, *marks, "restoring"):
        client.delete(members, tls, nodes.key(name))


def _record_settings(nodes: PatroniNodes) -> str:
    """Return a shell command that replaces the recovery's limits in the control file with the cluster's.

    Patroni starts every server with at least the limits of its control file, and would have to restart them all.
    """
    settings = {"config_file": "/dev/null", **dynamic(nodes.spec)["postgresql"]["parameters"]}
    options = shlex.join(f"--{name}={value}" for name, value in settings.items())
    return f'postgres --single -D "$PGDATA" {options} template0 </dev/null >/dev/null 2>&1 || true'
