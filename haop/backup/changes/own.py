"""Recognises haop's own databases and schemas, whose changes are no mistakes. Pure."""

import re

from haop.agent import maintenance

_SCHEMA = re.compile(r"haop_drill|restored_\d{8}_\d{6}(_\d+)?")


def is_own(database: str | None, schema: str | None) -> bool:
    """Return whether a database or schema is haop's own: for maintenance, a drill or restored tables."""
    return database == maintenance.DATABASE or bool(schema and _SCHEMA.fullmatch(schema))
