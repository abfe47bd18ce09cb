"""Patroni's part of `haop upgrade`: the image of the other version, no failover, and the first primary on other data.

The nodes are tagged `nofailover` and stopped, not paused: see `shutdown.py`. The key `upgrade` in etcd tells the other
operators' machines that an upgrade is in the middle, and afterwards which version the cluster has.
"""

import platform
from contextlib import suppress

from haop.clients.etcd import client
from haop.core.engines.patroni import dynamic_configuration, election, etcd_members, etcd_quorum, shutdown
from haop.core.engines.patroni.control import PatroniNodes
from haop.core.project import CONFIG
from haop.core.state.records.operations import UPGRADE_BEGUN
from haop.errors import ConnectionFailed, HaopError, Refused
from haop.model.config.hosts import WATCHER
from haop.model.server import Role
from haop.model.service import State
from haop.system.progress import NO_PROGRESS, Progress
from haop.system.waiting import wait_until

_KEY = "upgrade"


def prepare(nodes: PatroniNodes, progress: Progress) -> None:
    if dynamic_configuration.is_paused(nodes):
        raise Refused("Patroni is paused, so it would start no server", hint="haop guard resume")
    nodes.hosts.build(nodes.services(), progress.step)
    nodes.hosts.admitted()  # asks each host over ssh, which then need not be done while writes are stopped


def begin(nodes: PatroniNodes, progress: Progress) -> None:
    """Record in etcd that an upgrade has begun, which excludes the commands of other operators.

    Also stops the watchers, so that `haop up` gives them the other image.
    """
    if not etcd_members.has_majority(nodes):  # `haop down` has interrupted the upgrade
        voters = {name: service for name, service in nodes.services().items() if name in nodes.spec.voters}
        nodes.runtime.create(voters, progress.step)
        etcd_quorum.start(nodes, voters, progress)
    UPGRADE_BEGUN.write(nodes.project, b"")
    _write(nodes, None)
    for name in (f"{WATCHER}{host}" for host in nodes.spec.watched_hosts):
        if nodes.runtime.state(name).state is State.RUNNING:
            nodes.runtime.stop(name)


def keep_primary(nodes: PatroniNodes, primary: str) -> None:
    for name in (node.name for node in nodes.spec.nodes if node.name != primary):
        if not shutdown.forbid_promotion(nodes, name):
            raise HaopError(f"Patroni of {name} does not answer")
    if nodes.role_on_disk(primary) is not Role.PRIMARY:
        raise HaopError("the primary has changed meanwhile")


def start_primary(nodes: PatroniNodes, name: str) -> None:
    def leader() -> str | None:
        nodes.wake_ha_loop(name)
        return name if nodes.role_on_disk(name) is Role.PRIMARY else None

    election.Election(nodes, nodes.services(), NO_PROGRESS, leader, accept_loss=False).appoint(name)
    wait_until(
        lambda: nodes.observe().primary,  # Patroni starts its leader as a standby, and then promotes it
        deadline=election.LEADER_SECONDS,
        pause=0.05,
        waiting_for=f"Patroni to promote {name}",
        hint=f"haop logs --node {name}",
    )


def end(nodes: PatroniNodes) -> None:
    """Admit the other operators again, if this folder has excluded them. The cluster has a primary."""
    if (found := client.read(nodes.voters(), nodes.project.tls, nodes.key(_KEY))) and not found["postgres"]:
        _write(nodes, nodes.spec.postgres)
        UPGRADE_BEGUN.remove(nodes.project)


def require_current(nodes: PatroniNodes) -> None:
    """Refuse a folder that does not know about an upgrade. Does nothing without etcd.

    Raises:
        Refused: another folder's upgrade is in the middle, or `haop.toml` has another version than it has left.
    """
    with suppress(ConnectionFailed):
        if not (found := client.read(nodes.voters(), nodes.project.tls, nodes.key(_KEY))):
            return
        version, folder = found["postgres"], found["folder"]
        if not version and not UPGRADE_BEGUN.exists(nodes.project):
            hint = "go there, and complete it: haop upgrade --to VERSION; or return: haop upgrade --back"
            raise Refused(f"an upgrade was interrupted in {folder}", hint=hint)
        if version and version != nodes.spec.postgres:
            raise Refused(
                f"the cluster has PostgreSQL {version} since haop upgrade ran in {folder}; "
                f"{CONFIG} says postgres = {nodes.spec.postgres}",
                hint=f"use the {CONFIG} that it wrote; to change the version: haop upgrade --to VERSION",
            )


def _write(nodes: PatroniNodes, version: int | None) -> None:
    client.write(nodes.voters(), nodes.project.tls, nodes.key(_KEY), {"postgres": version, "folder": _folder(nodes)})


def _folder(nodes: PatroniNodes) -> str:
    return f"{platform.node()}:{nodes.project.root}"
