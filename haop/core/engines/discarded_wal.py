"""Collect WAL that only one node had and that a rewind or a rebuild discarded, into `.haop/salvage/`."""

import json
import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Protocol

from haop.core.project import Project, locks, losses, unskipped_ids
from haop.core.state import mirror
from haop.core.state.records.failover import Loss
from haop.core.state.records.operations import SALVAGE, SALVAGE_LOCK
from haop.errors import HaopError
from haop.model.lsn import Lsn
from haop.model.text import size
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK
from haop.system.files import sync_folder
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_WAIT_SECONDS = 300.0  # enough to copy gigabytes
# The nodes' names: timeline, from, to, time; "-lost" for damaged WAL that a server recovered without.
_NAME = re.compile(r"(\d+)-([0-9A-F]+)_([0-9A-F]+)-([0-9A-F]+)_([0-9A-F]+)-(\d{8}T\d{6}Z)(-lost)?")


class Store(Protocol):
    """Where the nodes keep WAL until it is collected."""

    def collect(self, name: str, into: Path) -> Sequence[str]:
        """Copy a node's kept WAL into a folder, which is created; returns the names."""

    def discard(self, name: str, kept: Sequence[str]) -> None:
        """Remove the kept WAL with these names; WAL that cannot be removed yet stays."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DiscardedWal:
    """One folder of WAL segments, as described by the `meta.json` in it."""

    node: str
    timeline: int
    from_lsn: str
    to_lsn: str
    kept_at: str  # when it was discarded, in UTC
    collected_at: str
    bytes: int
    read_with: str
    lost: bool  # it is damaged, and no node has the commits in it


def collect(project: Project, store: Store) -> str:
    """Move the discarded WAL of all nodes into `.haop/salvage/`.

    Returns a message suffix: "; " and what was kept where; "" if there was nothing.

    WAL that cannot be collected stays next to the data directory; the next `up` or `rejoin` tries again.
    """
    summary = ""
    for node in project.spec.nodes:
        try:
            with _exclusive(project):
                summary += "".join(map(_summary, _collect_from(project, store, node.name)))
        except (OSError, HaopError) as error:
            summary += f"; cannot collect the WAL that only {node.name} had: {error}; it stays beside the node's data"
    if summary:
        total = sum(file.stat().st_size for file in _folder(project).rglob("*") if file.is_file())
        summary += f"; total size of {SALVAGE.in_project}: {size(total)}"
    return summary


def collect_in_step(project: Project, store: Store, progress: Progress) -> str:
    """Move the discarded WAL of all nodes into `.haop/salvage/`; show the summary as a step, and return it."""
    if summary := collect(project, store):
        with progress.step(summary.removeprefix("; ")):
            pass
    return summary


@contextmanager
def _exclusive(project: Project) -> Iterator[None]:
    """Hold the lock for collecting WAL.

    A command and the guard may collect at the same time, and would delete each other's partial copies.
    """
    lock = SALVAGE_LOCK.path(project)
    with ExitStack() as opened:
        wait_until(
            lambda: opened.enter_context(locks.locked(project.records.parent, lock, {})),
            deadline=_WAIT_SECONDS,
            pause=0.05,
            waiting_for="another command to collect WAL",
        )
        yield


def _summary(collected: tuple[Path, DiscardedWal]) -> str:
    path, meta = collected
    if meta.lost:
        return (
            f"; WAL, {meta.from_lsn} to {meta.to_lsn}, is missing: it was damaged when {meta.node} recovered from a "
            f"crash; its commits are lost; the damaged segments are kept in {SALVAGE.in_project}/{path.name}"
        )
    return (
        f"; WAL that only {meta.node} had, {meta.from_lsn} to {meta.to_lsn} of timeline {meta.timeline} "
        f"({size(meta.bytes)}), is kept in {SALVAGE.in_project}/{path.name}"
    )


def _collect_from(project: Project, store: Store, node: str) -> list[tuple[Path, DiscardedWal]]:
    """Copy each folder atomically, then remove it from the node's volume."""
    salvage_folder = _folder(project)
    partial = salvage_folder / f".making-{node}"
    if partial.exists():
        shutil.rmtree(partial)
    collected = []
    try:
        names = store.collect(node, partial)
        for name in names:
            target = salvage_folder / f"{node}-{name}"
            if not target.exists():  # else the last attempt copied it, and was interrupted before the removal
                collected.append((target, meta := _describe(partial / name, node, name)))
                if meta.lost:
                    losses.add(project, _loss(meta, target))
                    if not project.spec.hosts:
                        unskipped_ids.require(project)
                elif (report := partial / name / "loss.json").exists():  # under Patroni; etcd may have lost its copy
                    losses.add_reported(project, Loss(**json.loads(report.read_bytes())))
                sync_folder(partial / name)
                (partial / name).rename(target)
            mirror.copy(target)
        if names:
            sync_folder(salvage_folder)
            store.discard(node, names)
    finally:
        if partial.exists():
            shutil.rmtree(partial)
    return collected


def _loss(meta: DiscardedWal, folder: Path) -> Loss:
    return Loss(
        node=meta.node,
        timeline=meta.timeline,
        begin=Lsn.parse(meta.from_lsn).position,
        end=Lsn.parse(meta.to_lsn).position,
        why=f"it was damaged when {meta.node} recovered from a crash",
        kept=f"{SALVAGE.in_project}/{folder.name}",
    )


def _describe(folder: Path, node: str, name: str) -> DiscardedWal:
    """Write `meta.json` into the folder."""
    parts = _NAME.fullmatch(name)
    if not parts:
        raise HaopError(f"{name}: not a name that the node script uses", hint=f"check {folder.parent}")
    timeline, *halves, kept_at, lost = parts.groups()
    begin, end = "/".join(halves[:2]), "/".join(halves[2:])
    meta = DiscardedWal(
        node=node,
        timeline=int(timeline),
        from_lsn=begin,
        to_lsn=end,
        kept_at=kept_at,
        collected_at=SYSTEM_CLOCK.now().isoformat(timespec="seconds"),
        bytes=sum(file.stat().st_size for file in folder.iterdir()),
        read_with=f"pg_waldump --path=. --timeline={timeline} --start={begin} --end={end}",
        lost=lost is not None,
    )
    state_file.replace(folder / "meta.json", json.dumps(asdict(meta), indent=2) + "\n", mode=0o600)
    return meta


def _folder(project: Project) -> Path:
    return SALVAGE.path(project)
