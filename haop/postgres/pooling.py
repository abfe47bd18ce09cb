"""What PgBouncer needs of the servers: a role that may look up the verifiers of ordinary roles, and nothing else."""

import re
from dataclasses import replace

from haop.model.authentication import POOLER
from haop.model.service import Endpoint
from haop.postgres import roles
from haop.postgres.connection import Login, connected
from haop.postgres.queries import query

_NO_NAME = re.compile(r'\b\d|[^\w .,;*()"=]')
_HEAD = 60  # characters


def prepare(primary: Endpoint, admin: Login, database: str, password: str) -> None:
    """Create the role and its function in a database, and set its password. Safe to call twice.

    Raises:
        ConnectionFailed: the server does not answer, or refuses it.
    """
    with connected(primary, replace(admin, database=database)) as link:
        link.execute("SET synchronous_commit = local")
        link.execute(query("pooler"))
        roles.ensure_passwords(link, {POOLER: password})


def is_superuser(primary: Endpoint, admin: Login, role: str) -> bool:
    """Whether the role is one, so that PgBouncer refuses it.

    Raises:
        Unanswered: the server does not answer.
    """
    with connected(primary, admin) as link:
        return link.execute("SELECT 1 FROM pg_roles WHERE rolname = %s AND rolsuper", [role]).fetchone() is not None


def blocking(primary: Endpoint, admin: Login, seconds: float, *, end: bool = False) -> tuple[str, ...]:
    """A sentence for each transaction of an ordinary role that has been open for so long, the oldest first.

    With `end`, their sessions are ended.
    """
    with connected(primary, admin) as link:
        rows = link.execute(
            "SELECT pid, usename, extract(epoch FROM now() - xact_start)::int, state, query FROM pg_stat_activity"
            " WHERE backend_type = 'client backend' AND now() - xact_start > %s * interval '1 s'"
            " AND usesysid NOT IN (SELECT oid FROM pg_roles WHERE rolsuper) ORDER BY xact_start",
            [seconds],
        ).fetchall()
        for pid, *_ in rows if end else ():
            link.execute("SELECT pg_terminate_backend(%s)", [pid])
    return tuple(
        f"process {pid} of {user}, {state} for {age} s ({_head(text)})" for pid, user, age, state, text in rows
    )


def _head(statement: str) -> str:
    """A statement up to its first value or comment, which may be secret: messages go into the audit trail.

    >>> _head("UPDATE t1  SET pin = 1234"), _head("ALTER ROLE a PASSWORD 'b'"), _head("BEGIN")
    ('UPDATE t1 SET pin = ...', 'ALTER ROLE a PASSWORD ...', 'BEGIN')
    """
    line = " ".join(statement.split())
    head = _NO_NAME.split(line, maxsplit=1)[0][:_HEAD]
    return head if head == line else f"{head}..."
