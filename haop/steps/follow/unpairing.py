"""`haop follow --stop`: end the pairing, from either machine."""

import logging
from contextlib import suppress
from dataclasses import asdict, replace
from functools import partial

from haop.application.records import STOPPED_APPLICATION
from haop.clients.postgres import replication
from haop.core.cluster import Cluster
from haop.core.operations import up
from haop.core.project import CONFIG, Edit, Project, config_file, toml_text
from haop.core.project.audit import audited
from haop.core.state import declarations
from haop.core.state.record import Deleted
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Pairing, Report, Stage
from haop.errors import DeadlineExceeded, HaopError, Refused
from haop.model.config.sidecar import LINK
from haop.model.settings import FOLLOWER
from haop.steps.file_sync import containers
from haop.steps.follow.exchange import INTERVAL_SECONDS
from haop.steps.peer import channel
from haop.steps.peer.settings import TABLE, link_of
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_LOG = logging.getLogger(__name__)
_WITHOUT_TABLE = Edit(CONFIG, partial(toml_text.without_table, table=TABLE))


def question(paired: Pairing) -> str:
    """Return the question that confirms the end of the pairing.

    Raises `Refused` in the middle of a hand-over.
    """
    if paired.stage in {Stage.PROMOTING, Stage.YIELDED}:
        raise Refused("a hand-over is not complete", hint="complete it, or take the writes back: haop promote")
    if paired.stage is not Stage.SOURCE:
        return f"Stop following {paired.peer}? The data here stay as they are, and take no writes."
    risk = (
        f" {paired.peer} is not fenced yet: if it starts again, it takes writes, too."
        if paired.awaits_divergence
        else ""
    )
    return f"End the pairing with {paired.peer}? This machine will then have the only copy.{risk}"


def end(cluster: Cluster, progress: Progress) -> bool:
    """End the pairing, and return whether the other machine was notified. A source loses its port and its slot."""
    project = cluster.project
    with audited(project, "follow --stop") as outcome:
        paired = pairing.update(project.records, lambda each: replace(each, is_ended=True))
        outcome.detail = paired.peer
        with progress.step(f"tell {paired.peer}"):
            is_notified = not paired.peer_certificate or _notify_peer(project, paired) or _await_peer_exchange(project)
        pairing.update(project.records, lambda each: replace(each, peer_certificate=""))
        containers.reconcile(cluster)
        if paired.stage is Stage.SOURCE:
            up.up(cluster, progress, declarations=False)
    return is_notified


def remove(cluster: Cluster) -> Cluster:
    """Remove a source's link, the follower's slots, the table `[follow]` and the pairing's records. Safe to repeat."""
    cluster.runtime.remove(LINK)
    for node in cluster.engine.observe().reachable:
        with (
            suppress(DeadlineExceeded),
            cluster.connected(node.name) as session,
        ):  # `haop doctor` finds one that is left
            wait_until(lambda: replication.drop_slot(session, FOLLOWER), deadline=15, waiting_for="the slot to be free")
    _forget(cluster.project)
    return cluster.edited(_WITHOUT_TABLE)


def after_deletion(project: Project) -> None:
    """Notify the other machine that this cluster was deleted, and forget the pairing.

    The source must not keep WAL for a follower that is gone, and a follower must not take its source for lost.
    """
    if paired := pairing.read(project.records):
        is_notified = _notify_peer(project, paired)
        if not is_notified and paired.stage is Stage.FOLLOWER and paired.peer_certificate:
            _LOG.warning(
                "%s was not reached, and may keep WAL for this follower; there: haop follow --stop", paired.peer
            )
    if (stopped := STOPPED_APPLICATION.read_if_intact(project)) and stopped.policies:
        _LOG.warning(
            "since the hand-over the application does not start at boot on this machine; "
            "if you use it here without haop: docker compose up --detach --force-recreate"
        )
    _forget(project)


def _forget(project: Project) -> None:
    config_file.save_edits(replace(project, edits=(_WITHOUT_TABLE,)))
    declarations.delete(project, Deleted.WITH_PAIRING)


def _notify_peer(project: Project, paired: Pairing) -> bool:
    link, report = link_of(project.spec), Report(stage=paired.stage, term=paired.term, is_ended=True)
    with suppress(HaopError):  # the callers report it; a source may not know its follower's address
        channel.ask(
            project.records, link.peer if link else None, {"ask": "exchange", "report": asdict(report), "files": None}
        )
        return True
    return False


def _await_peer_exchange(project: Project) -> bool:
    """Wait briefly, and return whether the other machine has learnt of the end in an exchange of its own.

    A machine behind NAT learns it only that way.
    """
    with suppress(DeadlineExceeded):
        return wait_until(
            lambda: not ((paired := pairing.read(project.records)) and paired.peer_certificate),
            deadline=3 * INTERVAL_SECONDS,
            pause=0.1,
            waiting_for="the other machine",
        )
    return False
