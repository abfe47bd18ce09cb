"""`haop undo`: compares the tables before and after some commits, and writes the file that undoes them."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from haop.backup.changes import listing, timescale
from haop.backup.changes.names import record as record_names
from haop.backup.choice import Target
from haop.backup.records import TABLE_RESTORES
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.clients.postgres.connection import BoundedConnection, connected, query
from haop.core.cluster import Cluster
from haop.core.project.audit import audited
from haop.errors import Refused
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.service import Endpoint
from haop.restore.checks import deployment, publications, room, snapshot
from haop.restore.outcome import Check
from haop.restore.preflight import Preflight
from haop.restore.rows import conflicts, file, reuse, scope
from haop.restore.rows.changes import Action, Changes
from haop.restore.rows.comparison import ColumnsChanged, Comparison, dump_script
from haop.restore.rows.file import Undo
from haop.restore.rows.scope import Request, Scope
from haop.restore.rows.tables import Description, Table, describe
from haop.restore.tables.manifest import TableDump
from haop.restore.tables.move_back import safe_schemas
from haop.restore.tables.restore import destination
from haop.restore.tables.selection import TableSelection
from haop.system import private_files
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import NO_PROGRESS, Progress
from haop.system.tolerance import tolerated

_LOAD_SECONDS = 24 * 3600.0  # to compare large tables
_BESIDE = "restore it beside the present one: "
_MAY_CREATE = "SELECT has_database_privilege(%s::name, current_database(), 'CREATE')"
_SCHEMAS = "SELECT nspname FROM pg_namespace WHERE oid IN (SELECT extnamespace FROM pg_extension) ORDER BY 1"


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """What an undo will compare."""

    scope: Scope
    endpoint: Endpoint  # of the primary
    description: Description
    before: Recovery
    after: Recovery

    @property
    def remarks(self) -> list[str]:
        """The warnings about the undo and its two recoveries."""
        return [*dict.fromkeys([*self.scope.remarks, *self.before.remarks, *self.after.remarks])]


@dataclass(frozen=True, slots=True)
class Prepared:
    """The result of `haop undo`."""

    undo: Undo | None  # None: the tables are the same before and after
    file: Path
    gone: Sequence[str]  # the partitions and children that were dropped or detached since


def plan(cluster: Cluster, request: Request, checks: Preflight, progress: Progress) -> Plan:
    """Find the tables that the commits changed, check that they can be undone, and plan both recoveries.

    Raises:
        NoPrimary: there is no primary.
        Refused: the commits cannot be undone; the hint names the way that works.
    """
    first, last = request.commits.first, request.commits.last
    BackupService.of(cluster)  # the listing would start a stopped service for a moment
    targets = Target(before=first), Target(lsn=Lsn(last.lsn.position + 1))
    with ThreadPoolExecutor(1) as pool:  # each of the three reads all WAL of the commits
        recoveries = pool.submit(lambda: [Recovery.plan_for_running(cluster, each, NO_PROGRESS) for each in targets])
        with listing.between(cluster, first, last, progress) as transactions:
            chosen = scope.choose(request, transactions, cluster.project.spec.database)
        endpoint = destination(cluster, TableSelection((), (), chosen.database))
        with _session(cluster, endpoint, chosen) as link:
            description = describe(link, chosen.tables)
            _require_comparable(chosen, description.tables)
            _require_one_owner(chosen, description.tables)
            _require_trust(link, chosen, description.tables[0].owner, [each.sql_name for each in description.tables])
            checks.run(Check.PUBLICATIONS, lambda: publications.of_scratch_tables(publications.of_all_tables(link)))
        with progress.step("choose the backup"):
            before, after = recoveries.result()
    checks.run(Check.DEPLOYMENT, lambda: deployment.of_rows(cluster, before))
    checks.run(Check.SNAPSHOT, lambda: snapshot.of_earlier_rows(cluster, before))
    return Plan(scope=chosen, endpoint=endpoint, description=description, before=before, after=after)


def execute(cluster: Cluster, plan: Plan, checks: Preflight, progress: Progress) -> Prepared:
    """Load the differences into a new schema, and write the file that takes them back; no live table changes.

    Raises:
        Refused: the columns of a table have changed, or the primary lacks room for the copies.
        HaopError: a recovery or the comparison failed; the new schema is dropped again.
    """
    schema, chosen, tables = f"restored_{SYSTEM_CLOCK.now():%Y%m%d_%H%M%S}", plan.scope, plan.description.tables
    comparison, path = Comparison(schema, tables), TABLE_RESTORES.path(cluster.project) / f"{schema}.sql"
    with audited(cluster.project, "restore table") as outcome, _new_schema(cluster, plan, schema):
        _load(cluster, plan, comparison, "before", checks=checks, progress=progress)
        _load(cluster, plan, comparison, "after", checks=checks, progress=progress)
        with progress.step("compare the rows"), _session(cluster, plan.endpoint, chosen) as link:
            record_names(cluster)  # else `haop backup changes` would list the drop of the copies as a mistake
            changes = comparison.compare(link, chosen, tables[0].owner)
            if undo := _plan_file(cluster, link, plan, changes, comparison, progress=progress) if changes else None:
                private_files.ensure_folder(path.parent)
                private_files.write(path, file.render(undo, cluster.project.spec.postgres))
            else:
                link.execute(f"DROP SCHEMA {schema}".encode())
        rows = sum(count for each in changes for count in each.counts.values())
        outcome.detail = f"undo of {chosen.commits} in {chosen.database} into {schema}, {rows} rows"
    record_names(cluster)  # else `haop backup changes` might list the drop of the new schema as a mistake
    return Prepared(undo, path, sorted(comparison.gone))


@contextmanager
def _session(cluster: Cluster, endpoint: Endpoint, chosen: Scope) -> Iterator[BoundedConnection]:
    admin = replace(cluster.accounts.admin, database=chosen.database)
    with connected(endpoint, admin, answer_seconds=_LOAD_SECONDS) as link:
        try:
            yield link
        except KeyboardInterrupt:  # the statement would go on, and keep the new schema locked
            link.interrupt()
            raise


def _require_comparable(chosen: Scope, tables: Sequence[Table]) -> None:
    """Refuse tables whose rows cannot be matched, and a choice of tables that could give rows another parent."""

    def refuse(roots: Collection[int], problem: str) -> None:
        if roots:
            names = sorted(chosen.tables[oid] for oid in roots)
            hint = _BESIDE + chosen.table_restore(names)
            if rest := [name for oid, name in chosen.tables.items() if oid not in roots]:
                hint += "; to undo only the other tables: " + chosen.undo_of(rest)
            raise Refused(problem.format(", ".join(names)), hint=hint)

    refuse(
        chosen.tables.keys() - {each.root for each in tables},
        "{} was dropped since, even if it is back, or is unlogged",
    )
    children = [each for each in tables if each.oid != each.root]
    hypertables = {each.root for each in children if timescale.is_chunk((each.schema, each.name))}
    refuse(hypertables, "{} is a hypertable, which an undo cannot change")
    refuse({each.root for each in tables if not each.key}, "{} has no primary key, by which an undo compares rows")
    if parents := {key.parent_root for each in tables for key in each.parents} & chosen.emptied_others.keys():
        names = sorted(chosen.emptied_others[oid] for oid in parents)
        raise Refused(
            f"{chosen.commits} also removed rows of {', '.join(names)}; without them, rows could get another parent",
            hint=chosen.undo_with(names),
        )


def _require_one_owner(chosen: Scope, tables: Sequence[Table]) -> None:
    """Refuse tables of several owners: the checks of one would run with the rights of another."""
    by_owner = defaultdict(set)
    for each in tables:
        by_owner[each.owner].add(chosen.tables[each.root])
    if len(by_owner) > 1:
        owners = "; ".join(f"{owner} has {', '.join(sorted(names))}" for owner, names in sorted(by_owner.items()))
        hint = "give them one owner with ALTER TABLE ... OWNER TO"
        if sum(map(len, by_owner.values())) == len(chosen.tables):
            commands = [*map(chosen.undo_of, by_owner.values())]
            hint += Hint(f", or undo each owner's tables in turn: {'; '.join(commands)}", includes=commands)
        raise Refused(f"an undo runs as the owner of its tables, and these have several: {owners}", hint=hint)


def _require_trust(link: BoundedConnection, chosen: Scope, owner: str, tables: Iterable[str]) -> None:
    """Refuse tables that the owner cannot use, or through which a superuser would run a lesser role's code."""
    facts = {f"USAGE table {name}": name for name in tables}
    holding = {fact for (fact,) in link.execute(query("restore/tables/facts"), {"role": owner, "facts": [*facts]})}
    if barred := sorted(name for fact, name in facts.items() if fact not in holding):
        raise Refused(
            f"an undo runs as {owner}, which cannot use {', '.join(barred)}, or would run another role's code there",
            hint="give the tables and their functions one owner; or restore the tables beside the present ones: "
            + chosen.table_restore(chosen.tables.values()),
        )


