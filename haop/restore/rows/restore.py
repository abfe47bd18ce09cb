"""`haop undo`: compares the tables before and after some commits, and writes the file that undoes them."""

import shlex
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from haop.backup.changes import listing
from haop.backup.changes.model import Kind
from haop.backup.choice import Target
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.clients.postgres.connection import BoundedConnection
from haop.core.cluster import Cluster
from haop.errors import Refused
from haop.model.lsn import Lsn
from haop.restore.checks import deployment, room, snapshot
from haop.restore.outcome import Check, Remark, Verdict
from haop.restore.preflight import Preflight
from haop.restore.rows import dump, earlier, nearby, reuse, scope
from haop.restore.rows.changes import Action
from haop.restore.rows.comparison import Comparison
from haop.restore.rows.earlier import EarlierUndo
from haop.restore.rows.file import Undo
from haop.restore.rows.nearby import Nearby
from haop.restore.rows.prepare import Live, Prepared, examine, prepare, session
from haop.restore.rows.reuse import Marks, Reuse
from haop.restore.rows.scope import Request, Scope
from haop.restore.rows.tables import Table
from haop.restore.tables import successors, unneeded
from haop.restore.tables.restore import destination
from haop.restore.tables.selection import TableSelection
from haop.system.progress import NO_PROGRESS, Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import in_background

_SIZE = "SELECT coalesce(sum(pg_table_size(oid)), 0)::bigint FROM unnest(%s::oid[]) AS oid"


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """What an undo will compare."""

    scope: Scope
    live: Live
    size: int  # of the live tables, in bytes
    before: Recovery
    nearby: Nearby
    earlier: Sequence[EarlierUndo]  # of the same commits

    @property
    def remarks(self) -> list[str]:
        """The warnings about the undo and its first recovery."""
        return [*dict.fromkeys([*self.scope.remarks, *self.before.remarks])]

    def doubts(self) -> Iterator[Remark]:
        """Yield what belongs to the mistake, or may, and will not return."""
        yield from self.nearby.remarks(self.scope)
        if parts := ", ".join(self.scope.lost_parts):
            message = f"the undo does not bring back the views, constraints, indexes or triggers: {parts}"
            yield Remark(Verdict.MISSING, message, f"look up their definitions in a copy: {self.scope.copy}")

    @property
    def done(self) -> EarlierUndo | None:
        """The earlier undo that has left nothing to do."""
        return next((each for each in self.earlier if each.is_all_of(self.scope)), None)


def plan(cluster: Cluster, request: Request, checks: Preflight, progress: Progress) -> Plan:
    """Find the tables that the commits changed, check that they can be undone, and plan the first recovery.

    Raises:
        NoPrimary: there is no primary.
        Refused: the commits cannot be undone; the hint names the way that works.
    """
    first, last = request.commits.first, request.commits.last
    BackupService.of(cluster)  # the listing would start a stopped service for a moment
    with ThreadPoolExecutor(1) as pool:  # Both read the WAL of the commits.
        recovery = pool.submit(Recovery.plan_for_running, cluster, Target(before=first), NO_PROGRESS)
        with listing.between(cluster, first, last, progress) as transactions:
            chosen = scope.choose(request, transactions, cluster.project.spec.database)
        endpoint = destination(cluster, TableSelection((), (), chosen.database))
        with session(cluster, endpoint, chosen.database) as link:
            chosen = chosen.with_successors(successors.find(cluster.project, link))
            description = examine(link, chosen, checks)
            _require_parents(chosen, description.tables)
            ((size,),) = link.execute(_SIZE, [[each.oid for each in description.tables]])
            marks = earlier.marks(link)
        beside = Nearby()
        if chosen.deleted:
            own = chosen.with_earlier_oids(chosen.tables)
            beside = nearby.find(cluster, chosen.database, chosen.began, chosen.ended, own, progress=progress)
        with progress.step("choose the backup"):
            before = recovery.result()
    checks.run(Check.DEPLOYMENT, lambda: deployment.of_rows(cluster, before))
    checks.check_backup(before)
    checks.run(
        Check.SNAPSHOT, lambda: snapshot.of_deleted_uploads(cluster, before, chosen.began, chosen.ended, progress)
    )
    undos = earlier.find(chosen, {**earlier.recorded(cluster.project, before.repository.history), **marks})
    live = Live(work=chosen, endpoint=endpoint, description=description, recoveries=[before])
    return Plan(scope=chosen, live=live, size=size, before=before, nearby=beside, earlier=undos)


def estimate_room(cluster: Cluster, plan: Plan, checks: Preflight) -> None:
    """Check that the primary has room for two copies of the live tables. Only a recovery shows their earlier size.

    Raises:
        Refused: it has not.
    """
    checks.run(Check.ROOM, lambda: room.for_rows(cluster, 2 * plan.size))
    if plan.scope.deleted:
        checks.note(
            "the room was checked for today's size of the tables; the undo checks it again for their earlier size"
        )


