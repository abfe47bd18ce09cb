"""Roles and the application's database: creates them, sets SCRAM passwords, checks their access."""

import hashlib
import hmac
import os
import re
import stringprep
import unicodedata
from base64 import b64decode, b64encode
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from psycopg import sql

from haop.agent import maintenance
from haop.clients.postgres.connection import BoundedConnection, Login, connected, query
from haop.errors import HaopError
from haop.model.hint import Hint
from haop.model.service import Endpoint

GROUP = "haop_roles"  # in a protected container, haop's lines of pg_hba.conf admit its members
READER = "haop_reader"  # can read all tables; not a superuser

_ITERATIONS = 4096
_SHAPE = re.compile(r"SCRAM-SHA-256\$(\d+):([A-Za-z0-9+/=]+)\$[A-Za-z0-9+/=]+:[A-Za-z0-9+/=]+")
# Forbidden characters in the result (RFC 4013, 2.3 and 2.5).
_FORBIDDEN = (
    stringprep.in_table_c12,
    stringprep.in_table_c21_c22,
    stringprep.in_table_c3,
    stringprep.in_table_c4,
    stringprep.in_table_c5,
    stringprep.in_table_c6,
    stringprep.in_table_c7,
    stringprep.in_table_c8,
    stringprep.in_table_c9,
    stringprep.in_table_a1,
)


def ensure_maintenance_database(connection: BoundedConnection) -> None:
    """Create the database of haop's sessions if it is missing; `ensure_roles` completes it.

    Raises:
        HaopError: an ordinary role has a database of that name.
    """
    for (statement,) in connection.execute(query("maintenance")).fetchall():
        connection.execute(statement)
    foreign = "SELECT FROM pg_database JOIN pg_roles ON pg_roles.oid = datdba WHERE datname = %s AND NOT rolsuper"
    if connection.execute(foreign, [maintenance.DATABASE]).rowcount:
        raise HaopError(
            f"haop needs the database {maintenance.DATABASE} for itself, but its owner is not a superuser",
            hint=Hint("rename or drop that database, or make postgres its owner; then: haop up", "up"),
        )


def ensure_roles(connection: BoundedConnection, roles: Mapping[str, tuple[str, str]], *, adopted: bool = False) -> None:
    """Create the missing roles.

    Args:
        connection: of a superuser, in the maintenance database of the primary.
        roles: purpose ("owner", "replication", "rewind", "monitor") to name and password. The password becomes a
            SCRAM verifier here, on the client: the server never sees the text, so no log can hold it.
        adopted: whether the server has had applications before haop: they keep their right to connect.
    """
    _disable_logging(connection)
    connection.execute("SELECT set_config('haop.adopted', %s, false)", ["on" if adopted else "off"])
    for purpose, (name, password) in roles.items():
        for setting, value in ((purpose, name), (f"{purpose}_verifier", verifier(password))):
            connection.execute("SELECT set_config('haop.' || %s, %s, false)", [setting, value])
    connection.execute(query("roles"))


def allow_slot_functions(connection: BoundedConnection, replication_role: str) -> None:
    """Let the replication role connect to the maintenance database, where it calls the slot functions.

    As the replication role, in an ordinary session, a standby reads logical slots, and the archive moves its own.
    """
    if not connection.execute(
        "SELECT WHERE has_database_privilege(%s, 'haop_maintenance', 'CONNECT')", [replication_role]
    ).rowcount:
        grant = sql.SQL("GRANT CONNECT ON DATABASE haop_maintenance TO {}")
        connection.execute(grant.format(sql.Identifier(replication_role)))


def ensure_reader(connection: BoundedConnection, password: str) -> None:
    """Create `READER` if it is missing, and allow it to connect to every database."""
    _disable_logging(connection)
    connection.execute("SELECT set_config('haop.verifier', %s, false)", [verifier(password)])
    connection.execute(query("reader"))


def differing_passwords(connection: BoundedConnection, passwords: Mapping[str, str]) -> tuple[str, ...]:
    """Return the existing roles among `passwords` that have no SCRAM verifier of the given password."""
    found = verifiers(connection, passwords).items()
    return tuple(name for name, stored in found if not _is_current(stored, name, passwords[name]))


def ensure_passwords(connection: BoundedConnection, passwords: Mapping[str, str]) -> tuple[str, ...]:
    """Set the passwords of these roles; returns the roles whose password was changed."""
    changed = differing_passwords(connection, passwords)
    _set_verifiers(connection, {name: verifier(passwords[name]) for name in changed})
    return changed


def ensure_verifiers(connection: BoundedConnection, wanted: Mapping[str, str]) -> tuple[str, ...]:
    """Give those of these roles that exist their verifiers; returns the roles whose verifier was changed."""
    changed = {name: wanted[name] for name, stored in verifiers(connection, wanted).items() if stored != wanted[name]}
    _set_verifiers(connection, changed)
    return tuple(changed)


def _set_verifiers(connection: BoundedConnection, wanted: Mapping[str, str]) -> None:
    _disable_logging(connection)
    for name, stored in wanted.items():
        # Do not wait for a synchronous standby: it may need this password to connect.
        connection.execute("SET synchronous_commit = local")
        connection.execute(sql.SQL("ALTER ROLE {} PASSWORD {}").format(sql.Identifier(name), sql.Literal(stored)))


