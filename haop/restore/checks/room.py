"""Is there room for the restore, so that production's disk does not fill?

The recovery measures the disk of its own copy before it writes: see `assemble` in `templates/backup/restore.sh`.
"""

from collections.abc import Iterator

from haop.backup.recovery import Recovery
from haop.core.cluster import Cluster
from haop.errors import HaopError, NoPrimary
from haop.model.finding import Gap
from haop.model.service import State
from haop.model.text import size
from haop.restore.outcome import Danger, Remark, Verdict

_MOST_RESERVE = 2 * 2**30
_USUAL_WAL = 2**30  # the default of max_wal_size; PostgreSQL reuses the files beyond it
_NEGLIGIBLE = 16 * 2**20  # one WAL segment, which any commit may need


def reserve(total: int) -> int:
    """Return the bytes that stay free for production on a disk of this size."""
    return min(total // 10, _MOST_RESERVE)


def shortage(needed: int, free: int, total: int) -> str | None:
    """Return the end of a sentence about a disk that lacks room for `needed` bytes and a reserve; None if it has room.

    The reserve is a tenth of the disk, up to 2 GB. It never exceeds what is needed: a small restore cannot fill a disk.

    >>> shortage(2**30, 2 * 2**30, 100 * 2**30), shortage(2**30, 2**30, 5 * 2**30)
    (None, 'needs 1.0 GiB and a reserve of 512.0 MiB, and the disk has 1.0 GiB free')
    """
    kept = min(needed, reserve(total))
    if needed + kept <= free:
        return None
    return f"needs {size(needed)} and a reserve of {size(kept)}, and the disk has {size(free)} free"


def on_node(cluster: Cluster, node: str, needed: int, hint: str) -> list[Remark]:
    """Refuse unless the disk of a running node has room for so many bytes.

    Raises:
        HaopError: the disk cannot be measured.
    """
    disk = cluster.runtime.disk(node)
    if isinstance(disk, Gap):
        raise HaopError(disk.why)
    if not disk.size_bytes:  # as on some network file systems
        raise HaopError(f"the disk of {node} reports no size")
    if lack := shortage(needed, disk.free_bytes, disk.size_bytes):
        raise Danger(f"the database's disk would fill: the restore {lack}", hint=hint)
    return []


def for_rows(cluster: Cluster, needed: int) -> list[Remark]:
    """Refuse unless the primary has room for copies of tables that take so many bytes."""
    if needed < _NEGLIGIBLE:
        return []
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("no primary")
    hint = "free some space; or take the rows from a copy on another disk or machine: haop copy FOLDER"
    return on_node(cluster, primary.name, needed, hint)


def for_load(tables: int, *, is_rewritten: bool) -> int:
    """Return the room for loading so many bytes of tables: with their WAL, and twice if the load rewrites them."""
    return tables * (2 if is_rewritten else 1) + min(tables, _USUAL_WAL)


def for_recovery(cluster: Cluster, node: str, recovery: Recovery) -> list[Remark]:
    """Refuse unless a running node has room for the restored data beside its present ones."""
    if cluster.runtime.state(node).state is not State.RUNNING:
        return []
    chain, backups = recovery.repository.chain(recovery.choice.backup), recovery.repository.backups
    needed = 1024 * max(each.kibibytes for each in backups if each.id in chain)
    return on_node(cluster, node, needed, "free some space, such as the old data of an earlier restore")


def for_clones(recovery: Recovery, *, is_copy: bool) -> Iterator[Remark]:
    """Report that the standbys on this machine cannot be cloned from the recovered data; refuse that for a copy."""
    spec, disk = recovery.service.cluster.project.spec, recovery.disk
    if not disk or spec.hosts or len(spec.nodes) == 1:
        return
    # A copy's standbys are all new. Those of a cluster give up their old data, each after its clone.
    clones = len(spec.nodes) - 1 if is_copy else 1
    if lack := shortage(clones * disk.used_bytes, disk.free_bytes, disk.size_bytes):
        if is_copy:
            raise Danger(f"the copy would fill this machine's disk: its standby {lack}", hint="free some space")
        yield Remark(Verdict.MISSING, f"the clone of a standby {lack}", "free some space, then: haop up")
