"""Keeps the variables that an image sets for its own clients away from haop's. Pure."""

from collections.abc import Collection, Sequence

# templates/common/lib.sh removes them for the scripts.
VARIABLES = (
    "PGAPPNAME", "PGCHANNELBINDING", "PGCLIENTENCODING", "PGDATABASE", "PGDATESTYLE", "PGGSSENCMODE", "PGHOST",
    "PGHOSTADDR", "PGPASSWORD", "PGPORT", "PGREQUIREAUTH", "PGSERVICE", "PGSSLCERT", "PGSSLKEY", "PGSSLMODE",
    "PGSSLNEGOTIATION", "PGSSLROOTCERT", "PGTARGETSESSIONATTRS", "PGTZ", "PGUSER",
)  # fmt: skip


def with_only(given: Collection[str], argv: Sequence[str]) -> tuple[str, ...]:
    """Return a command that runs `argv` without libpq's variables, except for those that the caller gives to it."""
    return ("env", *(f"-u{name}" for name in (*VARIABLES, "PGOPTIONS") if name not in given), *argv)
