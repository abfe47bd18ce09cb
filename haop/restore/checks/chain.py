"""Can the recovered rows be trusted? They cannot if they come from a chain of incremental backups."""

from collections.abc import Iterator

from haop.backup.recovery import Recovery
from haop.model.text import abridged_list
from haop.restore.outcome import Remark, Verdict

_ADVICE = "compare the tables with the application's own records, above all those that shrink and grow, such as queues"


def of_recovery(recovery: Recovery) -> Iterator[Remark]:
    """Report that a recovery combines a chain, and once it has run, the tables that differ from their indexes."""
    backup = recovery.choice.backup
    if not backup.parent:
        return
    yield Remark(
        Verdict.UNKNOWN,
        f"backup {backup.id} is incremental, and the WAL since its full backup is gone: PostgreSQL's incremental "
        "backups can have deleted rows, and can lack new ones",
        _ADVICE,
    )
    if tables := sorted(set(recovery.mismatched_tables)):
        message = f"these tables differ from their indexes, and have wrong rows: {abridged_list(tables, len(tables))}"
        yield Remark(Verdict.MISSING, message, "restore them from a full backup: haop backup list")
    elif recovery.has_compared_tables:
        yield Remark(Verdict.NOTE, "the tables agree with their B-tree indexes, which does not show every missed page")
