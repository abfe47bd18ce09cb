"""Loads the dump of the recovered server into the live database: creates the objects, and fills the tables."""

import secrets
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace

import psycopg
from psycopg import sql

from haop.clients.postgres import roles as scram
from haop.clients.postgres.connection import BoundedConnection, Login, connected, error_summary, query
from haop.errors import HaopError
from haop.model.service import Endpoint
from haop.restore.tables.manifest import RELATIONS, Item, Manifest, TableDump
from haop.restore.tables.spelling import keep_varchar_lists

_ROLE_SECONDS = 600.0  # to reassign or drop thousands of tables

_LOAD_SECONDS = 24 * 3600.0  # to build the indexes of a large table
_EMPTY_PATH = b"SELECT pg_catalog.set_config('search_path', '', false);"  # in the head of what pg_dump writes
# The server would convert the database's name to that database's encoding, in which the name need not be stored.
_ON_THIS_DATABASE = "DO $$ BEGIN EXECUTE format('{} ON DATABASE %I {} {{role}}', current_database()); END $$"
_LOGGED = """
    SELECT nspname, relname FROM pg_catalog.pg_class JOIN pg_catalog.pg_namespace AS n ON n.oid = relnamespace
    WHERE nspname = ANY (%s) AND relkind = 'r' AND relpersistence = 'p'"""


@dataclass(frozen=True, slots=True)
class Loader:
    """The login that loads the tables, and the role that owns them afterwards.

    A load runs users' code: checks, generated columns, index expressions. So the session logs in as a role that is not
    a superuser; after SET ROLE, that code could regain superuser rights with RESET ROLE.
    """

    login: Login
    owner: str


@dataclass(frozen=True, slots=True)
class Loaded:
    """The result of a load."""

    owner: str
    rows: Mapping[int, int]  # counts, by the key of the table
    checksum: str  # of the definitions, before another session could change them


def roles(link: BoundedConnection) -> dict[str, bool]:
    """Return whether each role is a superuser, by its name."""
    return dict(link.execute("SELECT rolname, rolsuper FROM pg_roles").fetchall())


@contextmanager
def temporary_loader(
    endpoint: Endpoint,
    admin: Login,
    manifest: Manifest,
    session: Mapping[str, str],
    *,
    owner: str | None = None,
    group: str | None = None,
) -> Iterator[Loader]:
    """Create a role, named like the first new schema, that can create schemas in the database of `admin`.

    At the end its objects are reassigned to `owner`, by default the former one, and it is dropped; without a suitable
    owner it stays, with NOLOGIN. It becomes a member of `group`, which pg_hba.conf admits.

    Raises:
        Unanswered: the server refused something.
    """
    name, password = manifest.schemas[0], secrets.token_urlsafe(24)
    role = sql.Identifier(name)
    with connected(endpoint, admin) as link, link.transaction():
        superuser = roles(link)
        owner = owner or former_owner(manifest, superuser)
        link.execute("SET LOCAL log_statement = none; SET LOCAL log_min_error_statement = panic")
        link.execute(sql.SQL("CREATE ROLE {} LOGIN PASSWORD {}").format(role, scram.verifier(password)))
        link.execute(sql.SQL(_ON_THIS_DATABASE.format("GRANT CONNECT, CREATE", "TO")).format(role=role))
        if group:
            if not link.execute("SELECT FROM pg_roles WHERE rolname = %s", [group]).rowcount:
                link.execute(sql.SQL("CREATE ROLE {}").format(sql.Identifier(group)))
            link.execute(sql.SQL("GRANT {} TO {}").format(sql.Identifier(group), role))
        if owner and not _reaches_superuser(link, owner):
            link.execute(sql.SQL("GRANT {} TO {}").format(sql.Identifier(owner), role))
        existing_schemas = "SELECT nspname FROM pg_namespace WHERE nspname = ANY (%s)"
        for (schema,) in link.execute(existing_schemas, [list(manifest.used_schemas)]).fetchall():
            rights = sql.SQL("USAGE, CREATE" if owner and superuser[owner] else "USAGE")
            link.execute(sql.SQL("GRANT {} ON SCHEMA {} TO {}").format(rights, sql.Identifier(schema), role))
    try:
        yield Loader(replace(admin, user=name, password=password, session=session), owner or name)
    except BaseException:
        _clean_up_role(endpoint, admin, name, "DROP OWNED BY {role} CASCADE; DROP ROLE {role}")
        raise
    if owner:
        _clean_up_role(
            endpoint,
            admin,
            name,
            "REASSIGN OWNED BY {role} TO {new_owner}; DROP OWNED BY {role}; DROP ROLE {role}",
            owner,
        )
    else:
        revoke = _ON_THIS_DATABASE.format("REVOKE ALL", "FROM")
        _clean_up_role(endpoint, admin, name, "ALTER ROLE {role} NOLOGIN PASSWORD NULL; " + revoke)