@contextmanager
def _new_schema(cluster: Cluster, plan: Plan, schema: str) -> Iterator[None]:
    """Create the restore's schema, and drop it if the block fails."""
    with _session(cluster, plan.endpoint, plan.scope) as link:
        link.execute(f"CREATE SCHEMA {schema}".encode())
    try:
        yield
    except BaseException:
        with (
            tolerated(f"the schema {schema} is left; drop it as the superuser"),
            _session(cluster, plan.endpoint, plan.scope) as link,
        ):
            record_names(cluster)  # so that the drop is known as haop's own
            link.execute(f"SET lock_timeout = '60s'; DROP SCHEMA IF EXISTS {schema} CASCADE".encode())
        raise


def _load(
    cluster: Cluster, plan: Plan, comparison: Comparison, state: str, *, checks: Preflight, progress: Progress
) -> None:
    chosen, recovery = plan.scope, plan.before if state == "before" else plan.after
    commit = chosen.commits.first if state == "before" else chosen.commits.last
    script = dump_script(chosen.tables, _with_parents(plan))
    with (
        progress.step(f"recover the tables as they were {state} {commit}") as say,
        closing(recovery.run(say, "table", chosen.database, comparison.schema, "{}", script)) as pieces,
    ):
        dump = TableDump(pieces)  # the recovery may take hours, and a connection that is idle for so long may be lost
        copies = 2 if state == "before" else 1  # that are yet to be loaded
        checks.run(Check.ROOM, lambda: room.for_rows(cluster, copies * dump.manifest.size))
        try:
            with _session(cluster, plan.endpoint, chosen) as link:
                comparison.load(link, dump, state)
        except ColumnsChanged as error:
            name = chosen.tables[error.table.root]
            raise Refused(
                f"{error.table} had other columns or another primary key {state} {commit} than it has today",
                hint=_BESIDE + chosen.table_restore([name]),
            ) from error


