"""Losses of acknowledged commits that no operator has acknowledged yet: the record `losses/open.json`.

Over several hosts it is a copy of the record in etcd (`shared_losses`), for the time when etcd is down or has lost it.

Discarded commits that were waiting for a standby are no loss, unless their session had turned that wait off. They have
a record of their own, and a finding that changes no exit code.
"""

import json
import logging
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, replace
from typing import TYPE_CHECKING

from haop.core.project import Project
from haop.core.state.record import Damaged
from haop.core.state.records.failover import DISCARDED_COMMITS, LOSSES_FOLDER, OPEN_LOSSES, UNSKIPPED_IDS, Loss
from haop.core.state.records.operations import SALVAGE
from haop.errors import ConnectionFailed, HaopError
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK

if TYPE_CHECKING:
    from haop.core.project.shared_losses import SharedLosses

_LOG = logging.getLogger(__name__)


def read(project: Project) -> list[Loss]:
    """Return the locally recorded losses of commits that await `haop acknowledge`, the oldest first.

    Raises:
        HaopError: the record is damaged.
    """
    try:
        return OPEN_LOSSES.read(project) or []
    except Damaged as error:  # a failure and no refusal: the exit code is public
        raise HaopError(f"{OPEN_LOSSES.path(project)} is damaged", hint=error.hint) from error


def refresh(project: Project, silent: Collection[str] = ()) -> list[Loss]:
    """Return the losses of commits that await `haop acknowledge`, after syncing the local record with etcd's.

    On one machine, or while etcd does not answer, only the local record is read.

    The members of etcd at the addresses `silent` are not asked.

    Raises:
        HaopError: the record is damaged.
    """
    return _synced(project, _shared(project, silent))


def _shared(project: Project, silent: Collection[str]) -> SharedLosses | None:
    """Return etcd's record; None on one machine, or if etcd does not answer."""
    if not project.spec.hosts or not (project.tls / "haop.key").exists():
        return None
    from haop.core.project import shared_losses  # noqa: PLC0415 - loads TLS, only for clusters over hosts

    try:
        return shared_losses.read(project, silent)
    except ConnectionFailed:
        return None


def _synced(project: Project, shared: SharedLosses | None) -> list[Loss]:
    known = read(project)
    if shared is None:
        return known
    from haop.core.project import shared_losses  # noqa: PLC0415 - see above

    in_etcd = {loss.identity: loss for loss in (Loss(**each) for each in shared.found)}

    def updated(local: list[Loss]) -> list[Loss]:
        merged = in_etcd | {each.identity: each for each in local}
        return sorted((each for each in merged.values() if shared.is_open(each.identity)), key=lambda each: each.at)

    with suppress(ConnectionFailed):  # those of a promotion by haop, and those that etcd has lost with its data
        for loss in (each for each in updated(known) if each.identity not in in_etcd):
            shared_losses.add(project, loss.identity, asdict(loss))
    if updated(known) != known:
        with suppress(OSError), _locked(project):  # a user who may only read the folder still sees the losses
            OPEN_LOSSES.write(project, updated(read(project)))
    return updated(known)


def findings(project: Project, silent: Collection[str] = ()) -> Iterator[Finding]:
    """Yield an error for each recorded loss of commits that awaits `haop acknowledge`, and one info for discarded ones.

    The findings name no node, so that they block no switchover. `silent` has the addresses of hosts that do not answer.
    """
    shared = _shared(project, silent)
    for recorded in _synced(project, shared):
        loss = replace(recorded, kept=" and ".join(_salvaged(project, recorded)) or recorded.kept)
        yield Finding(
            code="commits-lost",
            severity=Severity.ERROR,
            message=f"acknowledged writes {'are' if loss.end else 'may be'} lost: {loss}",
            hint="find out what your application must write again, then: haop acknowledge",
        )
    if discarded := _discarded(project, shared):
        *earlier, newest = discarded
        more = f" (and {len(earlier)} earlier)" if earlier else ""
        yield Finding(
            code="commits-discarded",
            severity=Severity.INFO,
            message=f"unconfirmed commits {'were' if newest.end else 'may have been'} discarded{more}; only a session "
            f"that set synchronous_commit off or local has lost any: {newest}",
        )


def _discarded(project: Project, shared: SharedLosses | None) -> list[Loss]:
    """Return the discarded commits that await `haop acknowledge`, the oldest first."""
    found = [*(DISCARDED_COMMITS.read_if_intact(project) or ())]
    if shared:
        found += [loss for each in shared.discarded if shared.is_open((loss := Loss(**each)).identity)]
    return sorted(found, key=lambda each: each.at)