def reassign_constructors(link: BoundedConnection, manifest: Manifest) -> None:
    """Reassign the constructors of restored range types to their type's owner. Needs a superuser.

    PostgreSQL assigns them to the superuser. The owner could not move them, and DROP SCHEMA would drop the type too.

    Raises:
        HaopError: a constructor was renamed meanwhile, and its name resolved to another function.
    """
    schemas = {"schemas": manifest.schemas}
    with link.transaction():
        found = link.execute(query("restore/tables/constructors"), schemas).fetchall()
        owners = "SELECT oid, proowner FROM pg_proc WHERE oid = ANY (%s::oid[])", [[oid for oid, _ in found]]
        before = set(link.execute(*owners))
        for _, statement in found:
            link.execute(statement.encode())
        if before & set(link.execute(*owners)):
            raise HaopError(f"a range type in {manifest.schemas[0]} was renamed during the restore")


def load_dump(endpoint: Endpoint, loader: Loader, dump: TableDump, *, is_published: bool) -> Loaded:
    """Create the new schemas with all objects and rows of a dump, in one transaction.

    If the database `is_published`, its subscribers get no row: see `haop/restore/checks/publications.py`.

    Raises:
        Unanswered: the server refused something.
        HaopError: the dump is incomplete, a table lacks rows, or an extension cannot be created.
    """
    manifest, rows = dump.manifest, Counter[int]()
    with connected(endpoint, loader.login, answer_seconds=_LOAD_SECONDS) as link, link.transaction():
        for name, schema in manifest.extensions.items():
            _create_extension(link, name, schema)
        former = _FormerNames(link, manifest, loader.owner)
        former.provide()  # a constant in a default is checked against its domain
        _run_section(link, dump.before)
        for each in manifest.objects:
            _limit_rights(link, each, loader.owner)
        former.provide()
        with _unlogged(link, manifest.schemas if is_published else []):
            for tables, statement in manifest.loads:
                rows.update(dict.fromkeys(tables, copy_rows(link, statement, dump.rows())))
        _require_all_rows(manifest, rows, dump.counts())
        for statement in manifest.sequences:
            link.execute(statement.encode())
        _run_section(link, dump.after)
        former.remove()
        link.execute("SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL jit = off")
        ((checksum,),) = link.execute(checksum_query(manifest.schemas))
    return Loaded(loader.owner, rows, checksum)


def checksum_query(schemas: Sequence[str]) -> str:
    """Return the query that computes a checksum of the definitions in these schemas.

    The names of the new schemas need no quotes.
    """
    return query("restore/tables/checksum").format(schemas=" ".join(schemas))


def left_out(manifest: Manifest, owner: str) -> dict[str, Sequence[str]]:
    """Return the names of what was not restored with the objects when `owner` owns them, by kind."""
    owned = [each for each in manifest.objects if each.whole or each.kind in {"TABLE", "STATISTICS"}]
    more = {
        f"owners (now {owner})": sorted({each.owner for each in owned} - {owner}),
        "SECURITY DEFINER": [f"{each.home}.{each.name}" for each in owned if _loses_definer(each, owner)],
    }
    return {**manifest.left_out, **{kind: found for kind, found in more.items() if found}}


