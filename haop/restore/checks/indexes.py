"""Do the indexes of the recovered data fit this machine? Pure.

The recovery has rebuilt those that do not, before any client could connect: see `templates/backup/indexes.sh`.
"""

from collections.abc import Iterator, Sequence

from haop.backup.index_repair import BrokenIndex, IndexRepair
from haop.errors import HaopError
from haop.model.hint import superuser_sql
from haop.model.text import abridged_list, counted
from haop.restore.outcome import Remark, Verdict


def of_architecture(repair: IndexRepair) -> Iterator[Remark]:
    """Report the indexes that depend on the processor, in data from another kind of machine."""
    _require_examined(repair)
    origin = f"the architecture {repair.architecture}" if repair.architecture else "an unknown architecture"
    if rebuilt := repair.rebuilt_for_architecture:
        yield Remark(Verdict.NOTE, f"the backup is of {origin}; {_rebuilt(rebuilt)}")
    yield from (_broken(each) for each in repair.broken if each.is_of_architecture)


def of_collations(repair: IndexRepair) -> Iterator[Remark]:
    """Report the indexes that this machine's C library or ICU sorts differently."""
    _require_examined(repair)
    if rebuilt := repair.rebuilt_for_collations:
        yield Remark(Verdict.NOTE, f"text sorts differently here ({', '.join(repair.collations)}); {_rebuilt(rebuilt)}")
    yield from (_broken(each) for each in repair.broken if not each.is_of_architecture)
    for table in repair.partitioned:
        message = f"{table} is partitioned by ranges of text, which sorts differently here"
        yield Remark(Verdict.UNKNOWN, message, "check that its rows are in the right partitions")


def _require_examined(repair: IndexRepair) -> None:
    if repair.unexamined:
        raise HaopError(f"the database {', '.join(repair.unexamined)} was not examined")


def _rebuilt(names: Sequence[str]) -> str:
    return f"rebuilt {counted(len(names), 'index', 'indexes')}: {abridged_list(names, len(names))}"


def _broken(index: BrokenIndex) -> Remark:
    # A search through the broken index would miss the very rows that are looked for.
    cause = "remove the duplicates, after SET enable_indexscan = off; SET enable_bitmapscan = off"
    command = superuser_sql(f"REINDEX INDEX {index.name}", database=index.database)
    return Remark(
        Verdict.MISSING,
        f"the index {index.name} of {index.database} could not be rebuilt, and may miss rows: {index.error}",
        f"{cause if index.has_duplicates else 'remove the cause'}; then: {command}; then: haop doctor",
    )
