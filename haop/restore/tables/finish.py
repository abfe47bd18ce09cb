"""Moves restored tables back, and records what has not returned with them."""

from collections.abc import Sequence

from haop.core.cluster import Cluster
from haop.core.project.audit import audited
from haop.model.text import abridged_list
from haop.restore import apply
from haop.restore.outcome import Remark, Verdict
from haop.restore.preflight import Preflight
from haop.restore.tables.restore import RestoredTables
from haop.system.progress import Progress

# Kinds of `5_left_out.sql` that lose nothing; and that which the live database may still have.
_HARMLESS = {"rows of materialized views (computed again)", "tablespaces"}
_LARGE_OBJECTS = "large objects"
_UNLOGGED = "rows of unlogged tables"


def move_back(cluster: Cluster, database: str, restored: RestoredTables, checks: Preflight, progress: Progress) -> None:
    """Run the move back, in one transaction.

    Raises:
        HaopError: it has failed, and the copies are still in their new schema.
    """
    plan, schema = restored.move_back, restored.manifest.schemas[0]
    assert plan
    with audited(cluster.project, "restore table") as outcome, progress.step("move the tables back") as say:
        applied = apply.run(cluster, database, plan, restored.transaction, schema, say=say)
        outcome.detail = f"moved back from {schema} of {database}"
    for warning in applied.warnings:
        message, _, hint = warning.message.partition("\n")
        checks.missing(message, hint or warning.hint)
    for kind, names in plan.left_out.items():
        message = _not_restored(kind, names)
        if kind in _HARMLESS:
            checks.note(message)
        elif kind == _LARGE_OBJECTS:
            checks.unknown(message, "if they were deleted too, take them from a copy: haop copy FOLDER")
        elif kind != _UNLOGGED:  # `record_gaps` has those
            checks.missing(message, "create what you need of these again, as your migrations do")


def record_gaps(restored: RestoredTables, checks: Preflight) -> None:
    """Record the rows that the copies lack, and the dropped objects whose copies cannot move back."""
    for table, _ in restored.tables:
        if table.asked and table.gaps:
            checks.missing(f"{table.former_name} lacks the rows of {abridged_list(table.gaps, len(table.gaps))}")
    if names := restored.left_out.get(_UNLOGGED):
        checks.warned_of(Remark(Verdict.MISSING, _not_restored(_UNLOGGED, names)))
    for original in restored.originals:
        checks.note(f"{original.copy.former_name} exists, and was left as it is")
    present = {each.copy.key for each in restored.originals}
    for each in restored.moves.staying:
        if each.renamed_to:
            checks.warned_of(Remark(Verdict.MISSING, f"{each.former_name} still has its new name {each.renamed_to}"))
        elif each.key not in present:
            message = f"{each.former_name} is not back in its place; its copy is {each.schema}.{each.name}"
            checks.warned_of(Remark(Verdict.MISSING, message))


def _not_restored(kind: str, names: Sequence[str]) -> str:
    return f"not restored: {kind}: {abridged_list(names, len(names))}"
