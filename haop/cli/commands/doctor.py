"""doctor: find problems, explain them, and fix the safe ones."""

from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli.options import JsonOption, YesOption, load_project

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from haop.doctor.examination import Examination, Treated
    from haop.doctor.fixes import Fix
    from haop.project import Project


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.command()(doctor)


def doctor(
    ctx: typer.Context,
    fix: Annotated[
        bool, typer.Option("--fix", help="Fix what is safe to fix, then check again. Asks before it drops a slot.")
    ] = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Find problems, and explain how to fix them.

    Checks project, machine, servers and containers. Changes nothing without --fix. Also works while the cluster is
    down: checks that cannot run are listed as not examined, with the reason, and never count as passed. Over several
    hosts it also prints the firewall rules that each host needs.

    \b
    Columns:
      severity  error: affects clients now, or at the next failure; warning: less than configured; info
      code      name of the check, the same in --json
      why       why the check matters, and where the problem was found
      fix       what to do

    \b
    --fix changes only the following, and records each change in haop events:
      file modes of .env and of secrets; missing lines in .gitignore; an outdated stack/ without manual edits;
      the restart policy of a fenced container; missing slots; slots that belong to no node (asks, or --yes);
      etcd's NOSPACE alarm

    \b
    Exit codes: 0 no errors, 3 errors, 4 no primary or two primaries.

    \b
    Examples:
      haop doctor
      haop doctor --fix --yes
      haop doctor --json | jq '.checks[] | select(.outcome == "found")'
    """
    from haop.cli.output import doctor as doctor_report
    from haop.cli.output.console import OUT, print_json
    from haop.doctor.examination import examine
    from haop.project import locks, moved

    project = load_project(ctx)
    moved.require_here(project, "doctor")
    if fix:  # before the examination: another haop command could be changing what is examined
        ctx.with_resource(locks.held(project, "doctor --fix"))
    examination = examine(project)
    examination, done = _fix(project, examination, assume=yes) if fix else (examination, ())
    if as_json:
        print_json(doctor_report.document(examination, done))
    else:
        OUT.print(doctor_report.report(examination))
        for text in doctor_report.firewall(examination):
            typer.echo(text)
    raise typer.Exit(doctor_report.exit_code(examination))


def _fix(project: "Project", before: "Examination", *, assume: bool) -> "tuple[Examination, Sequence[Treated]]":
    """Apply the safe fixes and print each; returns a new examination, and the fixes."""
    from haop.cli.output import doctor as doctor_report
    from haop.cli.output.console import ERR
    from haop.doctor.examination import treat

    def report(treated: "Treated") -> None:
        ERR.print(doctor_report.treated(treated), soft_wrap=True)

    return treat(project, before, may=_consent(assume=assume), tell=report)


def _consent(*, assume: bool) -> "Callable[[Fix], bool]":
    """Decides whether a fix is applied: a fix with a question needs --yes, or a yes on a terminal."""
    import sys

    def may(fix: "Fix") -> bool:
        if not fix.question or assume:
            return True
        return sys.stdin.isatty() and typer.confirm(fix.question, err=True)

    return may
