"""The attributes and privileges of a role, in all databases."""

from collections.abc import Iterator
from dataclasses import replace

from psycopg.rows import dict_row

from haop.errors import ConnectionFailed
from haop.model.checking import RoleFacts
from haop.model.service import Endpoint
from haop.postgres.connection import Login, connected
from haop.postgres.queries import query


def role_facts(endpoint: Endpoint, admin: Login, role: str, *, adopted: bool = False) -> RoleFacts | None:
    """A role's attributes, memberships, objects, grants and databases it may connect to; None if it does not exist.

    Objects in a database that refuses connections are listed without their names. In an `adopted` server, the right of
    PUBLIC to connect does not count.

    Raises:
        ConnectionFailed: the server did not answer.
    """
    with connected(endpoint, admin) as link, link.cursor(row_factory=dict_row) as cursor:
        link.execute("SELECT set_config('haop.role', %s, false)", [role])
        link.execute("SELECT set_config('haop.adopted', %s, false)", ["on" if adopted else "off"])
        facts = cursor.execute(query("role_facts")).fetchone()
    if facts is None:
        return None
    objects = list(_holdings(endpoint, admin, role, shared=True))
    for database in facts["found_in"]:
        try:
            objects += _holdings(endpoint, replace(admin, database=database), role, shared=False)
        except ConnectionFailed as error:
            objects.append(f"objects in database {database}, which cannot be read ({error.message})")
    return RoleFacts(
        attributes=frozenset(facts["attributes"]),
        member_of=tuple(facts["member_of"]),
        holds=tuple(objects),
        connects_to=tuple(facts["connects_to"]),
    )


def overloads(endpoint: Endpoint, admin: Login) -> tuple[str, ...]:
    """Functions and operators of ordinary roles in the schema public that have the name of a superuser's.

    Raises:
        ConnectionFailed: the server did not answer.
    """
    with connected(endpoint, admin) as link:
        return tuple(name for (name,) in link.execute(query("overloads")))


def _holdings(endpoint: Endpoint, login: Login, role: str, *, shared: bool) -> Iterator[str]:
    with connected(endpoint, login) as link, link.cursor(row_factory=dict_row) as cursor:
        link.execute("SELECT set_config('haop.role', %s, false)", [role])
        where = "" if shared else f" of {login.database}"
        for row in cursor.execute(query("role_holdings")).fetchall():
            if row["shared"] is shared:
                relation = "owns" if row["owns"] else f"{row['privileges'] or 'a policy or default'} on"
                yield f"{relation} {row['object']}{where}"
