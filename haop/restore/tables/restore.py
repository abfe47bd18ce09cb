"""`haop restore table`: restores tables into a new schema of the live database."""

from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path

from haop.backup.changes.names import record as record_names
from haop.backup.choice import Target
from haop.backup.identifiers import quoted
from haop.backup.records import TABLE_RESTORES
from haop.backup.recovery import Recovery
from haop.backup.service import NotAtTarget
from haop.clients.postgres.connection import BoundedConnection, Login, connected
from haop.clients.postgres.roles import GROUP
from haop.core.cluster import Cluster
from haop.core.project.audit import audited
from haop.errors import HaopError, NoPrimary, Refused
from haop.model import settings
from haop.model.config import hba
from haop.model.config.spec import ClusterSpec
from haop.model.health import sync_nodes
from haop.model.hint import only_up
from haop.model.service import Endpoint
from haop.restore.checks import deployment, publications, room
from haop.restore.outcome import Check, Remark
from haop.restore.preflight import Preflight
from haop.restore.tables import load, move_back, move_back_file, originals, scratch, successors, unneeded
from haop.restore.tables.load import Loaded, Loader
from haop.restore.tables.manifest import Item, Manifest, TableDump, has_database, live_names, script_arguments
from haop.restore.tables.move_back import MoveBack
from haop.restore.tables.moves import Moves, plan_moves
from haop.restore.tables.originals import Original
from haop.restore.tables.selection import TableSelection
from haop.system import private_files
from haop.system.alongside import alongside
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

_CATALOG_SECONDS = 120.0


@dataclass(frozen=True, slots=True)
class RestoredTables:
    """The result of a table restore."""

    manifest: Manifest
    tables: Sequence[tuple[Item, int]]  # with the number of rows; those of partitions and children included
    owner: str
    left_out: Mapping[str, Sequence[str]]  # of the tables in the new schema
    moves: Moves
    originals: Sequence[Original]
    is_latest: bool  # the target is the latest state, as for a damaged table: there is no commit to undo
    move_back: MoveBack | None  # None: no requested object needs to move, or can
    file: Path  # has the move back
    transaction: str  # of that file


def destination(cluster: Cluster, selection: TableSelection) -> Endpoint:
    """Return the endpoint of the primary, after checking that the tables can be restored into it.

    Raises:
        NoPrimary: there is no primary.
        Refused: the database does not exist, the role cannot load tables, or commits are blocked for lack of a
            synchronous standby.
    """
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("no primary", hint="haop status")
    if cluster.project.spec.sync_strict and not sync_nodes(cluster.project.spec, primary.server):
        raise Refused("no synchronous standby: the restored tables could not be committed", hint=only_up("start one"))
    with connected(primary.endpoint, cluster.accounts.admin) as link:
        if not has_database(link, selection.database):
            name = quoted(selection.database, live_names(link, []).keywords)
            hint = f"create it in haop psql --superuser -d postgres: CREATE DATABASE {name} OWNER <its owner>;"
            raise Refused(f"the cluster has no database {name} to restore into", hint=hint)
        if (role := selection.role) is not None:
            is_declared = bool(_login(cluster, selection.database, role))
            _require_loader(link, role, selection.database, is_declared=is_declared)
    return primary.endpoint


def _login(cluster: Cluster, database: str, role: str) -> Login | None:
    """Return the login of a declared role; None in a protected container, whose passwords haop does not have."""
    return cluster.accounts.declared(database, role) if cluster.deployment.manages_nodes else None


