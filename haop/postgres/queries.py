"""The statements in `sql/`, one a file, each of which runs in psql as it is."""

from functools import cache
from pathlib import Path
from typing import LiteralString


@cache
def query(name: str) -> LiteralString:
    """The text of `sql/<name>.sql`."""
    # The file travels with the package, so its text is as literal as this module's.
    return (Path(__file__).parent / "sql" / f"{name}.sql").read_text(encoding="utf-8")


def checkpoints(major: int) -> str:
    """The name of the query that counts them on that version."""
    return "checkpoints_17" if major >= 17 else "checkpoints_15"


def together(**queries: str) -> str:
    """One statement: the rows of each query as JSON, in an object; null without rows."""
    parts = (f"'{key}', (SELECT json_agg(r) FROM ({query(name)}) AS r)" for key, name in queries.items())  # noqa: S608
    return f"SELECT json_build_object({', '.join(parts)})"
