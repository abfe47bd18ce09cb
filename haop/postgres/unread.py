"""Why a table could not be read on a node: the driver's error as an answer."""

import psycopg

from haop.model.checking import NotRead, Unreadable
from haop.postgres.errors import reason

GONE = {"42P01", "3F000"}  # undefined_table, invalid_schema_name
_DAMAGED = {"XX001", "XX002", "58P01", "58030"}  # data_corrupted, index_corrupted, undefined_file, io_error
_REASONS = {
    "55P03": "lock timeout: another session is using the table",
    "40001": "the query was cancelled because it blocked replay",
    "42704": "this minor version has CVE-2024-7348 (a view can replace the table that is read): update PostgreSQL",
    "57014": "the query was cancelled because another session was waiting for the table",
}


def answer(error: psycopg.Error, *, primary: bool) -> Unreadable | NotRead:
    """A table that is missing only on a standby means damage; on the primary it was dropped."""
    if error.sqlstate in _DAMAGED or (error.sqlstate in GONE and not primary):
        return Unreadable(describe(error))
    return NotRead(describe(error))


def describe(error: psycopg.Error) -> str:
    """The reason in one line."""
    return _REASONS.get(error.sqlstate or "") or reason(error)
