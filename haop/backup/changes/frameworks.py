"""Recognises the tables in which frameworks record their own work, by their names. Pure.

A framework writes a few rows there in commits of their own. Without those commits, a mistake cannot be undone whole.
"""

import re

_MIGRATIONS = re.compile(
    r"(.*_)?(migrations|migration_versions)|alembic_version|flyway_schema_history|databasechangelog|sequelizemeta"
    r"|__efmigrationshistory|goose_db_version",
    re.IGNORECASE,
)
CONTENT_TYPES = "django_content_type"  # a migration that renames a model updates its row
_REFILLED = {CONTENT_TYPES, "auth_permission", "django_site"}


def has_migrations(table: str) -> bool:
    """Return whether a table has a row for each applied migration.

    >>> [has_migrations(name) for name in ("django_migrations", "_prisma_migrations", "migrations", "immigrations")]
    [True, True, True, False]
    """
    return bool(_MIGRATIONS.fullmatch(table))


def is_refilled(table: str) -> bool:
    """Return whether Django's `flush` fills a table again after it has truncated it."""
    return table in _REFILLED


def is_bookkeeping(table: str) -> bool:
    return has_migrations(table) or is_refilled(table)
