"""Applies the promotion rule to a streaming cluster: gathers the record and each node's WAL."""

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import PurePosixPath

from haop.core.engines.streaming import salvage, unconfirmed_standbys
from haop.core.engines.streaming.following import name_at
from haop.core.engines.streaming.members import Members
from haop.errors import HaopError
from haop.model.history import History
from haop.model.lsn import Lsn
from haop.model.promotion import AcceptedLoss, Confirmations, KnownWal, Verdict, may_promote, most_advanced, standby_wal
from haop.model.server import Role
from haop.model.status import ClusterStatus, Unreachable
from haop.system.tolerance import tolerated

_ALL_WAL = Lsn(2**64 - 1)  # a primary's own disk has all WAL of its timeline


def of_standby(
    members: Members,
    status: ClusterStatus,
    name: str,
    copies: Mapping[str, KnownWal],
    accept: AcceptedLoss,
    *,
    dead: Collection[str] = (),
) -> Verdict:
    """Return whether a standby may be promoted.

    Args:
        members: of the cluster.
        status: as observed.
        name: of the standby.
        copies: of the standbys that answer, and what was read of other nodes.
        accept: the loss that is accepted.
        dead: nodes that are already known not to have a standby's data; on Compose each look takes long.
    """
    primaries = last_primaries(members, status, read={*copies, *dead})
    if name == members.promotions.pending and copies[name].history.timeline >= members.promotions.timeline:
        primaries = frozenset({name})  # its promotion has passed this rule, and was interrupted only at its end
    elif not primaries:  # a release that did not record it, or a promotion by hand
        upstreams = {name_at(members, node.server.upstream) for node in status.standbys if node.server.upstream}
        former = {each for each, copy in copies.items() if not copy.eligible}
        primaries = frozenset(former or upstreams - {node.name for node in status.standbys})
    return may_promote(unconfirmed_standbys.confirmations(members.project, primaries), name, copies, accept)


def of_former_primary(members: Members, status: ClusterStatus, name: str, accept: AcceptedLoss) -> Verdict:
    """Return whether a stopped node with a primary's data may start as the primary."""
    former = former_primaries(members, status)
    own = replace(former[name].history, end=_ALL_WAL)
    older = {each for each, copy in former.items() if copy.history.timeline < own.timeline}
    was_promoted_by_hand = own.timeline > members.promotions.timeline
    recorded = frozenset() if was_promoted_by_hand else last_primaries(members, status, read=former) - older
    unfenced = {each for each, copy in former.items() if copy.eligible}
    record = unconfirmed_standbys.confirmations(members.project, recorded | unfenced | {name})
    if unfenced - {name}:  # the record does not cover two primaries
        record = Confirmations(primaries=record.primaries)
    return may_promote(record, name, {**former, **standby_wal(status), name: KnownWal(own)}, accept)


def last_primaries(members: Members, status: ClusterStatus, read: Collection[str] = ()) -> frozenset[str]:
    """Return the recorded last primaries, without a standby whose promotion has failed.

    `read` nodes need no second look.
    """
    recorded = members.promotions.last_primaries - {node.name for node in status.standbys}
    return frozenset(name for name in recorded if name in read or not has_standby_data(members, name))


def former_primaries(members: Members, status: ClusterStatus) -> dict[str, KnownWal]:
    """Return the nodes with a primary's data that do not answer, the most advanced first.

    The end of their WAL is not read.

    Those that need a rebuild come last: a rewind may have left them files of a timeline whose WAL they do not have.
    """
    recorded = members.promotions.last_primaries
    silent = [node for node in status.nodes if isinstance(node, Unreachable) or node.service.intruder]
    copies = {
        node.name: KnownWal(
            History(0, Lsn(0)) if node.service.needs_rebuild else history_on_disk(members, node.name),
            exact=False,
            eligible=not node.service.fenced,
        )
        for node in sorted(silent, key=lambda node: node.name not in recorded)
        if members.role_on_disk(node.name) is Role.PRIMARY
    }
    return {name: copies[name] for name in most_advanced(copies)}


def history_on_disk(members: Members, name: str) -> History:
    """Return the timeline of a stopped node, up to its first position; timeline 0 if its data are unreadable."""
    with suppress(HaopError, OSError):  # `describe` shows timeline 0 as unusable data
        return salvage.history_on_disk(members.data, name, members.promotions.timeline)
    return History(0, Lsn(0))


def describe(members: Members, status: ClusterStatus) -> dict[str, str]:
    """Return what each node has, for the question before a loss."""
    former = former_primaries(members, status)
    found = {name: f"a standby, {copy}" for name, copy in standby_wal(status).items()}
    for node in status.nodes:
        if node.name in former:
            timeline = former[node.name].history.timeline
            found[node.name] = f"the data of a primary on timeline {timeline}" if timeline else "unusable data"
        elif node.name not in found:
            found[node.name] = "a standby that does not answer" if members.role_on_disk(node.name) else "no data"
    latest = max((copy.history for copy in {**former, **standby_wal(status)}.values()), key=lambda each: each.timeline)
    archive = {"backups": f"WAL of timeline {members.promotions.timeline}"} if is_archive_ahead(members, latest) else {}
    return {**{node.name: found[node.name] for node in status.nodes}, **archive}


def is_archive_ahead(members: Members, history: History) -> bool:
    """Return whether the archive has WAL of the last promotion, which that history does not have."""
    last = members.promotions.timeline
    with tolerated("the archive was not searched for newer WAL", HaopError, OSError):
        if members.archive and history.timeline < last:
            return members.archive.has_file("", PurePosixPath(f"{last:08X}.history"))
    return False


def has_standby_data(members: Members, name: str) -> bool:
    return name in {node.name for node in members.spec.nodes} and members.role_on_disk(name) is Role.STANDBY
