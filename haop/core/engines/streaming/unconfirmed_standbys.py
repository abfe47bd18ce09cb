"""The record of standbys that may lack acknowledged writes: `.haop/guard/behind.json`, written before it becomes true.

The file lists the standbys that have confirmed everything. All others count as unconfirmed: new nodes, and every node
if the file is lost or unreadable. So an error makes the record too large, never too small. Only the process that holds
the cluster's lock changes it.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

from haop.core.project import Project
from haop.core.state.records.failover import UNCONFIRMED_STANDBYS
from haop.errors import HaopError
from haop.model.history import History
from haop.model.lsn import Lsn
from haop.model.promotion import Confirmations
from haop.model.settings import ARCHIVE
from haop.system.clock import SYSTEM_CLOCK
from haop.system.files import file_type, sync_folder


@dataclass(frozen=True, slots=True, kw_only=True)
class Unconfirmed:
    """A standby that did not confirm all acknowledged writes, or may not have."""

    since: str | None = None  # ISO 8601, UTC; None: unknown
    # A node with WAL up to here has every write that only that standby may have confirmed; None: unknown.
    timeline: int | None = None
    lsn: Lsn | None = None


def confirmations(project: Project, primaries: frozenset[str]) -> Confirmations:
    """Return which standbys have confirmed the acknowledged writes, as the promotion rule needs it.

    `primaries` are the last primary, or the nodes that may have been.

    While a standby is recorded as confirmed, every commit waits for one of the standbys. Any of these may be the one,
    except a standby that was removed: it has confirmed nothing after the position that the primary had then.
    """
    if not project.spec.synchronous:
        return Confirmations(primaries=primaries)
    record = _read(project)
    standbys = frozenset(_nodes(project, record)) - primaries
    return Confirmations(
        primaries=primaries,
        standbys=standbys,
        quorum=1 if record.confirmed & standbys else 0,
        removed={
            name: History(each.timeline, each.lsn)
            for name, each in record.unconfirmed.items()
            if each.timeline is not None and each.lsn is not None
        },
        archive=project.spec.zero_loss and ARCHIVE in record.confirmed,
    )


def names(project: Project) -> frozenset[str]:
    """Return the nodes, and the archive, that may lack writes; empty if commits wait for no other server."""
    return frozenset(read(project))


def read(project: Project) -> Mapping[str, Unconfirmed]:
    """Return the unconfirmed standbys, each with the time and LSN at which the primary stopped waiting for it."""
    if not project.spec.synchronous:
        return {}
    record = _read(project)
    names = [*_nodes(project, record), *([ARCHIVE] if project.spec.zero_loss else [])]
    return {name: record.unconfirmed.get(name, Unconfirmed()) for name in names if name not in record.confirmed}


def add(project: Project, names: Collection[str]) -> None:
    """Record that these standbys may lack acknowledged writes from here on. `bound` adds the position later.

    Raises:
        HaopError: the record cannot be written: the primary must keep waiting for them.
    """
    record = _read(project)
    now = _now()
    added = {name: Unconfirmed(since=record.unconfirmed.get(name, Unconfirmed(since=now)).since) for name in names}
    _write(project, _Record(record.confirmed - {*names}, {**record.unconfirmed, **added}))


def bound(project: Project, names: Collection[str], timeline: int, lsn: Lsn) -> None:
    """Record that none of these standbys is the only one with a confirmed write after that position.

    Raises:
        HaopError: the record cannot be written.
    """
    record = _read(project)
    bounded = {
        name: replace(record.unconfirmed.get(name, Unconfirmed()), timeline=timeline, lsn=lsn)
        for name in names
        if name not in record.confirmed
    }
    _write(project, _Record(record.confirmed, {**record.unconfirmed, **bounded}))


def remove(project: Project, names: Collection[str]) -> None:
    """Record that these standbys have every acknowledged write, and are synchronous.

    Raises:
        HaopError: the record cannot be written.
    """
    record = _read(project)
    if record.confirmed >= {*names}:
        return
    left = {name: each for name, each in record.unconfirmed.items() if name not in names}
    _write(project, _Record(record.confirmed | {*names}, left))


def settle(project: Project, primary: str) -> None:
    """Record that this node is primary: it has every acknowledged write by definition.

    Raises:
        HaopError: the record cannot be written.
    """
    if project.spec.synchronous:
        remove(project, {primary})


def doubt(project: Project, primary: str) -> None:
    """Record that each standby must confirm anew: one of them may lose WAL that only it has confirmed.

    Raises:
        HaopError: the record cannot be written.
    """
    if standbys := confirmed(project) - {primary, ARCHIVE}:
        add(project, standbys)


def confirmed(project: Project) -> frozenset[str]:
    """Return the nodes, and the archive, that are recorded as having every acknowledged write."""
    return _read(project).confirmed


def promoting(project: Project, node: str, synchronous: Collection[str]) -> None:
    """Record, before a promotion, that all other nodes may lack writes of the new primary.

    The promotion may have to be repeated. So the archive stays recorded if it has every write, and a standby that is
    not among the `synchronous` ones of the new primary keeps the position at which it was removed.

    Raises:
        HaopError: the record can neither be written nor removed.
    """
    record = _read(project)
    if not project.spec.synchronous:
        forget(project)
        return
    others = {each.name: Unconfirmed(since=_now()) for each in project.spec.nodes if each.name != node}
    kept = {name: each for name, each in record.unconfirmed.items() if name not in synchronous}
    try:
        _write(project, _Record(record.confirmed & {node, *({ARCHIVE} & {*synchronous})}, {**others, **kept}))
    except HaopError:
        forget(project)  # a full disk must not prevent a promotion


def forget(project: Project) -> None:
    """Remove the record: every node counts as unconfirmed.

    Raises:
        HaopError: it cannot be removed.
    """
    path = UNCONFIRMED_STANDBYS.path(project)
    if not (file_type(path) or project.is_state_directory_lost):
        return
    try:
        UNCONFIRMED_STANDBYS.remove(project)
    except OSError as error:
        raise HaopError(
            f"cannot remove {path}: {error.strerror}", hint="check the owner and mode of its folder"
        ) from error


def reserve(project: Project) -> None:
    """Reserve disk space for the record: the disk may be full at the next failover.

    Raises:
        OSError: there is no space.
    """
    UNCONFIRMED_STANDBYS.reserve(project)


@dataclass(frozen=True, slots=True)
class _Record:
    confirmed: frozenset[str]
    unconfirmed: Mapping[str, Unconfirmed]


def _nodes(project: Project, record: _Record) -> list[str]:
    """Return the nodes of `haop.toml`, and recorded ones that it has lost: they may have confirmed the last commits."""
    recorded = sorted({*record.confirmed, *record.unconfirmed} - {ARCHIVE})
    return [*dict.fromkeys([*(node.name for node in project.spec.nodes), *recorded])]


def _now() -> str:
    return SYSTEM_CLOCK.now().isoformat(timespec="milliseconds")


def _read(project: Project) -> _Record:
    try:
        document = UNCONFIRMED_STANDBYS.read(project) or {}
        return _Record(
            frozenset(map(str, document["confirmed"])),
            {str(name): _parse_entry(**each) for name, each in document["behind"].items()},
        )
    except OSError, ValueError, TypeError, KeyError, AttributeError:
        return _Record(frozenset(), {})


def _parse_entry(since: str | None, timeline: int | None, lsn: str | None) -> Unconfirmed:
    return Unconfirmed(since=since, timeline=timeline, lsn=Lsn.parse(lsn) if lsn else None)


def _write(project: Project, record: _Record) -> None:
    """Write the file atomically, and sync it and its folder to the disk."""
    path = UNCONFIRMED_STANDBYS.path(project)
    document = {
        "confirmed": sorted(record.confirmed),
        "behind": {
            name: {"since": each.since, "timeline": each.timeline, "lsn": str(each.lsn) if each.lsn else None}
            for name, each in sorted(record.unconfirmed.items())
        },
    }
    try:
        UNCONFIRMED_STANDBYS.write(project, document)
        sync_folder(path.parent.parent)
    except OSError as error:
        raise HaopError(
            f"cannot record which standbys may lack acknowledged writes: {path}: {error.strerror}",
            hint="free disk space, or correct the owner and mode of the folder",
        ) from error