def former_owner(manifest: Manifest, superuser: Mapping[str, bool]) -> str | None:
    """Return the role that owned the restored tables.

    Returns None if there were several, it is gone, or another role would gain rights.

    Autovacuum runs index expressions as the table's owner, so a superuser gets only what superusers have written.
    """
    top_level = [each for each in manifest.objects if each.whole]
    owners = {each.owner for each in [each for each in top_level if each.kind in RELATIONS] or top_level}
    if len(owners) != 1 or (owner := owners.pop()) not in superuser:
        return None
    return None if superuser[owner] and not all(map(superuser.get, manifest.authors)) else owner


def _loses_definer(item: Item, owner: str) -> bool:
    """Return whether a SECURITY DEFINER function would run with the rights of another role than before."""
    return item.definer and item.owner != owner


def _create_extension(link: BoundedConnection, name: str, schema: str) -> None:
    """Create the extension in its former schema: only a superuser could move it there later."""
    try:
        _create_schema(link, schema)
        create = sql.SQL("CREATE EXTENSION IF NOT EXISTS {} SCHEMA {} CASCADE")
        link.execute(create.format(sql.Identifier(name), sql.Identifier(schema)))
    except psycopg.Error as error:
        if not error.sqlstate:
            raise
        statement = sql.SQL("CREATE EXTENSION {} SCHEMA {}").format(sql.Identifier(name), sql.Identifier(schema))
        raise HaopError(
            f"the extension {name} is needed and gone, and cannot be created: {error_summary(error)}",
            hint=f"as the superuser in {link.info.dbname}: {statement.as_string()}; then restore again",
        ) from error


def _create_schema(link: BoundedConnection, name: str) -> bool:
    """Create the schema if it is missing; returns whether it was created."""
    if link.execute("SELECT 1 FROM pg_catalog.pg_namespace WHERE nspname = %s", [name]).fetchone():
        return False
    link.execute(sql.SQL("CREATE SCHEMA {}").format(sql.Identifier(name)))
    return True


@contextmanager
def _unlogged(link: BoundedConnection, schemas: Sequence[str]) -> Iterator[None]:
    """Make the tables of these schemas unlogged during the block."""
    tables = [sql.Identifier(*name) for name in link.execute(_LOGGED, [[*schemas]])] if schemas else []
    for table in tables:
        link.execute(sql.SQL("ALTER TABLE {} SET UNLOGGED").format(table))
    yield
    for table in tables:
        link.execute(sql.SQL("ALTER TABLE {} SET LOGGED").format(table))


def _run_section(link: BoundedConnection, section: bytes) -> None:
    statements = section.replace(_EMPTY_PATH, b"", 1).decode()
    link.execute(keep_varchar_lists(statements).encode())


def _limit_rights(link: BoundedConnection, item: Item, owner: str) -> None:
    """Keep a function from running with a more privileged owner's rights, or from gaining callers."""
    if _loses_definer(item, owner):
        link.execute(sql.SQL("ALTER ROUTINE {} SECURITY INVOKER").format(_routine(item, item.schema)))
    if item.private:
        link.execute(sql.SQL("REVOKE ALL ON ROUTINE {} FROM PUBLIC").format(_routine(item, item.schema)))


def copy_rows(link: BoundedConnection, statement: str, pieces: Iterator[bytes]) -> int:
    """Run a COPY FROM STDIN with these rows, and return their number."""
    with link.cursor() as cursor:
        with cursor.copy(statement.encode()) as copy:
            for piece in pieces:
                copy.write(piece)
        return cursor.rowcount


