"""The queries and statements for declared roles, databases and extensions. All need a superuser."""

from collections.abc import Collection

from psycopg import sql

from haop.clients.postgres.connection import BoundedConnection

# Some scripts, as PostGIS's, go back to the search_path with which the session began, and then need the extensions that
# they require. The database's own path will not do: its owner could put a schema before pg_catalog.
EXTENSION_PATH = "public"


def roles(connection: BoundedConnection) -> dict[str, bool]:
    """Return each role's name, and whether the role is a superuser or can become one with SET ROLE."""
    found = connection.execute(
        "SELECT rolname, EXISTS (SELECT FROM pg_roles WHERE rolsuper AND pg_has_role(member.oid, oid, 'MEMBER'))"
        " FROM pg_roles AS member"
    )
    return dict(found.fetchall())


def database_owners(connection: BoundedConnection) -> dict[str, str]:
    """Return the owner of each database."""
    return dict(connection.execute("SELECT datname, pg_get_userbyid(datdba) FROM pg_database").fetchall())


def available_extensions(connection: BoundedConnection) -> list[str]:
    return [name for (name,) in connection.execute("SELECT name FROM pg_available_extensions")]


def preloaded_libraries(connection: BoundedConnection) -> str:
    """Return the value of shared_preload_libraries with which the server has started."""
    row = connection.execute("SHOW shared_preload_libraries").fetchone()
    return str(row[0]) if row else ""


def missing_extensions(connection: BoundedConnection, names: Collection[str]) -> list[str]:
    """Return the extensions among `names` that the connection's database does not have."""
    present = {name for (name,) in connection.execute("SELECT extname FROM pg_extension")}
    return [name for name in names if name not in present]


def create_role(connection: BoundedConnection, name: str) -> None:
    """Create a login role that has no rights, and no password yet."""
    connection.execute(sql.SQL("CREATE ROLE {} LOGIN").format(sql.Identifier(name)))


def create_extension(connection: BoundedConnection, name: str, default_path: str) -> None:
    """Create an extension and the extensions that it requires, if they are missing.

    With CASCADE, a schema that the extension prescribes wins.

    Args:
        connection: it has begun with `EXTENSION_PATH`.
        name: the extension.
        default_path: the cluster's search_path.
    """
    with connection.transaction():
        connection.execute("SET LOCAL search_path = pg_catalog")
        before = _path_of_database(connection)
        create = sql.SQL("CREATE EXTENSION IF NOT EXISTS {} SCHEMA public CASCADE").format(sql.Identifier(name))
        connection.execute(create)
        connection.execute("SET search_path = pg_catalog")
        # Such a script also adds its schema to the database's search_path, but begins with that of this session.
        if (after := _path_of_database(connection)) != before and after.startswith(f"{EXTENSION_PATH},"):
            added = after.removeprefix(EXTENSION_PATH)
            path = before or default_path
            path += "" if f",{path.replace(' ', '')},".count(f"{added.replace(' ', '')},") else added
            alter = sql.SQL(
                "SELECT set_config('search_path', {}, true); ALTER DATABASE {} SET search_path FROM CURRENT"
            )
            connection.execute(alter.format(path, sql.Identifier(connection.info.dbname)))


def _path_of_database(connection: BoundedConnection) -> str:
    row = connection.execute(
        "SELECT substr(setting, 13) FROM pg_db_role_setting JOIN pg_database ON oid = setdatabase, unnest(setconfig)"
        " AS setting WHERE setrole = 0 AND datname = current_database() AND starts_with(setting, 'search_path=')"
    ).fetchone()
    return row[0] if row else ""