def _salvaged(project: Project, loss: Loss) -> Iterator[str]:
    """Yield the folders of discarded WAL that have a part of the loss. A rejoin may add one after it was recorded."""
    for path in sorted(SALVAGE.path(project).glob("[!.]*/meta.json")):
        with suppress(OSError, ValueError, TypeError, KeyError):  # `haop salvage list` shows such a folder
            meta = json.loads(path.read_bytes())
            begin, end = (Lsn.parse(meta[key]).position for key in ("from_lsn", "to_lsn"))
            is_same_history = meta["timeline"] == loss.timeline or meta["node"] == loss.node
            if is_same_history and begin <= (loss.end - 1 if loss.end else loss.begin) and end > loss.begin:
                yield f"{SALVAGE.in_project}/{path.parent.name}"


def add(project: Project, loss: Loss) -> None:
    """Add a loss of commits to the local record, merged with the losses whose WAL ranges overlap it.

    An error is only logged: it must not prevent a promotion.
    """
    try:
        with _locked(project):
            known = read(project)
            for overlapping in [each for each in known if each.overlaps(loss)]:
                known.remove(overlapping)
                begin, end = min(overlapping.begin, loss.begin), max(overlapping.end or 0, loss.end or 0) or None
                loss = replace(loss, begin=begin, end=end, at=overlapping.at, kept=loss.kept or overlapping.kept)
            OPEN_LOSSES.write(project, [*known, loss])
    except (HaopError, OSError) as error:
        _LOG.warning("cannot store the loss of %s: %s", loss, error)


def add_discarded(project: Project, commits: Loss) -> None:
    """Record discarded commits that no standby had confirmed. An error is only logged, as in `add`."""
    try:
        with _locked(project):
            others = [each for each in _discarded(project, None) if each.identity != commits.identity]
            DISCARDED_COMMITS.write(project, [*others, commits])
    except (HaopError, OSError) as error:
        _LOG.warning("cannot store that haop has discarded %s: %s", commits, error)


def withdraw_unmeasured(project: Project, node: str) -> None:
    """Remove a node's losses of commits that have no end LSN from the local record.

    Call it once the node has reported how far its WAL reaches.
    """
    with _locked(project):
        OPEN_LOSSES.write(project, [each for each in read(project) if each.node != node or each.end is not None])


def add_reported(project: Project, loss: Loss) -> None:
    """Add a loss of commits that a node has reported to etcd to the local record, unchanged and only once.

    `add` could merge it with another loss, and so change its identity.
    """
    with _locked(project):
        known = read(project)
        if all(each.identity != loss.identity for each in known):
            OPEN_LOSSES.write(project, [*known, loss])


def acknowledge(project: Project) -> list[Loss]:
    """Move the recorded lost and discarded commits into the audit trail, which ends their findings; return them.

    Raises:
        HaopError: over hosts, etcd has no quorum.
    """
    shared = _shared(project, ())
    _synced(project, shared)
    with _locked(project):
        known = {"lost": read(project), "discarded": _discarded(project, shared)}
        for fate, loss in ((fate, loss) for fate, found in known.items() for loss in found):
            if project.spec.hosts:
                _close_in_etcd(project, loss)
            project.record("acknowledge", "done", at=SYSTEM_CLOCK.now(), node=loss.node, detail=f"{fate}: {loss}")
        OPEN_LOSSES.remove(project)
        DISCARDED_COMMITS.remove(project)
    return [*known["lost"], *known["discarded"]]


def _close_in_etcd(project: Project, loss: Loss) -> None:
    from haop.core.project import shared_losses  # noqa: PLC0415 - see above

    try:
        shared_losses.mark_acknowledged(project, loss.identity)
    except ConnectionFailed as error:
        raise HaopError(
            f"etcd cannot record that: {error.message}", hint=Hint("haop up, then haop acknowledge", "up")
        ) from error


def reserve(project: Project) -> None:
    """Try to reserve disk space for the record of lost commits: the disk may be full when the record is needed."""
    with suppress(OSError), _locked(project):
        OPEN_LOSSES.reserve(project)
        UNSKIPPED_IDS.reserve(project)


@contextmanager
def _locked(project: Project) -> Iterator[None]:
    """Lock the record for a change: the guard adds losses even while a command runs."""
    state_file.make_folder(LOSSES_FOLDER.path(project))
    with OPEN_LOSSES.locked(project):
        yield
