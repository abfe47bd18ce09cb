"""Writes the file of a prepared undo, runs it, and records what it has left."""

import json
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from haop.backup.identifiers import format_table_name
from haop.core.cluster import Cluster
from haop.core.project.audit import audited
from haop.errors import HaopError
from haop.model.text import abridged_list, counted, one_line
from haop.restore import apply
from haop.restore.apply import Applied
from haop.restore.outcome import Remark, Verdict
from haop.restore.preflight import Preflight
from haop.restore.rows import file
from haop.restore.rows.conflicts import keys_to_parents
from haop.restore.rows.file import Undo
from haop.restore.rows.prepare import Prepared
from haop.restore.rows.work import Work
from haop.system import private_files
from haop.system.progress import Progress

_NAMED = 10  # more partitions of one table are added up, and more tables or reasons are left out
_COUNTS = re.compile(r"(.+): (\d+) returned, (\d+) changed back, (\d+) removed", re.DOTALL)
_SAME_ROWS = (
    "if its ids still mean the same rows, as after a reload of that table: drop the foreign keys that refer to it, "
    "repeat this command, run the undo, and add the keys again"
)


@dataclass(frozen=True, slots=True)
class Undone:
    """The result of one run of an undo."""

    is_stopped: bool  # by conflicts
    parts: int  # that are done; a stopped undo has some only if a conflict did not show before
    conflicts: str  # their reasons and numbers, and the tables that list them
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


def write_file(cluster: Cluster, prepared: Prepared, checks: Preflight) -> None:
    """Write the SQL file, which also reports what the checks have found missing or unknown."""
    assert prepared.undo
    outcome = checks.outcome([])
    amiss = [one_line(remark.message) for remark in outcome.remarks if remark.verdict is not Verdict.NOTE]
    text = file.render(prepared.undo, cluster.project.spec.postgres, amiss)
    private_files.ensure_folder(prepared.file.parent)
    private_files.write(prepared.file, text)


def run(
    cluster: Cluster, work: Work, undo: Undo, checks: Preflight, progress: Progress, *, skips_conflicts: bool
) -> Undone:
    """Run the undo. Conflicts stop it, unless it `skips_conflicts`.

    Raises:
        HaopError: it has failed. No row has changed, unless the message says so.
    """
    with audited(cluster.project, "restore table") as outcome, progress.step(f"undo {undo.title}") as say:
        applied, parts = _run_steps(cluster, work.database, undo, say, skips_conflicts=skips_conflicts)
        is_stopped = parts < len(undo.parts)
        outcome.detail = f"undo of {undo.title} in {work.database}: {'conflicts' if is_stopped else 'applied'}"
    summaries = _summaries(undo, applied)
    reasons, tables = _reasons(work, undo, summaries), [format_table_name((undo.schema, name)) for name in summaries]
    listed = abridged_list(tables[:_NAMED], len(tables))
    if is_stopped:
        return Undone(is_stopped, parts, f"{reasons}; see {listed}", [])
    for warning in applied.warnings:
        checks.unknown(warning.message, warning.hint)
    if any(summary["lost"] for summary in summaries.values()):
        hint = f"copy the rows and values that you need from {listed}"
        checks.missing(f"these conflicts were skipped, and are not undone: {reasons}", hint)
    elif summaries:
        checks.note(f"these rows keep their later times, and all else in them is undone: {reasons}")
    counts = [*_counts(work, undo, applied)]
    if objects := undo.large_objects:
        counts.append(f"large objects: {len(objects.ids)} returned")
    return Undone(is_stopped, parts, "", counts)


def _run_steps(
    cluster: Cluster, database: str, undo: Undo, say: Callable[[str], None], *, skips_conflicts: bool
) -> tuple[Applied, int]:
    """Run the transactions until conflicts stop one. Return what they said and left, and how many parts are done."""
    steps = file.steps(undo, cluster.project.spec.postgres, skips_conflicts=skips_conflicts)
    applied, notices = Applied([], {}), []
    for trial in () if skips_conflicts else steps.trials:
        applied = apply.run(cluster, database, undo, trial, undo.schema, say=say)
    if _summaries(undo, applied):
        return applied, 0
    for transaction in steps.large_objects:
        apply.run(cluster, database, undo, transaction, undo.schema, say=say)
    for number, transaction in enumerate(steps.parts):
        try:
            applied = apply.run(cluster, database, undo, transaction, undo.schema, say=say)
        except HaopError as error:
            if not number:
                raise
            consequence = f", so {file.progress_made(undo, number)}"
            reason = error.message.removesuffix(", so nothing was changed").removesuffix(consequence)
            raise HaopError(reason + consequence, hint=error.hint) from error
        if file.marker(undo, number) not in applied.tables:
            return applied, number
        notices += applied.notices
    return Applied(notices, applied.tables), len(steps.parts)


def _summaries(undo: Undo, applied: Applied) -> dict[str, Any]:
    """Return the results of `writes.count_conflicts`, by the names of the tables of conflicts."""
    names = (f"{changes.stem}_conflicts" for changes in undo.changes)
    return {name: json.loads(comment) for name in names if (comment := applied.tables.get(name))}


def _reasons(work: Work, undo: Undo, summaries: Mapping[str, Any]) -> str:
    rows = Counter[tuple[str, str]]()
    for changes in undo.changes:
        for reason, count in summaries.get(f"{changes.stem}_conflicts", {}).get("reasons", {}).items():
            rows[changes.table.root_name(work.tables), reason] += count
    texts = [f"{counted(count, 'row')} of {name} ({reason})" for (name, reason), count in rows.most_common()]
    return one_line(abridged_list(texts[:_NAMED], len(texts)))


def _counts(work: Work, undo: Undo, applied: Applied) -> Iterator[str]:
    """Yield the counts of the file's own sentences: to read them from its tables could run the owner's code."""
    roots = {str(changes.table): changes.table.root_name(work.tables) for changes in undo.changes}
    by_root = defaultdict[str, list[re.Match[str]]](list)
    for notice in applied.notices:
        if not notice.is_warning and (match := _COUNTS.fullmatch(notice.message)):
            by_root[roots.get(match[1], match[1])].append(match)
    for root, matches in by_root.items():
        if len(matches) <= _NAMED:
            yield from (match[0] for match in matches)
        else:
            returned, changed, removed = (sum(int(match[group]) for match in matches) for group in (2, 3, 4))
            yield f"{root}: {returned} returned, {changed} changed back, {removed} removed"