def _with_parents(plan: Plan) -> set[int]:
    return {*plan.scope.tables, *(key.parent_root for each in plan.description.tables for key in each.parents)}


def _plan_file(
    cluster: Cluster,
    link: BoundedConnection,
    plan: Plan,
    changes: Sequence[Changes],
    comparison: Comparison,
    *,
    progress: Progress,
) -> Undo:
    spec, chosen, owner = cluster.project.spec, plan.scope, changes[0].table.owner
    _require_trust(link, chosen, owner, {name for each in changes for _, name in conflicts.neighbours(each)})
    watched = _with_parents(plan) | {each.table.oid for each in changes}  # an inheritance child has its own files
    watching, positions = reuse.files_query(watched), reuse.positions(link, watched, owner)
    ((files,),) = link.execute(watching.encode())
    ((steps,),) = link.execute(reuse.steps_query(_with_parents(plan)).encode())
    ((oldest_xid,),) = link.execute("SELECT pg_snapshot_xmin(pg_current_snapshot())::xid::text")
    matched = {key.parent_root for each in changes for key in conflicts.keys_to_parents(each)}
    matched |= {each.table.root for each in changes if each.has(Action.UPDATE)}
    of_watched = reuse.parse_marks(files, steps)
    marks = {oid: of_watched[oid] for oid in _with_parents(plan) & of_watched.keys()}
    ((may_create,),) = link.execute(_MAY_CREATE, [owner])
    declared = {(database.name, database.owner) for database in spec.all_databases}
    can_log_in = spec.deployment.manages_nodes and (chosen.database, owner) in declared
    schemas = [*(each.table.schema for each in changes), "public", *(name for (name,) in link.execute(_SCHEMAS))]
    search_path = ", ".join(dict.fromkeys(["pg_catalog", *safe_schemas(link, schemas, owner).values()]))
    # The last use of the connection: reading the WAL may take so long that it is lost.
    reused = reuse.find(cluster, link, chosen, then=comparison.marks, now=marks, matched=matched, progress=progress)
    return Undo(
        commits=str(chosen.commits),
        schema=comparison.schema,
        changes=changes,
        description=plan.description,
        reuse=reused,
        files=files,
        files_query=watching,
        positions=positions,
        oldest_xid=oldest_xid,
        owner=owner,
        needs_superuser=not (can_log_in and may_create),
        search_path=search_path,
    )
