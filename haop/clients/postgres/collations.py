"""The query for the indexes that depend on a collation."""

from haop.clients.postgres.connection import query


def used_collations_query() -> str:
    """Return `used_collations.sql`, ready to run."""
    return query("used_collations").replace("{hypertables}", query("hypertables").rstrip()).rstrip()
