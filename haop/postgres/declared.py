"""The queries and statements for declared roles, databases and extensions. All need a superuser."""

from collections.abc import Collection

from psycopg import sql

from haop.postgres.connection import BoundedConnection


def roles(connection: BoundedConnection) -> dict[str, bool]:
    """Each role, and whether it is a superuser or can become one with SET ROLE."""
    found = connection.execute(
        "SELECT rolname, EXISTS (SELECT FROM pg_roles WHERE rolsuper AND pg_has_role(member.oid, oid, 'MEMBER'))"
        " FROM pg_roles AS member"
    )
    return dict(found.fetchall())


def owners(connection: BoundedConnection) -> dict[str, str]:
    """Each database, and its owner."""
    return dict(connection.execute("SELECT datname, pg_get_userbyid(datdba) FROM pg_database").fetchall())


def available_extensions(connection: BoundedConnection) -> list[str]:
    return [name for (name,) in connection.execute("SELECT name FROM pg_available_extensions")]


def preloaded(connection: BoundedConnection) -> str:
    """The value of shared_preload_libraries with which the server has started."""
    row = connection.execute("SHOW shared_preload_libraries").fetchone()
    return str(row[0]) if row else ""


def missing_extensions(connection: BoundedConnection, names: Collection[str]) -> list[str]:
    """Those that the connection's database does not have."""
    present = {name for (name,) in connection.execute("SELECT extname FROM pg_extension")}
    return [name for name in names if name not in present]


def create_role(connection: BoundedConnection, name: str) -> None:
    """A role that has no rights, and no password yet."""
    connection.execute(sql.SQL("CREATE ROLE {} LOGIN").format(sql.Identifier(name)))


def create_extension(connection: BoundedConnection, name: str) -> None:
    """With the extensions that it requires. With CASCADE, a schema that the extension prescribes wins."""
    connection.execute(sql.SQL("CREATE EXTENSION IF NOT EXISTS {} SCHEMA public CASCADE").format(sql.Identifier(name)))
