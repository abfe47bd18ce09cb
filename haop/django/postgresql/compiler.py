"""Repeats a read whose server was lost; without a primary, on a standby. Writes are never repeated."""

from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from types import GeneratorType
from typing import Any

import psycopg
from django.db import connections
from django.db.backends.postgresql import compiler
from django.db.backends.postgresql.compiler import (  # noqa: F401 - Django looks for them here
    SQLDeleteCompiler,
    SQLInsertCompiler,
    SQLUpdateCompiler,
)
from django.db.models.sql.constants import GET_ITERATOR_CHUNK_SIZE
from django.db.utils import InterfaceError, OperationalError

from haop.django import reading

# Errors that may mean a lost connection; when a cursor is closed, Django raises psycopg's error.
_CONNECTION_ERRORS = (OperationalError, InterfaceError, psycopg.OperationalError)


class _RetriesReads:
    """A mixin for compilers that retries reads."""

    using: str | None
    connection: Any

    def execute_sql(self, *args: Any, **kwargs: Any) -> Any:
        """Execute the query, as Django does; repeat the read where that is safe.

        Each alias is retried at most twice: a standby that is being promoted may cancel a query that it has just begun.
        """
        retried: list[str] = []
        while True:
            self.connection.next_is_read = True
            try:
                result = super().execute_sql(*args, **kwargs)  # type: ignore[misc]
                size = kwargs.get("chunk_size", GET_ITERATOR_CHUNK_SIZE)
                return _with_first_chunk(result, size) if isinstance(result, GeneratorType) else result
            except _CONNECTION_ERRORS as error:
                excluded = {alias for alias in retried if retried.count(alias) > 1}
                if (alias := reading.alias_for_retry(self.connection, error, excluded)) is None:
                    raise
            finally:
                self.connection.next_is_read = False
            retried.append(alias)
            self.using, self.connection = alias, connections[alias]


def _with_first_chunk(chunks: Any, size: int) -> Iterator[Any]:
    """Fetch the first chunk now: the query can be repeated only until the application has a row."""
    first = next(chunks, None)
    if first is not None and len(first) == size:
        return chain((first,), chunks)
    with suppress(psycopg.OperationalError):  # all rows are fetched
        chunks.close()
    return iter(() if first is None else (first,))


class SQLCompiler(_RetriesReads, compiler.SQLCompiler):
    """Compiles queries for lists and single rows."""


class SQLAggregateCompiler(_RetriesReads, compiler.SQLAggregateCompiler):
    """Compiles aggregate queries, such as counts and sums."""
