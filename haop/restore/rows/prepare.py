"""The steps that `haop undo` and `haop restore rows` share, from the live tables to the SQL file."""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from haop.backup.changes import timescale
from haop.backup.changes.names import record as record_names
from haop.backup.records import TABLE_RESTORES
from haop.backup.recovery import Recovery
from haop.clients.postgres.connection import BoundedConnection, connected, query
from haop.core.cluster import Cluster
from haop.core.project.audit import audited
from haop.errors import Refused
from haop.model.hint import Hint
from haop.model.service import Endpoint
from haop.restore.apply import client_encoding
from haop.restore.checks import publications, room
from haop.restore.outcome import Check, Remark, Verdict
from haop.restore.preflight import Preflight
from haop.restore.rows import conflicts, dump, large_objects, migration, parts, reuse
from haop.restore.rows.changes import Action, Changes
from haop.restore.rows.comparison import Comparison, Incomparable
from haop.restore.rows.file import Part, Undo
from haop.restore.rows.large_objects import LargeObjects
from haop.restore.rows.reuse import Marks, Reuse
from haop.restore.rows.tables import Description, Table, describe, members
from haop.restore.rows.work import Work
from haop.restore.tables import scratch, unneeded
from haop.restore.tables.move_back import safe_schemas
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

_LOAD_SECONDS = 24 * 3600.0  # to compare large tables
_OBJECT_COPIES = 3  # of a large object on the primary: in the undo's schema, in its place, and in the WAL
_BESIDE = "restore it beside the present one: "
_MAY_CREATE = "SELECT has_database_privilege(%s::name, current_database(), 'CREATE')"
_LOCKS = """
    SELECT current_setting('max_locks_per_transaction')::int
        * (current_setting('max_connections')::int + current_setting('max_prepared_transactions')::int)"""
_SCHEMAS = "SELECT nspname FROM pg_namespace WHERE oid IN (SELECT extnamespace FROM pg_extension) ORDER BY 1"

# Gets the live marks of the tables and their parents, and the tables in which live rows are known by key alone.
type FindReuse = Callable[[BoundedConnection, Comparison, dict[int, Marks], set[int]], Reuse]


@dataclass(frozen=True, slots=True, kw_only=True)
class Live:
    """The tables of the work, on the primary."""

    work: Work
    endpoint: Endpoint
    description: Description
    recoveries: Sequence[Recovery]  # to the states whose rows return, the latest first

    @property
    def watched(self) -> set[int]:
        """The OIDs of the tables and of their parents."""
        return {*self.work.tables, *(key.parent_root for each in self.description.tables for key in each.parents)}


@dataclass(frozen=True, slots=True)
class Prepared:
    """An undo that is ready to run. Its schema is claimed, as `scratch.py` describes."""

    undo: Undo | None  # None: the tables are the same before and after
    file: Path
    remarks: Sequence[Remark]  # on what will not return as it was


@contextmanager
def session(cluster: Cluster, endpoint: Endpoint, database: str) -> Iterator[BoundedConnection]:
    """Connect as the superuser, for statements that may take long."""
    admin = replace(cluster.accounts.admin, database=database)
    with connected(endpoint, admin, answer_seconds=_LOAD_SECONDS) as link:
        try:
            yield link
        except KeyboardInterrupt:  # the statement would go on, and keep the new schema locked
            link.interrupt()
            raise


def examine(link: BoundedConnection, work: Work, checks: Preflight) -> Description:
    """Describe the live tables, and check their publications.

    Raises:
        Refused: rows cannot go back into these tables; the hint names the way that works.
    """
    description = describe(link, work.tables, _written_members(link, work))
    _require_comparable(work, description.tables)
    _require_one_owner(work, description.tables)
    _require_trust(link, work, description.tables[0].owner, [each.sql_name for each in description.tables])
    checks.run(Check.PUBLICATIONS, lambda: publications.of_scratch_tables(publications.of_all_tables(link)))
    return description


