"""`haop follow --stop`: end the relation, from either machine."""

import logging
from contextlib import suppress
from dataclasses import asdict, replace
from functools import partial

from haop.cluster import Cluster
from haop.errors import DeadlineExceeded, HaopError, Refused
from haop.file_sync import containers
from haop.follow.exchange import INTERVAL_SECONDS
from haop.model.config.sidecar import LINK
from haop.model.settings import FOLLOWER
from haop.operations import up
from haop.peer import channel
from haop.peer.settings import TABLE, link_of
from haop.postgres import replication
from haop.project import CONFIG, Edit, Project, config_file, toml_text
from haop.project.audit import audited
from haop.state import declarations
from haop.state.core import pairing
from haop.state.core.pairing import Pairing, Report, Stage
from haop.state.record import Deleted
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_LOG = logging.getLogger(__name__)
_WITHOUT_TABLE = Edit(CONFIG, partial(toml_text.without_table, table=TABLE))


def question(own: Pairing) -> str:
    """Raises `Refused` in the middle of a hand-over."""
    if own.stage in {Stage.PROMOTING, Stage.YIELDED}:
        raise Refused("a hand-over is not complete", hint="complete it, or take the writes back: haop promote")
    if own.stage is not Stage.SOURCE:
        return f"Stop following {own.peer}? The data here stay as they are, and take no writes."
    risk = f" {own.peer} is not fenced yet: if it starts again, it takes writes, too." if own.awaits_divergence else ""
    return f"End the relation with {own.peer}? This machine will then have the only copy.{risk}"


def end(cluster: Cluster, progress: Progress) -> bool:
    """Returns whether the other machine has learnt of it. A source loses its port and its slot."""
    project = cluster.project
    with audited(project, "follow --stop") as outcome:
        own = pairing.update(project.records, lambda each: replace(each, is_ended=True))
        outcome.detail = own.peer
        with progress.step(f"tell {own.peer}"):
            is_told = not own.peer_certificate or _tell(project, own) or _has_asked(project)
        pairing.update(project.records, lambda each: replace(each, peer_certificate=""))
        containers.reconcile(cluster)
        if own.stage is Stage.SOURCE:
            up.up(cluster, progress, declarations=False)
    return is_told


def remove(cluster: Cluster) -> Cluster:
    """On a source: remove the link, the slots, the table and the record. Safe to repeat."""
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
    """The source must not keep WAL for a follower that is gone, and a follower must not take its source for lost."""
    if own := pairing.read(project.records):
        is_told = _tell(project, own)
        if not is_told and own.stage is Stage.FOLLOWER and own.peer_certificate:
            _LOG.warning("%s was not reached, and may keep WAL for this follower; there: haop follow --stop", own.peer)
    _forget(project)


def _forget(project: Project) -> None:
    config_file.save_edits(replace(project, edits=(_WITHOUT_TABLE,)))
    declarations.delete(project, Deleted.WITH_PAIRING)


def _tell(project: Project, own: Pairing) -> bool:
    link, report = link_of(project.spec), Report(stage=own.stage, term=own.term, is_ended=True)
    with suppress(HaopError):  # the callers report it; a source may not know its follower's address
        channel.ask(
            project.records, link.peer if link else None, {"ask": "exchange", "report": asdict(report), "files": None}
        )
        return True
    return False


def _has_asked(project: Project) -> bool:
    """A machine behind NAT learns it at its next exchange."""
    with suppress(DeadlineExceeded):
        return wait_until(
            lambda: not ((own := pairing.read(project.records)) and own.peer_certificate),
            deadline=3 * INTERVAL_SECONDS,
            pause=0.1,
            waiting_for="the other machine",
        )
    return False
