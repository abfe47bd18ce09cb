"""The database of haop's own sessions. In any other, a session would prevent its drop, rename and use as a template.

A new, adopted or restored server may lack it until `haop up` has created it; until then the sessions use the database
postgres. `maintenance_psql` in templates/common/lib.sh does the same for the scripts.

It has only the grants for pg_rewind, the endpoint and the pooler, and the pooler's function. It is marked as a
template, which PostgreSQL refuses to drop, and its grants keep haop's roles from being dropped.
"""

from collections.abc import Callable
from typing import Any, TypeVar

import psycopg

DATABASE, FALLBACK = "haop_maintenance", "postgres"

T = TypeVar("T")


def connect(driver: Callable[..., T], /, *arguments: Any, **parameters: Any) -> T:
    """Call the driver's `connect`; once more with `FALLBACK`, if the server may lack `DATABASE`."""
    try:
        return driver(*arguments, **parameters)
    except psycopg.OperationalError as error:
        # libpq has no SQLSTATE for a login. A server looks for the database after the password, so one that is down,
        # silent, full or starting gets no second attempt.
        if parameters.get("dbname") != DATABASE or not (error.pgconn and error.pgconn.used_password):
            raise
    return driver(*arguments, **{**parameters, "dbname": FALLBACK})