def _require_loader(link: BoundedConnection, role: str, database: str, *, is_declared: bool) -> None:
    if (is_superuser := load.roles(link).get(role)) is None:
        raise Refused(f"the server has no role {role}", hint=only_up("create it") if is_declared else "omit --username")
    if is_superuser:
        raise Refused(f"{role} is a superuser, and a load runs the tables' code", hint="omit --username")
    allowed = (
        "SELECT WHERE has_database_privilege(%(role)s, %(name)s, 'CONNECT')"
        " AND has_database_privilege(%(role)s, %(name)s, 'CREATE')"
    )
    if not link.execute(allowed, {"role": role, "name": database}).rowcount:
        hint = f"omit --username; or: GRANT CONNECT, CREATE ON DATABASE {quoted(database)} TO {quoted(role)}"
        raise Refused(f"{role} may not create a schema in {database}", hint=hint)


@dataclass(frozen=True, slots=True)
class Plan:
    """What a restore of tables will recover, and the primary that gets them."""

    selection: TableSelection
    recovery: Recovery
    endpoint: Endpoint


def plan(
    cluster: Cluster,
    selection: TableSelection,
    target: Target,
    checks: Preflight,
    progress: Progress,
    *,
    accept_loss: bool,
) -> Plan:
    """Plan the recovery, and meanwhile check the primary. Raises the errors of `destination` and of the recovery."""
    with ThreadPoolExecutor(1) as pool:
        endpoint = pool.submit(destination, cluster, selection)
        try:
            recovery = Recovery.plan_temporary(cluster, target, progress, accept_loss=accept_loss)
        except HaopError:
            endpoint.result()  # its error comes first
            raise
    checks.run(Check.DEPLOYMENT, lambda: deployment.of_rows(cluster, recovery))
    checks.check_backup(recovery)
    return Plan(selection, recovery, endpoint.result())


@contextmanager
def execute(cluster: Cluster, planned: Plan, checks: Preflight, progress: Progress) -> Iterator[RestoredTables]:
    """Recover a temporary server, and load the selected tables with their dependencies into a new live schema.

    The temporary server is deleted during the block, so that an application need not wait for that.

    Raises:
        Refused: the primary lacks room.
        HaopError: the restore failed; nothing was changed, unless the hint says what to drop.
    """
    new = f"restored_{SYSTEM_CLOCK.now():%Y%m%d_%H%M%S}"
    selection, recovery, endpoint = planned.selection, planned.recovery, planned.endpoint
    admin = replace(cluster.accounts.admin, database=selection.database)
    spec, is_latest = cluster.project.spec, not (recovery.route.time or recovery.route.lsn)
    role = _declared_role(spec, selection)
    login, session = _login(cluster, selection.database, role or spec.owner), settings.load_settings(spec.postgres)
    with connected(endpoint, admin, answer_seconds=_CATALOG_SECONDS) as link:
        as_application = role is not None and not load.roles(link).get(role)
        asked = [*selection.tables, *((schema, None) for schema in selection.schemas)]
        request = script_arguments(link, asked, role if role and as_application else admin.user)
        published, others = publications.of_all_tables(link), unneeded.beside_selection(link, selection)
    with ExitStack() as cleanup:
        with (
            _advising_an_earlier_time(),
            audited(cluster.project, "restore table") as outcome,
            progress.step(f"recover {selection}: {recovery.route.title}") as say,
        ):
            pieces = recovery.run(say, "table", selection.database, new, *request, without=others)
            cleanup.enter_context(closing(pieces))
            dump = TableDump(pieces)  # that may take hours, and a connection that is idle for so long may be lost
            needed = room.for_load(dump.manifest.size, is_rewritten=bool(published))
            checks.run(Check.ROOM, lambda: room.for_rows(cluster, needed))
            scratch.claim(cluster.project, selection.database, new)
            cleanup.callback(scratch.release, cluster.project, new)
            group = hba.LOADERS if cluster.project.spec.hba else None if login else GROUP
            with (
                nullcontext(Loader(replace(login, session=session), login.user))
                if login and as_application
                else load.temporary_loader(endpoint, admin, dump.manifest, session, owner=selection.role, group=group)
            ) as loader:
                loaded = load.load_dump(endpoint, loader, dump, is_published=bool(published))
            # Without the names, `haop backup changes` might list the drop of the new schema as a mistake.
            cleanup.enter_context(alongside(lambda: _await_deletion(dump), lambda: record_names(cluster)))
            with _advising_to_drop(dump.manifest), connected(endpoint, admin, answer_seconds=_CATALOG_SECONDS) as link:
                successors.record(cluster.project, link, dump.manifest, recovery.choice.stop)
                restored = _finish(cluster, link, selection, dump.manifest, loaded, is_latest=is_latest)
                checks.run(Check.PUBLICATIONS, lambda: _of_publications(link, published, restored.moves))
            rows = sum(count for table, count in restored.tables if table.whole)
            outcome.detail = f"{selection} of {selection.database} into {new}, {rows} rows"
        yield restored


