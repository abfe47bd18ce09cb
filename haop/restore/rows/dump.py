"""Reads tables or large objects from a recovered copy, with `table` of `backup.sh`."""

from collections.abc import Callable, Collection, Iterator
from contextlib import closing, contextmanager
from dataclasses import fields

from haop.backup.recovery import Recovery, Unneeded
from haop.clients.postgres.connection import query
from haop.restore.rows.reuse import files_query, steps_query
from haop.restore.rows.tables import members_query, oid_list
from haop.restore.tables.manifest import Manifest, TableDump

_READER = "haop_rows_reader"  # a role of the copy
# Linux allows 128 KiB for an argument. The further arguments become the lines of this file.
_RUN_FURTHER_ARGUMENTS = "\\set file :folder/live\n\\i :file"


def of_tables(
    roots: Collection[int], only: Collection[int] | None, watched: Collection[int], *, lists_large_objects: bool
) -> str:
    """Return the script that prints the rows of `roots`, or of `only` some partitions, and the marks of `watched`."""
    return query("restore/rows/dump").format(
        members=members_query(roots, only),
        files=files_query(watched),
        steps=steps_query(watched),
        lists_large_objects=lists_large_objects,
    )


def of_large_objects(ids: Collection[int]) -> str:
    """Return the script that prints these large objects."""
    return query("restore/rows/dump_large_objects").format(ids=oid_list(ids))


@contextmanager
def recovered(
    recovery: Recovery, database: str, script: str, without: Unneeded | None, say: Callable[[str], None]
) -> Iterator[TableDump]:
    """Recover a copy, run the script there, and yield its output.

    The recovery may take hours, and a connection that is idle for so long may be lost.
    """
    manifest = ", ".join(f"'{field.name}'" for field in fields(Manifest))
    lines = query("restore/rows/in_copy").format(script=script, manifest=manifest).splitlines()
    with closing(
        recovery.run(say, "table", database, _READER, "{}", _RUN_FURTHER_ARGUMENTS, *lines, without=without)
    ) as pieces:
        yield TableDump(pieces)
