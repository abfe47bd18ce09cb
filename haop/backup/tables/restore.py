"""`haop restore --table` and `--schema`: restores tables into a new schema of the live database."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, nullcontext
from dataclasses import dataclass, replace

from haop.backup.identifiers import quoted
from haop.backup.recovery import Recovery
from haop.backup.service import NotAtTarget
from haop.backup.tables import load
from haop.backup.tables.load import Loader
from haop.backup.tables.manifest import Item, Manifest, TableDump, has_database, live_names, script_arguments
from haop.backup.tables.moves import Moves, plan_moves
from haop.backup.tables.selection import TableSelection
from haop.cluster import Cluster
from haop.errors import HaopError, NoPrimary, Refused
from haop.model import settings
from haop.model.health import sync_nodes
from haop.model.hint import only_up
from haop.model.service import Endpoint
from haop.postgres.connection import BoundedConnection, Login, connected
from haop.project.audit import audited
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress

_CATALOG_SECONDS = 120.0


@dataclass(frozen=True, slots=True)
class RestoredTables:
    """The result of a table restore."""

    manifest: Manifest
    tables: Sequence[tuple[Item, int]]  # with the number of rows; a partitioned table counts as one
    owner: str
    left_out: Mapping[str, Sequence[str]]
    moves: Moves


def destination(cluster: Cluster, selection: TableSelection) -> Endpoint:
    """The endpoint of the primary, after checking that it can take the tables.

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
            cluster.accounts.declared(selection.database, role)
            _require_loader(link, role, selection.database)
    return primary.endpoint


def _require_loader(link: BoundedConnection, role: str, database: str) -> None:
    if (is_superuser := load.roles(link).get(role)) is None:
        raise Refused(f"the cluster has no role {role}", hint=only_up("create it"))
    if is_superuser:
        raise Refused(f"{role} is a superuser, and a load runs the tables' code", hint="omit --username")
    allowed = (
        "SELECT WHERE has_database_privilege(%(role)s, %(name)s, 'CONNECT')"
        " AND has_database_privilege(%(role)s, %(name)s, 'CREATE')"
    )
    if not link.execute(allowed, {"role": role, "name": database}).rowcount:
        hint = f"omit --username; or: GRANT CONNECT, CREATE ON DATABASE {quoted(database)} TO {quoted(role)}"
        raise Refused(f"{role} may not create a schema in {database}", hint=hint)


def execute(cluster: Cluster, recovery: Recovery, selection: TableSelection, progress: Progress) -> RestoredTables:
    """Recover a temporary copy, and load its tables and their dependencies into a new schema.

    Raises:
        NoPrimary: there is no primary to copy them to.
        Refused: the cluster does not have the database.
        HaopError: the restore failed; nothing was changed, unless the hint says what to drop.
    """
    new = f"restored_{SYSTEM_CLOCK.now():%Y%m%d_%H%M%S}"
    endpoint, admin = destination(cluster, selection), replace(cluster.accounts.admin, database=selection.database)
    spec = cluster.project.spec
    owners = {database.name: database.owner for database in spec.all_databases}
    role = selection.role or owners.get(selection.database)
    login = cluster.accounts.declared(selection.database, role or spec.owner)
    application = replace(login, session=settings.session_settings(spec.postgres))
    with connected(endpoint, admin, answer_seconds=_CATALOG_SECONDS) as link:
        as_application = role is not None and not load.roles(link).get(role)
        asked = [*selection.tables, *((schema, None) for schema in selection.schemas)]
        request = script_arguments(link, asked, application.user if as_application else admin.user)
    with (
        _advising_an_earlier_time(),
        audited(cluster.project, "restore table") as outcome,
        progress.step(f"recover {selection}: {recovery.route.title}") as say,
        closing(recovery.run(say, "table", selection.database, new, *request)) as pieces,
    ):
        dump = TableDump(pieces)  # the recovery may take hours, and a connection that is idle for so long may be lost
        with (
            nullcontext(Loader(application, application.user))
            if as_application
            else load.temporary_loader(endpoint, admin, dump.manifest, application.session)
        ) as loader:
            rows = load.fill(endpoint, loader, dump)
        restored = _finish(endpoint, admin, dump.manifest, rows, loader.owner)
        outcome.detail = f"{selection} of {selection.database} into {new}, {sum(rows.values())} rows"
    return restored


@contextmanager
def _advising_an_earlier_time() -> Iterator[None]:
    """Only the recovered copy can tell that a table, schema or database did not exist at the target."""
    try:
        yield
    except NotAtTarget as error:
        if error.hint:
            raise
        hint = "check the name; if it was dropped before that time, choose an earlier one: haop backup list"
        raise HaopError(error.message, hint=hint) from error


def _finish(
    endpoint: Endpoint, admin: Login, manifest: Manifest, rows: Mapping[int, int], owner: str
) -> RestoredTables:
    """Prepare the objects for being moved back, and build the result."""
    try:
        with connected(endpoint, admin, answer_seconds=_CATALOG_SECONDS) as link:
            load.reassign_constructors(link, manifest)
            names = live_names(link, {each.home for each in manifest.objects})
    except HaopError as error:
        hint = f"DROP SCHEMA {', '.join(manifest.schemas)} CASCADE; then restore again"
        raise HaopError(f"the tables are loaded, but the last step failed: {error.message}", hint=hint) from error
    top_level = [each for each in manifest.objects if each.whole]
    more = {
        f"owners (now {owner})": sorted({each.owner for each in top_level} - {owner}),
        "SECURITY DEFINER": [f"{each.home}.{each.name}" for each in top_level if load.loses_definer(each, owner)],
    }
    return RestoredTables(
        manifest,
        [(each, rows.get(each.key, 0)) for each in top_level if each.kind == "TABLE"],
        owner,
        {**manifest.left_out, **{kind: found for kind, found in more.items() if found}},
        plan_moves(manifest.objects, manifest.needs, names, owner),
    )
