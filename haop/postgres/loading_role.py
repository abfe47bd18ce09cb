"""The role that loads restored tables, and the role that owns them afterwards.

A load runs users' code: checks, generated columns, index expressions. So the session logs in as a role that is no
superuser; after SET ROLE that code could return to the superuser with RESET ROLE.
"""

import secrets
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace

from psycopg import sql

from haop.errors import HaopError
from haop.model.service import Endpoint
from haop.postgres import roles as scram
from haop.postgres.connection import BoundedConnection, Login, connected
from haop.postgres.manifest import RELATIONS, Manifest
from haop.postgres.queries import query

_ANSWER_SECONDS = 600.0  # to hand over or drop thousands of tables


@dataclass(frozen=True, slots=True)
class Loader:
    """The login that loads the tables, and the role that owns them."""

    login: Login
    owner: str


def roles(link: BoundedConnection) -> dict[str, bool]:
    """Each role, and whether it is a superuser."""
    return dict(link.execute("SELECT rolname, rolsuper FROM pg_roles").fetchall())


def heir(manifest: Manifest, superuser: Mapping[str, bool]) -> str | None:
    """The former owner of the tables; None if there were several, if it is gone, or if another role would gain by it.

    Autovacuum runs index expressions as the table's owner, so a superuser gets only what superusers have written.
    """
    wholes = [each for each in manifest.objects if each.whole]
    owners = {each.owner for each in [each for each in wholes if each.kind in RELATIONS] or wholes}
    if len(owners) != 1 or (owner := owners.pop()) not in superuser:
        return None
    return None if superuser[owner] and not all(map(superuser.get, manifest.authors)) else owner


@contextmanager
def temporary(place: Endpoint, admin: Login, manifest: Manifest, session: Mapping[str, str]) -> Iterator[Loader]:
    """A role that can create schemas in the database of `admin`, named as the first new schema.

    At the end its objects go to their heir and it is dropped; without an heir it stays, and cannot log in.

    Raises:
        Unanswered: the server refused something.
    """
    name, password = manifest.schemas[0], secrets.token_urlsafe(24)
    role = sql.Identifier(name)
    with connected(place, admin) as link, link.transaction():
        superuser = roles(link)
        owner = heir(manifest, superuser)
        link.execute("SET LOCAL log_statement = none; SET LOCAL log_min_error_statement = panic")
        link.execute(sql.SQL("CREATE ROLE {} LOGIN PASSWORD {}").format(role, scram.verifier(password)))
        link.execute(sql.SQL("GRANT CONNECT, CREATE ON DATABASE {} TO {}").format(sql.Identifier(admin.database), role))
        if owner and not _reaches_superuser(link, owner):
            link.execute(sql.SQL("GRANT {} TO {}").format(sql.Identifier(owner), role))
        there = "SELECT nspname FROM pg_namespace WHERE nspname = ANY (%s)"
        for (schema,) in link.execute(there, [list(manifest.used_schemas)]).fetchall():
            rights = sql.SQL("USAGE, CREATE" if owner and superuser[owner] else "USAGE")
            link.execute(sql.SQL("GRANT {} ON SCHEMA {} TO {}").format(rights, sql.Identifier(schema), role))
    try:
        yield Loader(replace(admin, user=name, password=password, session=session), owner or name)
    except BaseException:
        _retire(place, admin, name, "DROP OWNED BY {role} CASCADE; DROP ROLE {role}")
        raise
    if owner:
        _retire(place, admin, name, "REASSIGN OWNED BY {role} TO {heir}; DROP OWNED BY {role}; DROP ROLE {role}", owner)
    else:
        _retire(
            place, admin, name, "ALTER ROLE {role} NOLOGIN PASSWORD NULL; REVOKE ALL ON DATABASE {here} FROM {role}"
        )


def give_constructors(link: BoundedConnection, manifest: Manifest) -> None:
    """Give the constructors of restored range types to their type's owner. Needs a superuser.

    PostgreSQL gives them to the superuser. The owner could not move them, and DROP SCHEMA would take the type along.

    Raises:
        HaopError: a name stood for another function by then.
    """
    schemas = {"schemas": manifest.schemas}
    with link.transaction():
        found = link.execute(query("restore/constructors"), schemas).fetchall()
        owners = "SELECT oid, proowner FROM pg_proc WHERE oid = ANY (%s::oid[])", [[oid for oid, _ in found]]
        before = set(link.execute(*owners))
        for _, statement in found:
            link.execute(statement.encode())
        if before & set(link.execute(*owners)):
            raise HaopError(f"a range type in {manifest.schemas[0]} was renamed during the restore")


def _reaches_superuser(link: BoundedConnection, role: str) -> bool:
    """Whether its members can SET ROLE to a superuser."""
    found = link.execute("SELECT 1 FROM pg_roles WHERE rolsuper AND pg_has_role(%s::name, oid, 'MEMBER')", [role])
    return bool(found.fetchone())


def _retire(place: Endpoint, admin: Login, name: str, statements: str, heir: str = "") -> None:
    """End the role's sessions, which may hold locks, and run the statements in one transaction."""
    names = {"role": name, "heir": heir or name, "here": admin.database}
    try:
        with connected(place, admin, answer_seconds=_ANSWER_SECONDS) as link:
            link.execute("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = %s", [name])
            link.execute(sql.SQL(statements).format(**{key: sql.Identifier(each) for key, each in names.items()}))
    except HaopError as error:
        hint = f"as the superuser in {admin.database}: DROP OWNED BY {name} CASCADE; DROP ROLE {name}; then try again"
        raise HaopError(f"cleanup of the role {name} failed: {error.message}", hint=hint) from error