def prepare(
    cluster: Cluster,
    live: Live,
    fill: Callable[[Comparison], None],
    find_reuse: FindReuse,
    progress: Progress,
    *,
    first: Sequence[str] = (),
    last: Sequence[str] = (),
    mark: str | None = None,
    undo_xids: Sequence[str] = (),
) -> Prepared:
    """Create a new schema, let `fill` load both states, keep their differences, and plan the file.

    No live table changes. `Undo` explains the last arguments.

    Raises:
        Refused: the earlier rows of a table do not fit the live table.
        HaopError: a recovery or the comparison failed; the new schema is dropped again.
    """
    schema, work, tables = f"restored_{SYSTEM_CLOCK.now():%Y%m%d_%H%M%S}", live.work, live.description.tables
    comparison, path = Comparison(schema, tables), TABLE_RESTORES.path(cluster.project) / f"{schema}.sql"
    with audited(cluster.project, "restore table") as outcome, _new_schema(cluster, live, schema):
        try:
            fill(comparison)
        except Incomparable as error:
            raise Refused(str(error), hint=_BESIDE + work.table_restore([work.tables[error.table.root]])) from error
        with progress.step("compare the rows"), session(cluster, live.endpoint, work.database) as link:
            record_names(cluster)  # else `haop backup changes` would list the drop of the copies as a mistake
            changes, undo = comparison.compare(link, work), None
            gone = large_objects.find_gone(link, changes, comparison.unlinked)
            if changes:
                comparison.hand_over(link, changes)
                undo = _plan_file(cluster, link, live, changes, comparison, find_reuse=find_reuse)
                undo = replace(undo, first=first, last=last, mark=mark, undo_xids=undo_xids)
            else:
                scratch.drop(cluster, link, schema)
        if undo and gone and (objects := _load_large_objects(cluster, live, f"{schema}_1", gone, progress)):
            undo = replace(undo, large_objects=objects, needs_superuser=True)
        rows = sum(count for each in changes for count in each.counts.values())
        outcome.detail = f"undo of {work.title} in {work.database} into {schema}, {rows} rows"
    record_names(cluster)  # else `haop backup changes` might list the drop of the new schema as a mistake
    return Prepared(undo, path, [*_remarks(work, comparison, changes)])


def _written_members(link: BoundedConnection, work: Work) -> set[int] | None:
    """Return the written partitions that exist. A table that has lost all of them is described by another one."""
    if work.written is None:
        return None
    roots = members(link, work.tables)
    written = roots.keys() & work.written
    return written | {*({root: oid for oid, root in roots.items()} | {roots[oid]: oid for oid in written}).values()}


def _require_comparable(work: Work, tables: Sequence[Table]) -> None:
    """Refuse tables whose rows cannot be matched."""

    def refuse(roots: Collection[int], problem: str) -> None:
        if roots:
            names = sorted(work.tables[oid] for oid in roots)
            hint = _BESIDE + work.table_restore(names)
            rest = [name for oid, name in work.tables.items() if oid not in roots]
            if rest and (command := work.undo_of(rest)):
                hint += "; to undo only the other tables: " + command
            raise Refused(problem.format(", ".join(names)), hint=hint)

    refuse(
        work.tables.keys() - {each.root for each in tables},
        "{} is unlogged, or was dropped since and not brought back by haop",
    )
    children = [each for each in tables if each.oid != each.root]
    hypertables = {each.root for each in children if timescale.is_chunk((each.schema, each.name))}
    refuse(hypertables, "{} is a hypertable, which an undo cannot change")
    refuse(
        {each.root for each in tables if not each.key},
        "{} has no primary key and no unique index on NOT NULL columns, by which an undo compares rows",
    )


def _require_one_owner(work: Work, tables: Sequence[Table]) -> None:
    """Refuse tables of several owners: the checks of one would run with the rights of another."""
    by_owner = defaultdict(set)
    for each in tables:
        by_owner[each.owner].add(work.tables[each.root])
    if len(by_owner) > 1:
        owners = "; ".join(f"{owner} has {', '.join(sorted(names))}" for owner, names in sorted(by_owner.items()))
        hint = "give them one owner with ALTER TABLE ... OWNER TO"
        commands = [*filter(None, map(work.undo_of, by_owner.values()))]
        if commands and sum(map(len, by_owner.values())) == len(work.tables):
            hint += Hint(f", or undo each owner's tables in turn: {'; '.join(commands)}", includes=commands)
        raise Refused(f"an undo runs as the owner of its tables, and these have several: {owners}", hint=hint)


def _require_trust(link: BoundedConnection, work: Work, owner: str, tables: Iterable[str]) -> None:
    """Refuse tables that the owner cannot use, or through which a superuser would run a lesser role's code."""
    facts = {f"USAGE table {name}": name for name in tables}
    if unreadable := [name for name in facts.values() if client_encoding(name) != "UTF8"]:
        raise Refused(
            f"the name of the table {unreadable[0].encode(errors='replace').decode()} is not UTF-8",
            hint="give it a name in ASCII for the time of the undo: ALTER TABLE ... RENAME TO",
        )
    holding = {fact for (fact,) in link.execute(query("restore/tables/facts"), {"role": owner, "facts": [*facts]})}
    if barred := sorted(name for fact, name in facts.items() if fact not in holding):
        raise Refused(
            f"an undo runs as {owner}, which cannot use {', '.join(barred)}, or would run another role's code there",
            hint="give the tables and their functions one owner; or restore the tables beside the present ones: "
            + work.table_restore(work.tables.values()),
        )


