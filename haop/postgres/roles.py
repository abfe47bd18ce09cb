"""Creates missing roles and the application's database, and applies changes of `.env` and `haop.toml`."""

from collections.abc import Mapping

from psycopg import sql

from haop.postgres import scram
from haop.postgres.connection import BoundedConnection
from haop.postgres.queries import query

READER = "haop_reader"  # can read all tables; not a superuser


def ensure_roles(connection: BoundedConnection, roles: Mapping[str, tuple[str, str]], *, adopted: bool = False) -> None:
    """Create the missing roles.

    Args:
        connection: of a superuser, on the primary.
        roles: purpose ("owner", "replication", "rewind", "monitor") to name and password. The password becomes a
            SCRAM verifier here, on the client: the server never sees the text, so no log can hold it.
        adopted: whether the server has had applications before haop: they keep their right to connect.
    """
    _disable_logging(connection)
    connection.execute("SELECT set_config('haop.adopted', %s, false)", ["on" if adopted else "off"])
    for purpose, (name, password) in roles.items():
        for setting, value in ((purpose, name), (f"{purpose}_verifier", scram.verifier(password))):
            connection.execute("SELECT set_config('haop.' || %s, %s, false)", [setting, value])
    connection.execute(query("roles"))


def ensure_reader(connection: BoundedConnection, password: str) -> None:
    """Create `READER` if it is missing, and allow it to connect to every database."""
    _disable_logging(connection)
    connection.execute("SELECT set_config('haop.verifier', %s, false)", [scram.verifier(password)])
    connection.execute(query("reader"))


def ensure_passwords(connection: BoundedConnection, passwords: Mapping[str, str]) -> tuple[str, ...]:
    """Set the passwords of these roles; returns the roles whose password was changed."""
    found = connection.execute(
        "SELECT rolname, coalesce(rolpassword, '') FROM pg_authid WHERE rolname = ANY(%s)", [list(passwords)]
    ).fetchall()
    changed = tuple(name for name, kept in found if not _is_current(kept, name, passwords[name]))
    _disable_logging(connection)
    for name in changed:
        # Do not wait for a synchronous standby: it may need this password to connect.
        connection.execute("SET synchronous_commit = local")
        kept = sql.Literal(scram.verifier(passwords[name]))
        connection.execute(sql.SQL("ALTER ROLE {} PASSWORD {}").format(sql.Identifier(name), kept))
    return changed


def _disable_logging(connection: BoundedConnection) -> None:
    """Do not log the statements of this session, not even slow or failed ones: they contain verifiers."""
    for setting in (
        "log_statement = 'none'",
        "log_min_duration_statement = -1",
        "log_min_duration_sample = -1",
        "log_transaction_sample_rate = 0",
        "log_min_error_statement = panic",
    ):
        connection.execute(f"SET {setting}")


def _is_current(kept: str, name: str, password: str) -> bool:
    return scram.is_verifier(kept) and scram.matches(kept, name, password)


def ensure_database(connection: BoundedConnection, name: str, owner: str, monitor: str) -> str | None:
    """Create the application's database if it is missing; only its owner and the monitoring role may connect.

    A new owner becomes a member of the former owner's role, so it can use the existing objects. The former owner keeps
    its objects, but may no longer connect. A superuser needs none of that, so the database keeps its owner.

    Returns:
        What was changed, as a text; None if nothing was.
    """
    database = sql.Identifier(name)
    row = connection.execute(
        "SELECT rolname, rolsuper FROM pg_database JOIN pg_roles ON pg_roles.oid = datdba WHERE datname = %s", [name]
    ).fetchone()
    if row:
        former, superuser = row
        is_superuser = connection.execute("SELECT FROM pg_roles WHERE rolname = %s AND rolsuper", [owner]).rowcount
        if former == owner or is_superuser:
            return None
        if not superuser:
            before, after = sql.Identifier(former), sql.Identifier(owner)
            connection.execute(sql.SQL("REVOKE {} FROM {}").format(after, before))  # if an earlier owner returns
            connection.execute(sql.SQL("GRANT {} TO {}").format(before, after))
        connection.execute(sql.SQL("ALTER DATABASE {} OWNER TO {}").format(database, sql.Identifier(owner)))
        return f"owner of database {name}: {former} → {owner}"
    connection.execute(sql.SQL("CREATE DATABASE {} OWNER {}").format(database, sql.Identifier(owner)))
    connection.execute(sql.SQL("REVOKE ALL ON DATABASE {} FROM PUBLIC").format(database))
    connection.execute(sql.SQL("GRANT CONNECT ON DATABASE {} TO {}").format(database, sql.Identifier(monitor)))
    return f"created database {name}"
