"""`haop restore --table` and `--schema`: restores tables into a new schema of the live database.

Also writes the statements with which the operator moves the restored objects back to their former schemas.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, nullcontext
from dataclasses import dataclass, replace

from haop.backup import table_import, table_manifest
from haop.backup.identifiers import quoted
from haop.backup.recovery import Recovery
from haop.backup.service import NotAtTarget
from haop.backup.table_import import Loader
from haop.backup.table_manifest import RELATIONS, Argument, Item, Manifest, Names, TableDump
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

_NAME_BYTES = 63

_CATALOG_SECONDS = 120.0


@dataclass(frozen=True, slots=True)
class MoveBack:
    """The statements that move dropped objects back; if none was dropped, all requested objects."""

    subjects: Sequence[Item]  # the requested objects that move
    statements: Sequence[str]
    renamed: Sequence[str]  # descriptions of the objects whose names are taken in the live database
    stuck: Sequence[str]  # operators whose names are taken: they cannot be renamed


@dataclass(frozen=True, slots=True)
class TableSelection:
    """The tables and schemas to restore."""

    tables: Sequence[tuple[str, str]]  # schema and name
    schemas: Sequence[str]
    database: str
    role: str | None = None  # loads and owns them; None: the owner in haop.toml, or else their former owner

    def __str__(self) -> str:
        return ", ".join([*map(".".join, self.tables), *(f"schema {name}" for name in self.schemas)])


@dataclass(frozen=True, slots=True)
class RestoredTables:
    """The result of a table restore."""

    manifest: Manifest
    tables: Sequence[tuple[Item, int]]  # with the number of rows; a partitioned table counts as one
    owner: str
    left_out: Mapping[str, Sequence[str]]
    move_back: MoveBack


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
        if not table_manifest.has_database(link, selection.database):
            name = quoted(selection.database, table_manifest.names(link, []).keywords)
            hint = f"create it in haop psql --superuser -d postgres: CREATE DATABASE {name} OWNER <its owner>;"
            raise Refused(f"the cluster has no database {name} to restore into", hint=hint)
        if (role := selection.role) is not None:
            cluster.accounts.declared(selection.database, role)
            _require_loader(link, role, selection.database)
    return primary.endpoint


def _require_loader(link: BoundedConnection, role: str, database: str) -> None:
    if (is_superuser := table_import.roles(link).get(role)) is None:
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
        as_application = role is not None and not table_import.roles(link).get(role)
        asked = [*selection.tables, *((schema, None) for schema in selection.schemas)]
        request = table_manifest.request(link, asked, application.user if as_application else admin.user)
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
            else table_import.temporary_loader(endpoint, admin, dump.manifest, application.session)
        ) as loader:
            rows = table_import.fill(endpoint, loader, dump)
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
            table_import.reassign_constructors(link, manifest)
            names = table_manifest.names(link, {each.home for each in manifest.objects})
    except HaopError as error:
        hint = f"DROP SCHEMA {', '.join(manifest.schemas)} CASCADE; then restore again"
        raise HaopError(f"the tables are loaded, but the last step failed: {error.message}", hint=hint) from error
    top_level = [each for each in manifest.objects if each.whole]
    more = {
        f"owners (now {owner})": sorted({each.owner for each in top_level} - {owner}),
        "SECURITY DEFINER": [
            f"{each.home}.{each.name}" for each in top_level if table_import.loses_definer(each, owner)
        ],
    }
    return RestoredTables(
        manifest,
        [(each, rows.get(each.key, 0)) for each in top_level if each.kind == "TABLE"],
        owner,
        {**manifest.left_out, **{kind: found for kind, found in more.items() if found}},
        _plan_move_back(manifest.objects, manifest.needs, names, owner),
    )


def _plan_move_back(objects: Sequence[Item], needs: Iterable[tuple[int, int]], names: Names, owner: str) -> MoveBack:
    """Each object moves with its parts and dependencies, which DROP SCHEMA ... CASCADE would otherwise drop."""
    needed: dict[int, list[int]] = defaultdict(list)
    for unit, other in needs:
        needed[unit].append(other)
    former_names = {(each.schema, each.name): (each.home, each.name) for each in objects if _is_type(each)}
    asked = [each for each in objects if each.whole and each.asked]
    existing = {
        each.key for each in asked if names.has(each.kind, each.home, each.name, _arguments(each, former_names))
    }
    kept = existing & {each.key for each in asked if each.kind in RELATIONS}
    # A view on the copy of a table that still exists would show stale rows for ever.
    gone = [
        each
        for each in asked
        if each.key not in existing and (each.kind == "TABLE" or not kept & _closure([each.key], needed))
    ]
    subjects = gone or asked
    units = _closure([each.unit for each in (*subjects, *(each for each in objects if not each.asked))], needed)
    moving = [each for each in objects if each.unit in units]
    return _Mover(names, owner, replaced=set() if gone else existing).run(subjects, moving)


class _Mover:
    """Generates the statements, and tracks the schema of each type as it moves."""

    def __init__(self, names: Names, owner: str, *, replaced: Collection[int]) -> None:
        self._names = names
        self._owner = owner
        self._replaced = replaced  # units whose live counterparts the operator drops first
        self._schemas = set(names.schemas)
        self._types: dict[tuple[str, str], tuple[str, str]] = {}
        self._statements: list[str] = []
        self._renamed: list[str] = []
        self._stuck: list[str] = []

    def run(self, subjects: Sequence[Item], moving: Sequence[Item]) -> MoveBack:
        """Indexes and sequences get free names before their table moves; signatures name types that have moved."""
        for each in sorted(moving, key=lambda each: (not each.follows, not _is_type(each), each.kind != "TABLE")):
            self._move(each)
        tables = [each for each in moving if each.kind == "TABLE"]
        if tables and not self._statements[0].startswith("ALTER TABLE"):
            # Scripts find the line by its first words. This statement changes nothing.
            table = self._name(tables[0].schema, tables[0].name)
            self._statements.insert(0, f"ALTER TABLE {table} OWNER TO {self._name(self._owner)};")
        return MoveBack(subjects, self._statements, self._renamed, self._stuck)

    def _move(self, item: Item) -> None:
        name = item.name
        if item.unit not in self._replaced and self._names.has(
            item.kind, item.home, name, _arguments(item, self._types)
        ):
            if item.kind == "OPERATOR":
                self._stuck.append(f"{item.schema}.{name}")
                return
            name = _with_suffix(name, f"_{item.schema.removeprefix('restored_')}", item.key)
            self._statements.append(f"ALTER {self._object(item, item.name)} RENAME TO {self._name(name)};")
            self._renamed.append(f"{item.home}.{item.name} as {name}")
        if item.follows:
            return
        if item.home not in self._schemas:
            self._schemas.add(item.home)
            home, owner = self._name(item.home), self._name(self._owner)
            self._statements.append(f"CREATE SCHEMA IF NOT EXISTS {home} AUTHORIZATION {owner};")
        self._statements.append(f"ALTER {self._object(item, name)} SET SCHEMA {self._name(item.home)};")
        if _is_type(item):
            self._types[item.schema, item.name] = item.home, name

    def _object(self, item: Item, name: str) -> str:
        types = []
        for each in _arguments(item, self._types):
            element = self._name(each.schema, each.name)
            types.append(f"{element}[]" if each.array else element)
        if item.kind == "OPERATOR":
            return f"OPERATOR {item.schema}.{name} ({', '.join(['NONE', *types][-2:])})"
        signature = f"({', '.join(types)})" if item.kind == "ROUTINE" else ""
        return f"{item.kind} {self._name(item.schema, name)}{signature}"

    def _name(self, *parts: str) -> str:
        return ".".join(quoted(part, self._names.keywords) for part in parts)


def _is_type(item: Item) -> bool:
    return item.kind in {"TYPE", *RELATIONS}


def _arguments(item: Item, moved: Mapping[tuple[str, str], tuple[str, str]]) -> tuple[Argument, ...]:
    return tuple(Argument(*moved.get((schema, name), (schema, name)), array) for schema, name, array in item.arguments)


def _closure(units: Iterable[int], needed: Mapping[int, Sequence[int]]) -> set[int]:
    found, waiting = set[int](), list(units)
    while waiting:
        if (unit := waiting.pop()) not in found:
            found.add(unit)
            waiting += needed.get(unit, ())
    return found


def _with_suffix(name: str, suffix: str, key: int) -> str:
    """Append the suffix. A long name is truncated and gets the object's OID, to stay unique."""
    if len(f"{name}{suffix}".encode()) > _NAME_BYTES:
        suffix = f"_{key % 2**32}{suffix}"
    return name.encode()[: _NAME_BYTES - len(suffix)].decode(errors="ignore") + suffix
