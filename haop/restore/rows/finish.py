"""Runs a prepared undo, and records what it has left."""

from collections.abc import Iterator
from dataclasses import dataclass

from haop.backup.identifiers import format_table_name
from haop.core.cluster import Cluster
from haop.core.project.audit import audited
from haop.restore import apply
from haop.restore.outcome import Remark, Verdict
from haop.restore.preflight import Preflight
from haop.restore.rows import file
from haop.restore.rows.conflicts import keys_to_parents
from haop.restore.rows.file import Undo
from haop.restore.rows.prepare import Prepared
from haop.restore.rows.work import Work
from haop.system.progress import Progress

_SAME_ROWS = (
    "if its ids still mean the same rows, as after a reload of that table: drop the foreign keys that refer to it, "
    "repeat this command, run the undo, and add the keys again"
)


@dataclass(frozen=True, slots=True)
class Undone:
    """The result of one run of an undo."""

    is_stopped: bool  # by conflicts, so that no row has changed
    conflicts: list[str]  # the tables that list them
    counts: list[str]  # a sentence for each table that has changed


def doubts(work: Work, prepared: Prepared) -> Iterator[Remark]:
    """Yield what an undo will not bring back, and where it may take a new row for a lost one."""
    yield from prepared.remarks
    if not (undo := prepared.undo):
        return
    keys = [key for each in undo.changes for key in keys_to_parents(each)]
    for tables, what in (
        (undo.reuse.created, "was created since"),
        (undo.reuse.restarted, "has lost rows since and may have issued their ids again"),
    ):
        if names := sorted({key.parent for key in keys if key.parent_root in tables}):
            message = f"{', '.join(names)} {what}, so rows that would refer to it again are conflicts"
            yield Remark(Verdict.NOTE, message, _SAME_ROWS)
    if names := [*map(format_table_name, undo.reuse.doubtful)]:
        message = (
            f"{', '.join(names)} has lost rows since; if new rows got their keys, as after setval or from a fixture, "
            "the undo would take those new rows for the lost ones"
        )
        hint = "compare with the earlier rows, best before the undo: " + work.table_restore(names)
        yield Remark(Verdict.UNKNOWN, message, hint)


def run(
    cluster: Cluster, database: str, undo: Undo, checks: Preflight, progress: Progress, *, skips_conflicts: bool
) -> Undone:
    """Run the undo in one transaction. Conflicts stop it, unless it `skips_conflicts`.

    Raises:
        HaopError: it has failed, and no row has changed.
    """
    transaction = file.transaction(undo, cluster.project.spec.postgres, skips_conflicts=skips_conflicts)
    with audited(cluster.project, "restore table") as outcome, progress.step(f"undo {undo.title}") as say:
        applied = apply.run(cluster, database, undo, transaction, undo.schema, say=say)
        is_stopped = "undone" not in applied.tables
        outcome.detail = f"undo of {undo.title} in {database}: {'conflicts' if is_stopped else 'applied'}"
    names = (f"{each.stem}_conflicts" for each in undo.changes)
    conflicts = [format_table_name((undo.schema, name)) for name in names if name in applied.tables]
    if is_stopped:
        return Undone(is_stopped, conflicts, [])
    for warning in applied.warnings:
        checks.unknown(warning.message, warning.hint)
    if conflicts:
        hint = f"copy the rows and values that you need from {', '.join(conflicts)}"
        checks.missing("the rows and columns that conflict with later work were skipped, and are not undone", hint)
    # The file's own sentences have the counts: to read them from its tables could run the owner's code.
    tables = tuple(f"{each.table}: " for each in undo.changes)
    said = (each.message for each in applied.notices if not each.is_warning)
    return Undone(
        is_stopped, conflicts, [each for each in said if each.startswith(tables) and each.endswith("removed")]
    )