def _await_deletion(dump: TableDump) -> None:
    with tolerated("the temporary server may be left until the next restore"):  # all rows have arrived, and are counted
        dump.finish()


def _of_publications(link: BoundedConnection, published: Sequence[str], moves: Moves) -> Iterator[Remark]:
    if moves.staying or moves.left_behind or not moves.are_gone:
        yield from publications.of_scratch_tables(published)
    if homes := [each.home for each in moves.subjects if each.kind == "TABLE" and moves.are_gone]:
        yield from publications.of_returning_tables(publications.of_schemas(link, homes))


def _declared_role(spec: ClusterSpec, selection: TableSelection) -> str | None:
    owners = {database.name: database.owner for database in spec.all_databases}
    return selection.role or owners.get(selection.database)


@contextmanager
def _advising_an_earlier_time() -> Iterator[None]:
    """Add a hint to the error that a table, schema or database did not exist at the target.

    Only the recovered server can tell that.
    """
    try:
        yield
    except NotAtTarget as error:
        if error.hint:
            raise
        hint = (
            "check the name; if it was dropped before that target, choose an earlier one with --before; "
            "to find the commit of the drop: haop backup changes"
        )
        raise HaopError(error.message, hint=hint) from error


@contextmanager
def _advising_to_drop(manifest: Manifest) -> Iterator[None]:
    try:
        yield
    except (HaopError, OSError) as error:
        hint = f"DROP SCHEMA {', '.join(manifest.schemas)} CASCADE; then restore again"
        raise HaopError(f"the tables are loaded, but the last step failed: {error}", hint=hint) from error


def _finish(
    cluster: Cluster,
    link: BoundedConnection,
    selection: TableSelection,
    manifest: Manifest,
    loaded: Loaded,
    *,
    is_latest: bool,
) -> RestoredTables:
    """Prepare the objects for being moved back, write the file that does it, and build the result."""
    owner, manifest, transaction = loaded.owner, originals.with_renames(link, manifest), ""
    load.reassign_constructors(link, manifest)
    names = live_names(link, [schema.name for schema in manifest.homes])
    moves = plan_moves(manifest.objects, manifest.needs, names, owner)
    move, file = None, TABLE_RESTORES.path(cluster.project) / f"{manifest.schemas[0]}.sql"
    if moves.subjects:
        spec = cluster.project.spec
        final_owner = selection.role or load.former_owner(manifest, load.roles(link)) or owner
        can_log_in = spec.deployment.manages_nodes and owner == _declared_role(spec, selection)
        move = move_back.plan(link, manifest, names, owner, final_owner, can_log_in=can_log_in)
        private_files.ensure_folder(file.parent)
        private_files.write(file, move_back_file.render(move, loaded.checksum, spec.postgres))
        transaction = move_back_file.transaction(move, loaded.checksum, spec.postgres)
    tables = [(each, loaded.rows.get(each.key, 0)) for each in manifest.objects if each.listed]
    live = [*originals.find(link, manifest.objects)]
    return RestoredTables(
        manifest, tables, owner, load.left_out(manifest, owner), moves, live, is_latest, move, file, transaction
    )
