"""The statements in the folders `sql/`, one a file, each of which runs in psql as it is."""

from functools import cache
from pathlib import Path
from typing import LiteralString


@cache
def query(name: str) -> LiteralString:
    """The text of `haop/postgres/sql/NAME.sql`; of "FEATURE/NAME", that of `haop/FEATURE/sql/NAME.sql`."""
    folder, _, file = name.rpartition("/")
    # The file travels with the package, so its text is as literal as this module's.
    return (Path(__file__).parents[1] / (folder or "postgres") / "sql" / f"{file}.sql").read_text(encoding="utf-8")
