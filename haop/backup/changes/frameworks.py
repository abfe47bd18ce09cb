"""Recognises the tables in which frameworks record their own work, by their names. Pure.

A framework writes a few rows there in commits of their own. Without those commits, a mistake cannot be undone whole.
"""

_MIGRATIONS = {
    "django_migrations", "alembic_version", "_prisma_migrations", "schema_migrations", "migrations", "knex_migrations",
    "__drizzle_migrations", "SequelizeMeta", "flyway_schema_history", "databasechangelog", "__EFMigrationsHistory",
    "doctrine_migration_versions", "goose_db_version",
}  # fmt: skip
CONTENT_TYPES = "django_content_type"  # a migration that renames a model updates its row
_REFILLED = {CONTENT_TYPES, "auth_permission", "django_site"}


def has_migrations(table: str) -> bool:
    """Return whether a table has a row for each applied migration."""
    return table in _MIGRATIONS


def is_refilled(table: str) -> bool:
    """Return whether Django's `flush` fills a table again after it has truncated it."""
    return table in _REFILLED


def is_bookkeeping(table: str) -> bool:
    return has_migrations(table) or is_refilled(table)
