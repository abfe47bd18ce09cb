"""The end of `haop undo` and `haop restore rows`: the plan, the question, the run, and its conflicts."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack

from haop.cli.dialogue import Terminal
from haop.cli.output import outcome as screen
from haop.cli.output import show
from haop.cli.output import undo as results
from haop.cli.restore.consent import ask, leaving_the_file
from haop.core.cluster import Cluster
from haop.errors import HaopError, Refused
from haop.model.text import one_line
from haop.restore.outcome import Check, Remark, Verdict
from haop.restore.preflight import Preflight
from haop.restore.rows import finish
from haop.restore.rows.changes import Action
from haop.restore.rows.file import FOREIGN_KEYS_ONLY, Undo
from haop.restore.rows.prepare import Prepared
from haop.restore.rows.work import Work
from haop.restore.sql_file import psql_command
from haop.restore.tables import scratch


def warn_of(doubts: Iterable[Remark], checks: Preflight, terminal: Terminal) -> None:
    """Print what will not return, or may not, and record it for the outcome."""
    for doubt in doubts:
        terminal.warn(one_line(doubt.message), doubt.hint)
        checks.warned_of(doubt)


def conclude(
    cluster: Cluster,
    work: Work,
    prepared: Prepared,
    checks: Preflight,
    terminal: Terminal,
    *,
    details: Sequence[str] = (),
    applies: bool,
    skips_conflicts: bool,
    as_json: bool,
    on_done: Callable[[Undo], None] | None = None,
) -> None:
    """Show a prepared undo with its `details`, and run it or print the command that does. Exits with its code."""
    checked = [each for each in checks.remarks if each.verdict is Verdict.NOTE and each.check]
    warn_of(finish.doubts(work, prepared), checks, terminal)
    if not (undo := prepared.undo):
        show(screen.before_file(checks.outcome([]), [results.nothing(work)]), as_json)
        return
    finish.write_file(cluster, prepared, checks)
    command = psql_command(cluster.project, work.database, undo, prepared.file)
    effects = results.effects(work, undo, details)
    if not applies:
        scratch.release(cluster.project, undo.schema)
        show(
            screen.before_file(
                checks.outcome([], command), [*screen.remarks(checked), *effects, *results.run_it(command)]
            ),
            as_json,
        )
        return
    give_up = undo.drop_statement(has_run=False)
    with ExitStack() as ending, leaving_the_file(terminal, command, give_up, is_atomic=len(undo.parts) == 1):
        ending.callback(scratch.release, cluster.project, undo.schema)
        ask(
            terminal,
            [
                *effects,
                *(f"Note: {one_line(each.message)}." for each in checked),
                *[f"Note: {FOREIGN_KEYS_ONLY}."] * skips_conflicts,
            ],
            "Undo it now?",
        )
        done = finish.run(cluster, work, undo, checks, terminal, skips_conflicts=skips_conflicts)
        if done.is_stopped:
            conflicts = results.conflicts(undo, done)
            question = f"{conflicts}.\nNote: {FOREIGN_KEYS_ONLY}.\nSkip these conflicts, and undo the rest?"
            if terminal.assumes_yes or not terminal.allows(question):
                hint = (
                    "to leave those rows and values as they are, and undo the rest, repeat this command with "
                    f"--skip-conflicts; note that {FOREIGN_KEYS_ONLY}"
                )
                raise (HaopError if done.parts else Refused)(conflicts, hint=hint)
            done = finish.run(cluster, work, undo, checks, terminal, skips_conflicts=True)
    if on_done:
        on_done(undo)
    has_returned = any(each.has(Action.RETURN) for each in undo.changes)
    if has_returned and not any(each.check is Check.SNAPSHOT for each in checks.remarks):  # that has the command
        checks.note("files that the application has deleted with the rows, such as uploads, do not return")
    checks.note(f"the schema {undo.schema} has what the undo has removed, overwritten or skipped")
    drop = None if checks.is_amiss else f"when you no longer need those rows: {undo.drop_statement(has_run=True)}"
    show(screen.result(checks.outcome(done.counts, drop)), as_json)