def _require_all_rows(manifest: Manifest, loaded: Counter[int], selected: Mapping[int, int]) -> None:
    """Raise an error if a table got another number of rows than it had in the recovered server.

    An extension may keep a table's rows in a place that haop does not know.
    """
    for each in manifest.objects:
        if each.key in selected and loaded[each.key] != selected[each.key]:
            raise HaopError(
                f"{each.former_name} had {selected[each.key]} rows, but its copy got {loaded[each.key]}; "
                "nothing was restored",
                hint="restore all data beside this cluster, with the same target, and take the rows from there: "
                "haop copy ../restored",
            )


class _FormerNames:
    """Temporary stand-ins for the objects that function bodies name, in case the originals are gone.

    They exist only during the load, and no other session sees them: they are dropped before the commit.
    """

    def __init__(self, link: BoundedConnection, manifest: Manifest, owner: str) -> None:
        self._link = link
        self._path = {"schemas": [*manifest.schemas, *manifest.used_schemas, "public"], "owner": owner}
        self._missing = [
            each for each in manifest.objects if each.definition or (each.named and each.kind in RELATIONS)
        ]
        self._drops: list[sql.Composed] = []

    def provide(self) -> None:
        """Create the stand-ins that can already be created, and set the search path."""
        self._link.execute("SET LOCAL check_function_bodies = off")
        for each in [*self._missing]:
            # If the name is taken, or the schema is another role's, the function finds the live object.
            with suppress(psycopg.ProgrammingError), self._link.transaction():
                self._drops += self._create(each)
                self._missing.remove(each)
        self._link.execute(query("restore/tables/search_path"), self._path)

    def remove(self) -> None:
        """Drop the stand-ins, and the schemas that were created for them."""
        for statement in reversed(self._drops):
            self._link.execute(statement)

    def _create(self, item: Item) -> list[sql.Composed]:
        """Create a function or view under the former name. Returns the DROP statements, in order of creation."""
        home, former = sql.Identifier(item.home), sql.Identifier(item.home, item.name)
        drops = [sql.SQL("DROP SCHEMA {}").format(home)] if _create_schema(self._link, item.home) else []
        if not item.definition:
            restored = sql.Identifier(item.schema, item.name)
            self._link.execute(sql.SQL("CREATE VIEW {} AS TABLE {}").format(former, restored))
            return [*drops, sql.SQL("DROP VIEW {}").format(former)]
        head, _, rest = item.definition.partition(f" {item.schema}.")
        self._link.execute(f"{head.replace(' OR REPLACE', '')} {home.as_string()}.{rest}".encode())
        return [*drops, sql.SQL("DROP ROUTINE {}").format(_routine(item, item.home))]


def _routine(item: Item, schema: str) -> sql.Composed:
    types = (sql.Identifier(each.schema, each.name) + sql.SQL("[]" if each.array else "") for each in item.arguments)
    return sql.SQL("{}({})").format(sql.Identifier(schema, item.name), sql.SQL(", ").join(types))


def _reaches_superuser(link: BoundedConnection, role: str) -> bool:
    """Return whether the role's members can SET ROLE to a superuser."""
    found = link.execute("SELECT 1 FROM pg_roles WHERE rolsuper AND pg_has_role(%s::name, oid, 'MEMBER')", [role])
    return bool(found.fetchone())


def _clean_up_role(endpoint: Endpoint, admin: Login, name: str, statements: str, new_owner: str = "") -> None:
    """Terminate the role's sessions, which may hold locks, and run the statements in one transaction."""
    names = {"role": name, "new_owner": new_owner or name}
    try:
        with connected(endpoint, admin, answer_seconds=_ROLE_SECONDS) as link:
            link.execute("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = %s", [name])
            link.execute(sql.SQL(statements).format(**{key: sql.Identifier(each) for key, each in names.items()}))
    except HaopError as error:
        hint = f"as the superuser in {admin.database}: DROP OWNED BY {name} CASCADE; DROP ROLE {name}; then try again"
        raise HaopError(f"cleanup of the role {name} failed: {error.message}", hint=hint) from error