@contextmanager
def _new_schema(cluster: Cluster, live: Live, schema: str) -> Iterator[None]:
    """Create the restore's schema, and drop it if the block fails."""
    with session(cluster, live.endpoint, live.work.database) as link:
        scratch.claim(cluster.project, live.work.database, schema)
        link.execute(f"CREATE SCHEMA {schema}".encode())
    try:
        yield
    except BaseException:
        with (
            tolerated(f"the schema {schema} is left until the next restore, or haop up"),
            session(cluster, live.endpoint, live.work.database) as link,
        ):
            scratch.drop(cluster, link, schema)
        raise


def _remarks(work: Work, comparison: Comparison, changes: Sequence[Changes]) -> Iterator[Remark]:
    if comparison.gone:
        gone = ", ".join(sorted(comparison.gone))
        message = f"{gone} was dropped or detached since, so its rows are not part of the undo"
        yield Remark(Verdict.MISSING, message, work.table_restore(work.tables.values()))
    returning = {each.table.oid for each in changes if each.has(Action.RETURN)}
    for table, migrated in comparison.migrations():
        hint = "for the rows as they were: " + work.table_restore([work.tables[table.root]])
        yield from migration.remarks(table, migrated, hint, has_returning_rows=table.oid in returning)
    if comparison.unlinked and not changes:
        message = (
            f"the large objects that {work.title} unlinked do not return without rows: {len(comparison.unlinked):,}"
        )
        hint = "read each with lo_get in a copy, and write it here with lo_from_bytea; for the copy: " + work.copy
        yield Remark(Verdict.MISSING, message, hint)


def _load_large_objects(
    cluster: Cluster, live: Live, schema: str, ids: Sequence[int], progress: Progress
) -> LargeObjects | None:
    """Recover the earlier states once more, and load those of these large objects that they have into a new schema."""
    database, found = live.work.database, None
    with session(cluster, live.endpoint, database) as link:
        others = unneeded.beside(link, ())
    for recovery in live.recoveries:
        wanted = sorted({*ids}.difference(found.ids if found else ()))
        for first in range(0, len(wanted), large_objects.PER_RECOVERY):
            script = dump.of_large_objects(wanted[first : first + large_objects.PER_RECOVERY])
            with (
                progress.step("recover the large objects") as say,
                dump.recovered(recovery, database, script, others, say) as printed,
            ):
                room.for_rows(cluster, _OBJECT_COPIES * printed.manifest.size)
                with session(cluster, live.endpoint, database) as link:
                    large_objects.load(link, schema, printed)
                    found = large_objects.loaded(link, schema)
    return found


def _plan_file(
    cluster: Cluster,
    link: BoundedConnection,
    live: Live,
    changes: Sequence[Changes],
    comparison: Comparison,
    *,
    find_reuse: FindReuse,
) -> Undo:
    spec, work, owner = cluster.project.spec, live.work, changes[0].table.owner
    _require_trust(link, work, owner, {name for each in changes for _, name in conflicts.neighbours(each)})
    ((locks,),) = link.execute(_LOCKS)
    planned = [_plan_part(link, part, owner) for part in parts.split(changes, locks)]
    marks = reuse.live_marks(link, live.watched)
    ((oldest_xid,),) = link.execute("SELECT pg_snapshot_xmin(pg_current_snapshot())::xid::text")
    deletes = reuse.deletes(link, _watched(changes))
    matched = {key.parent_root for each in changes for key in conflicts.keys_to_parents(each)}
    matched |= {each.table.root for each in changes if each.has(Action.UPDATE)}
    ((may_create,),) = link.execute(_MAY_CREATE, [owner])
    declared = {(database.name, database.owner) for database in spec.all_databases}
    can_log_in = spec.deployment.manages_nodes and (work.database, owner) in declared
    schemas = [*(each.table.schema for each in changes), "public", *(name for (name,) in link.execute(_SCHEMAS))]
    search_path = ", ".join(dict.fromkeys(["pg_catalog", *safe_schemas(link, schemas, owner).values()]))
    return Undo(
        title=work.title,
        schema=comparison.schema,
        parts=planned,
        # The last use of the connection: reading the WAL may take so long that it is lost.
        reuse=find_reuse(link, comparison, marks, matched),
        oldest_xid=oldest_xid,
        deletes=deletes,
        owner=owner,
        needs_superuser=not (can_log_in and may_create),
        search_path=search_path,
    )


def _plan_part(link: BoundedConnection, changes: Sequence[Changes], owner: str) -> Part:
    watched = _watched(changes)
    watching, positions = reuse.files_query(watched), reuse.positions(link, watched, owner)
    ((files,),) = link.execute(watching.encode())
    return Part(changes=changes, files=files, files_query=watching, positions=positions)


def _watched(changes: Sequence[Changes]) -> set[int]:
    """Return the OIDs of the changed tables, of their roots and of their parents. A child has its own files."""
    tables = [each.table for each in changes]
    return {oid for table in tables for oid in (table.oid, table.root, *(key.parent_root for key in table.parents))}
