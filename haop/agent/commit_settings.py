"""The settings with which commits wait for no standby, although the cluster is synchronous.

A session can also set `synchronous_commit` by itself. That leaves no trace, not in the WAL either.
"""

import re
from collections.abc import Sequence
from pathlib import Path

_NO_WAIT = "(off|false|no|0|local)"

# A row for each server, role or database with such a setting. It needs a superuser, and also runs on a standby.
QUERY = f"""
SELECT 'the server' FROM pg_catalog.pg_file_settings
WHERE pg_catalog.lower(name) = 'synchronous_commit' AND applied AND setting ~* '^{_NO_WAIT}$'
UNION
SELECT coalesce(nullif(pg_catalog.concat_ws(' in ', 'role ' || rolname, 'database ' || datname), ''), 'all roles')
FROM pg_catalog.pg_db_role_setting
LEFT JOIN pg_catalog.pg_roles ON pg_roles.oid = setrole
LEFT JOIN pg_catalog.pg_database ON pg_database.oid = setdatabase, pg_catalog.unnest(setconfig) AS setting
WHERE setting ~* '^synchronous_commit={_NO_WAIT}$'
ORDER BY 1
"""  # noqa: S608 - constants

_ALTERED = re.compile(rf"^\s*synchronous_commit\s*=\s*'{_NO_WAIT}'", re.IGNORECASE | re.MULTILINE)


def reason(holders: Sequence[str]) -> str | None:
    """Say why commits were acknowledged without a standby, from the rows of `QUERY`; None if there are none.

    >>> reason(["database queue", "role worker"])
    'synchronous_commit is off or local for database queue, role worker'
    """
    return f"synchronous_commit is off or local for {', '.join(holders)}" if holders else None


def is_altered(data: Path) -> bool:
    """Return whether ALTER SYSTEM has given a data directory such a setting; no other node has that file."""
    try:
        return bool(_ALTERED.search((data / "postgresql.auto.conf").read_text(encoding="utf-8", errors="replace")))
    except OSError:
        return False