def ensure_superuser(connection: BoundedConnection, name: str, password: str) -> None:
    """Create a superuser if it is missing, and set its password."""
    if not connection.execute("SELECT FROM pg_roles WHERE rolname = %s", [name]).rowcount:
        connection.execute(sql.SQL("CREATE ROLE {} LOGIN SUPERUSER").format(sql.Identifier(name)))
    ensure_passwords(connection, {name: password})


def verifiers(connection: BoundedConnection, roles: Collection[str]) -> dict[str, str]:
    """Return the stored password of each of these roles that exists; "" if it has none."""
    statement = "SELECT rolname::text, coalesce(rolpassword, '') FROM pg_authid WHERE rolname = ANY(%s)"
    return dict(connection.execute(statement, [list(roles)]).fetchall())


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


def _is_current(stored: str, name: str, password: str) -> bool:
    return is_verifier(stored) and password_matches(stored, name, password)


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


@dataclass(frozen=True, slots=True)
class LoginLimits:
    """Limits that stop one of haop's roles from connecting, now or later."""

    role: str
    limits: tuple[str, ...]  # "NOLOGIN", "CONNECTION LIMIT 1", "VALID UNTIL 2026-12-01 00:00 UTC"


def is_read_only(endpoint: Endpoint, application: Login) -> bool:
    """Return whether transactions of the application are read-only there, in a session with the application's settings.

    Raises:
        Unanswered: the application cannot connect.
    """
    with connected(endpoint, application) as connection:
        row = connection.execute("SHOW transaction_read_only").fetchone()
        return row is not None and row[0] == "on"


def login_limits(connection: BoundedConnection, replicating: str, roles: Collection[str]) -> tuple[LoginLimits, ...]:
    """Return the limits that ALTER ROLE has set for these roles and the replication role; missing roles are skipped."""
    found = connection.execute(query("hindrances"), {"replicating": replicating, "roles": [*roles, replicating]})
    return tuple(LoginLimits(role, tuple(limits)) for role, limits in found)


def remove_login_limits(connection: BoundedConnection, replicating: str, roles: Collection[str]) -> tuple[str, ...]:
    """Remove these limits; returns a text for each role that had any."""
    found = login_limits(connection, replicating, roles)
    for each in found:
        rights = "LOGIN REPLICATION" if each.role == replicating else "LOGIN"
        statement = sql.SQL("ALTER ROLE {} {} CONNECTION LIMIT -1 VALID UNTIL 'infinity'")
        connection.execute(statement.format(sql.Identifier(each.role), sql.SQL(rights)))
    return tuple(f"removed {', '.join(each.limits)} from {each.role}" for each in found)


def verifier(password: str) -> str:
    """Return a new SCRAM-SHA-256 verifier of a password, with a random salt."""
    return _verifier(password, os.urandom(16), _ITERATIONS)


def md5_hash(user: str, password: str) -> str:
    """Return a password as PostgreSQL stores it for MD5 authentication."""
    return "md5" + hashlib.md5((password + user).encode(), usedforsecurity=False).hexdigest()


def password_matches(stored: str, user: str, password: str) -> bool:
    """Return whether a password matches the stored SCRAM verifier or MD5 hash.

    >>> password_matches(verifier("secret"), "shop", "secret"), password_matches("md5" + "0" * 32, "shop", "secret")
    (True, False)
    """
    if stored.startswith("md5"):
        return hmac.compare_digest(stored, md5_hash(user, password))
    if not (found := _SHAPE.fullmatch(stored)):
        return False
    return hmac.compare_digest(stored, _verifier(password, b64decode(found[2]), int(found[1])))


def is_verifier(stored: str) -> bool:
    """Return whether a stored password is a SCRAM verifier, so that its role can log in with scram-sha-256."""
    return bool(_SHAPE.fullmatch(stored))


def _saslprep(password: str) -> str:
    """Return the password after SASLprep (RFC 4013).

    The password is unchanged if SASLprep forbids it, as in PostgreSQL (saslprep.c).
    """
    if password.isascii():
        return password
    spaced = "".join(" " if stringprep.in_table_c12(c) else c for c in password)
    text = unicodedata.normalize("NFKC", "".join(c for c in spaced if not stringprep.in_table_b1(c)))
    leftward = [stringprep.in_table_d1(c) for c in text]
    mixed = any(leftward) and not (leftward[0] and leftward[-1] and not any(map(stringprep.in_table_d2, text)))
    forbidden = not text or mixed or any(table(c) for table in _FORBIDDEN for c in text)
    return password if forbidden else text


def _verifier(password: str, salt: bytes, iterations: int) -> str:
    salted = hashlib.pbkdf2_hmac("sha256", _saslprep(password).encode(), salt, iterations)
    stored_key = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    keys = f"{b64encode(stored_key).decode()}:{b64encode(hmac.digest(salted, b'Server Key', 'sha256')).decode()}"
    return f"SCRAM-SHA-256${iterations}:{b64encode(salt).decode()}${keys}"