def execute(cluster: Cluster, plan: Plan, checks: Preflight, progress: Progress) -> Prepared:
    """Load the differences into a new schema, and write the file that takes them back; no live table changes.

    Raises:
        Refused: the earlier rows do not fit a live table, or the primary lacks room for the copies.
        HaopError: a recovery or the comparison failed; the new schema is dropped again.
    """
    end = Target(lsn=Lsn(plan.scope.commits.last.lsn.position + 1))
    # A replay uses one core, so these two read their WAL meanwhile.
    after = in_background(lambda: Recovery.plan_for_running(cluster, end, NO_PROGRESS), name="plan the second recovery")
    losses = in_background(lambda: _losses_so_far(cluster, plan), name="look for later losses")

    def fill(comparison: Comparison) -> None:
        _load(cluster, plan, comparison, plan.before, checks=checks, progress=progress)
        _load(cluster, plan, comparison, after.result(), checks=checks, progress=progress)
        for recovery in plan.before, after.result():
            checks.check_backup(recovery)

    def find_reuse(link: BoundedConnection, loaded: Comparison, now: dict[int, Marks], matched: set[int]) -> Reuse:
        then = reuse.Then(loaded.marks, loaded.restored, plan.before.choice.stop)
        return reuse.find(
            cluster, link, plan.scope, then=then, now=now, matched=matched, so_far=losses, progress=progress
        )

    mark, xids = earlier.mark(plan.scope), [each.xid for each in plan.earlier]
    prepared = prepare(cluster, plan.live, fill, find_reuse, progress, mark=mark, undo_xids=xids)
    warnings = (Remark(Verdict.NOTE, text) for text in after.result().remarks if text not in plan.remarks)
    return replace(prepared, remarks=[*warnings, *prepared.remarks, *_staying(plan.scope, prepared)])


def record(cluster: Cluster, plan: Plan, undo: Undo) -> None:
    """Record that an undo has run, for a second one of the same commits."""
    with (
        tolerated("a second undo will not know of this one once its schema is dropped"),
        session(cluster, plan.live.endpoint, plan.scope.database) as link,
    ):
        earlier.record(cluster.project, link, undo.schema)


def _require_parents(chosen: Scope, tables: Sequence[Table]) -> None:
    """Refuse a choice of tables that could give rows another parent."""
    if parents := {key.parent_root for each in tables for key in each.parents} & chosen.emptied_others.keys():
        names = sorted(chosen.emptied_others[oid] for oid in parents)
        raise Refused(
            f"{chosen.commits} also removed rows of {', '.join(names)}; without them, rows could get another parent",
            hint=chosen.undo_with(names),
        )


def _losses_so_far(cluster: Cluster, plan: Plan) -> reuse.Losses:
    chosen = plan.scope
    with session(cluster, plan.live.endpoint, chosen.database) as link:
        stop, watched = plan.before.choice.stop, plan.live.watched
        return reuse.find_losses(cluster, link, chosen, watched, since=chosen.began, before=stop, progress=NO_PROGRESS)


def _load(
    cluster: Cluster, plan: Plan, comparison: Comparison, recovery: Recovery, *, checks: Preflight, progress: Progress
) -> None:
    chosen, state = plan.scope, "before" if recovery is plan.before else "after"
    commit = chosen.commits.first if state == "before" else chosen.commits.last
    script = dump.of_tables(
        chosen.with_earlier_oids(chosen.tables),
        None if chosen.written is None else chosen.with_earlier_oids(chosen.written),
        chosen.with_earlier_oids(plan.live.watched),
        lists_large_objects=bool(chosen.unlinked),
    )
    with session(cluster, plan.live.endpoint, chosen.database) as link:
        others = unneeded.beside(link, {*chosen.tables, *chosen.with_earlier_oids(chosen.tables)})
    with (
        progress.step(f"recover the tables as they were {state} {commit}") as say,
        dump.recovered(recovery, chosen.database, script, others, say) as printed,
    ):
        copies = 2 if state == "before" else 1  # that are yet to be loaded
        checks.run(Check.ROOM, lambda: room.for_rows(cluster, copies * printed.manifest.size))
        with session(cluster, plan.live.endpoint, chosen.database) as link:
            comparison.load(link, printed, state, {oid: each.oid for oid, each in chosen.successors.items()})


def _staying(chosen: Scope, prepared: Prepared) -> Iterator[Remark]:
    """Yield what the deleting commits have done and the undo leaves, because other commits wrote the same tables."""
    changes = prepared.undo.changes if prepared.undo else ()
    for oid, kinds in chosen.staying.items():
        name = chosen.tables[oid]
        hint = "for the earlier rows: " + chosen.table_restore([name])
        if mixed := " and ".join(sorted(chosen.mixed.get(oid, ()))):
            message = f"both the deleting commits and others {mixed} rows of {name}; all of those changes stay"
            yield Remark(Verdict.MISSING, message, hint)
        own = [each for each in changes if each.table.root == oid]
        lost = chosen.deleted.get(oid, 0) - sum(each.counts.get(Action.RETURN, 0) for each in own)
        if Kind.INSERTED in kinds and lost > 0:
            message = f"deleted rows of {name} that do not return, as their keys were inserted in the range: {lost:,}"
            yield Remark(
                Verdict.MISSING,
                message,
                f"undo the commits that deleted them: haop backup changes --table {shlex.quote(name)}",
            )
        if Kind.UPDATED in kinds and oid in chosen.deleted:
            message = f"other commits updated {name} within the range; its rows return as they were at the beginning"
            yield Remark(Verdict.NOTE, message)
