"""A Patroni cluster begins again with restored data.

Patroni promotes nobody who is behind what etcd remembers, so etcd has to forget that. What is to be done is written
down in etcd first: whoever starts the cluster next completes it before a node starts.
"""

import shlex
from pathlib import PurePosixPath

from haop.engines.patroni import election
from haop.engines.patroni.control import PatroniNodes
from haop.engines.patroni.services import dynamic
from haop.engines.patroni.survey import run_beside
from haop.errors import HaopError
from haop.etcd import client
from haop.model.config.sections import layout
from haop.model.service import State
from haop.postgres import control
from haop.runtimes.base import RESTORED
from haop.system.clock import SYSTEM_CLOCK

_REMEMBERED = ("leader", "status", "sync", "history", "failover", "failsafe")  # Patroni's keys
# The clone of a node that is gone needs its space. A client of Docker does not wait long for silence.
_DELETE = 'while sleep 3; do echo .; done & rm -rf "$PGDATA.old"; kill "$!"'


def begin_again(nodes: PatroniNodes, node: str, primary: str) -> tuple[str, str]:
    """See `Restorable`. etcd has a majority. The data of standbys are deleted: they are cloned again.

    Raises:
        HaopError: a node may still be running; `haop up` goes on from there.
    """
    data = PurePosixPath(layout(nodes.spec.postgres).data)
    restored = data.with_name(f"{data.name}.{RESTORED}") / control.PATH
    aside = f"{data}.before-{SYSTEM_CLOCK.now():%Y%m%dT%H%M%SZ}"
    system = control.parse(nodes.hosts.containers(node).files.read(node, restored) or b"").system
    plan = {"node": node, "primary": primary, "aside": aside, "system": system}
    client.write(nodes.voters(), nodes.project.tls, nodes.key("restoring"), plan)
    complete(nodes)
    return primary, aside


def complete(nodes: PatroniNodes) -> None:
    """Put the data in their places, if a restore was to do that. Each step may be done twice.

    Raises:
        HaopError: a node may still be running, or its host does not answer.
    """
    runtime, members, tls = nodes.runtime, nodes.voters(), nodes.project.tls
    if not (plan := client.read(members, tls, nodes.key("restoring"))):
        return
    primary, keep = plan["primary"], f'if [ ! -d "{plan["aside"]}" ]; then mv "$PGDATA" "{plan["aside"]}"; fi'
    order = sorted((node.name for node in nodes.spec.nodes), key=lambda name: name == primary)
    for name in order:  # the primary last: nobody takes over
        runtime.stop(name)
    if left := [name for name in order if runtime.state(name).state not in {State.STOPPED, State.ABSENT}]:
        raise HaopError(f"{left[0]} has not stopped, so its data cannot be replaced", hint="haop status, then haop up")
    for name in order:
        leave = keep if name == primary else 'rm -rf "$PGDATA.old"; mv "$PGDATA" "$PGDATA.old"'
        script = f'if [ -d "$PGDATA" ]; then {leave}; fi'
        if name == plan["node"]:
            script = f'if [ -d "$PGDATA.{RESTORED}" ]; then {script}; mv "$PGDATA.{RESTORED}" "$PGDATA"; fi'
            script += f"; {_record_settings(nodes)}"
        run_beside(nodes, name, f"{script}; {_DELETE}")
    # No node makes a new cluster, and who has these data becomes the primary.
    client.put(members, tls, nodes.key("initialize"), plan["system"])
    if client.read(members, tls, nodes.key("config")) is None:
        client.write(members, tls, nodes.key("config"), dynamic(nodes.spec))
    client.write(members, tls, nodes.key(election.GIVEN_UP), dict.fromkeys(election.removed_nodes(nodes)))
    for name in (*_REMEMBERED, "restoring"):
        client.delete(members, tls, nodes.key(name))


def _record_settings(nodes: PatroniNodes) -> str:
    """A command that writes the cluster's limits into the control file, which has those of the recovery.

    Patroni starts every server with at least the limits of its control file, and would have to restart them all.
    """
    settings = {"config_file": "/dev/null", **dynamic(nodes.spec)["postgresql"]["parameters"]}
    options = shlex.join(f"--{name}={value}" for name, value in settings.items())
    return f'postgres --single -D "$PGDATA" {options} template1 </dev/null >/dev/null 2>&1 || true'
