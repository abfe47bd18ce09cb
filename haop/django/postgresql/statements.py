"""Classifies a statement by its text: whether it changes data, or the state of its session."""

import re
from functools import cache
from typing import Any

from haop.django.scope import scope

_READS = re.compile(
    r"\s*(?:\(\s*)*(?:select|show|values|table|declare|fetch|close|savepoint|release|rollback|begin|start|set)\b",
    re.IGNORECASE,
)
_SESSION_STATE = re.compile(
    r"\s*(?:set(?!\s+(?:local|transaction|constraints)\b)|listen|begin|start|prepare|create\s+(?:\w+\s+)?temp(?:orary)?)\b",
    re.IGNORECASE,
)
_CALLS = re.compile(r"\s*\(*\s*select\b.*\(", re.IGNORECASE | re.DOTALL)
_SESSION_FUNCTIONS = ("set_config", "advisory_lock")  # "advisory_xact_lock" ends with its transaction


def text(sql: Any) -> str:
    """The text of a statement: a str, bytes, or one of psycopg's SQL objects."""
    if isinstance(sql, str):
        return sql
    return str(sql.as_string()) if hasattr(sql, "as_string") else str(sql, "utf-8", "replace")


def is_read(statement: str) -> bool:
    """Whether the statement changes no data, except through a function that it calls."""
    return _READS.match(statement) is not None


def calls_function(statement: str) -> bool:
    """Whether the statement is a SELECT that calls a function, which may write."""
    return _CALLS.match(statement) is not None


def changes_session(statement: str) -> bool:
    """Whether the statement leaves a setting, a lock, a transaction or a temporary table in the session.

    >>> [changes_session(each) for each in ("SET ROLE shop", "set local role shop", "SELECT pg_try_advisory_lock(1)")]
    [True, False, True]
    """
    if _SESSION_STATE.match(statement):
        return True
    lower = statement.lower()
    return any(function in lower for function in _SESSION_FUNCTIONS)


@cache
def tracking_writes(cursor: Any) -> Any:
    """A subclass of that cursor class that records the writes which bypass Django's `execute_wrappers`."""

    class WriteTrackingCursor(cursor):  # type: ignore[misc]
        """Counts `copy` and `callproc` as writes."""

        def copy(self, *args: Any, **kwargs: Any) -> Any:
            scope().record_write()
            return super().copy(*args, **kwargs)

        def callproc(self, *args: Any, **kwargs: Any) -> Any:
            scope().record_write()
            return super().callproc(*args, **kwargs)

    return WriteTrackingCursor
