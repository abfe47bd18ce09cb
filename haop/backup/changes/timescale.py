"""Recognises the tables that TimescaleDB keeps for its hypertables, by their names. Pure."""

import re

from haop.backup.changes.model import TableName

_CHUNK = re.compile(r".+_\d+_chunk")
_COMPRESSED = re.compile(r"compress_.+_\d+_chunk|_compressed_hypertable_\d+|.+_\d+_chunk_compressed")  # the last: 2.29
_CATALOG_SCHEMAS = {"_timescaledb_catalog", "_timescaledb_config"}


def is_chunk(child: TableName) -> bool:
    """Return whether an inheritance child is a chunk. Its schema and the beginning of its name can be chosen."""
    return bool(_CHUNK.fullmatch(child[1]))


def is_compressed(table: TableName) -> bool:
    """Return whether a table holds the compressed rows of another table, with which it is altered and dropped."""
    return is_internal(table) and bool(_COMPRESSED.fullmatch(table[1]))


def is_internal(table: TableName) -> bool:
    """Return whether a relation is a chunk in its default schema, or another helper of TimescaleDB."""
    return table[0] == "_timescaledb_internal"


def is_catalog(table: TableName) -> bool:
    """Return whether a table belongs to TimescaleDB's own catalog or configuration."""
    return table[0] in _CATALOG_SCHEMAS
