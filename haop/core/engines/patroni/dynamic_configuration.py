"""Patroni's dynamic configuration in etcd, which can also be read and changed while no Patroni runs."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from haop.clients.etcd import client
from haop.clients.postgres import settings
from haop.core.engines.patroni import etcd_members
from haop.core.engines.patroni.control import PatroniNodes
from haop.core.engines.patroni.services import dynamic
from haop.core.project.audit import record
from haop.errors import ConnectionFailed, DeadlineExceeded, Refused
from haop.model.health import commits_wait
from haop.model.hint import Hint
from haop.system.waiting import wait_until

_LOOPS_SECONDS = 15.0  # two HA loops, plus a margin

_CONFIG_SECONDS = 60.0


def read(nodes: PatroniNodes) -> dict[str, Any] | None:
    """Return the whole configuration; None before the first start.

    Raises:
        ConnectionFailed: etcd has no quorum.
    """
    return client.read(nodes.voters(), nodes.project.tls, nodes.key("config"))


def change(nodes: PatroniNodes, changes: Mapping[str, Any]) -> None:
    """Replace some top-level keys of the configuration.

    Raises:
        ConnectionFailed: etcd has no quorum.
    """
    client.write(nodes.voters(), nodes.project.tls, nodes.key("config"), {**(read(nodes) or {}), **changes})


def require_unsealed(nodes: PatroniNodes) -> None:
    """Refuse to start a sealed cluster, or a standby cluster, as an independent cluster.

    Raises:
        Refused: the cluster follows another cluster.
    """
    if etcd_members.has_majority(nodes) and (read(nodes) or {}).get("standby_cluster"):
        hint = "work in the folder of that cluster: haop move completes or undoes it from there"
        raise Refused("this cluster follows another one, or has moved to it", hint=hint)


def is_paused(nodes: PatroniNodes) -> bool:
    """Return whether Patroni is paused; False if etcd has no quorum."""
    with suppress(ConnectionFailed):
        return bool((read(nodes) or {}).get("pause"))
    return False


def converge(nodes: PatroniNodes, primary: str) -> None:
    """Apply haop.toml to the configuration, and wait until every reachable Patroni has written the settings."""
    wanted = dynamic(nodes.spec)
    current = wait_until(  # after etcd has lost its data, the leader writes the configuration again
        lambda: answer.body if (answer := nodes.call_api(primary, "/config")).accepted else None,
        deadline=_CONFIG_SECONDS,
        pause=0.2,
        waiting_for=f"Patroni of {primary} to show its configuration",
        hint=Hint(f"haop logs --node {primary}; then haop up", "up"),
    )
    if changed := [key for key, value in wanted.items() if current.get(key) != value]:
        document = {key: wanted[key] for key in changed}
        if wanted["synchronous_mode"] and not current.get("synchronous_mode"):
            _record_start_of_sync(nodes)
        if "slots" in document:  # a PATCH removes only the keys that it sets to null
            document["slots"] = {**dict.fromkeys(current.get("slots") or ()), **wanted["slots"]}
        nodes.request(primary, "/config", document, method="PATCH")
        record(nodes.project, "change Patroni's configuration", ", ".join(changed))
    if nodes.spec.sync_strict or "synchronous_mode_strict" in changed:
        _await_sync_strict(nodes, primary)
    if "postgresql" in changed:
        parameters = wanted["postgresql"]["parameters"]

        def is_written() -> bool:
            return all(
                settings.files_have_values(node.endpoint, nodes.accounts.admin, parameters)
                for node in nodes.observe().reachable
            )

        with suppress(DeadlineExceeded):  # Patroni may format a value differently
            wait_until(is_written, deadline=_LOOPS_SECONDS, pause=0.2, waiting_for="Patroni to write the settings")


def _record_start_of_sync(nodes: PatroniNodes) -> None:
    """Record in etcd the timeline from which on commits wait for a standby.

    For `haop.agent.wal_saver`: a node that is away may have commits of earlier timelines, which did not wait.
    """
    for primary in nodes.observe().primaries:
        since = {"system": primary.server.system_identifier, "timeline": primary.server.timeline}
        client.write(nodes.voters(), nodes.project.tls, nodes.key("sync-since"), since)


def _await_sync_strict(nodes: PatroniNodes, primary: str) -> None:
    """Wait until the primary's commits require a standby, or without `sync_strict` no longer wait for a missing one.

    Raises:
        DeadlineExceeded: Patroni does not change `synchronous_standby_names`.
    """
    spec = nodes.spec

    def is_applied() -> bool:
        nodes.wake_ha_loop(primary)
        servers = [node.server for node in nodes.observe().primaries]
        if spec.sync_strict:
            return all(server.synchronous_standby_names for server in servers)
        return not any(commits_wait(spec, server) for server in servers)

    wait_until(
        is_applied,
        deadline=_LOOPS_SECONDS,
        pause=0.5,
        waiting_for=f"{primary} to {'require' if spec.sync_strict else 'stop requiring'} a standby",
        hint=f"haop logs --node {primary}",
    )
