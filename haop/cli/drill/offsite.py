"""drill restore --offsite."""

from dataclasses import fields

import typer

from haop.cli.dialogue import Terminal
from haop.cli.drill.run import RunOptions
from haop.cli.opening import open_cluster, open_file_stack
from haop.cli.output import Result, show, styled
from haop.errors import HaopError, Refused

# It breaks nothing, so it needs neither --yes nor --allow-production; scripts may pass them to every drill.
_OPTIONS = {"yes", "as_json", "output", "allow_production", "approved_by", "ticket", "reason"}


def drill(ctx: typer.Context, options: RunOptions, *, all_stacks: bool) -> None:
    """Run the drill. It takes no lock of the cluster: a real restore must be able to begin at any moment."""
    from haop.backup.store import recovery_file
    from haop.cli.output import offsite_drill as results
    from haop.drills import outputs
    from haop.restore.drill import history, run, summary

    for each in fields(options):
        if each.name not in _OPTIONS and getattr(options, each.name) != each.default:
            option = f"--{each.name.replace('_', '-')}"
            raise Refused(f"--offsite runs once, without test clients, and takes no {option}", hint="leave it out")
    outputs.check(options.output)
    options.check()
    if all_stacks:
        from haop.cli.machine.backup import drill as drill_machine

        if options.output or options.approved_by or options.ticket or options.reason:
            raise Refused("--all writes no report of its own", hint="for a report, run the drill in a stack's folder")
        drill_machine(as_json=options.as_json)
        return
    if stack := open_file_stack(ctx):
        from haop.machine.drill import of_stack

        report, page = of_stack(stack, Terminal()), None
    else:
        cluster = open_cluster(ctx)
        occasion = run.Occasion(approved_by=options.approved_by, ticket=options.ticket, reason=options.reason)
        report = run.drill(cluster, recovery_file.stored(cluster.project), occasion, Terminal())
        page = history.page_of(cluster.project, report)
    show(results.report(report, page), options.as_json)
    for file in options.output or ():
        try:
            file.write_text(summary.WRITERS[file.suffix](report), encoding="utf-8")
        except OSError as error:
            raise HaopError(f"cannot write {file}: {error.strerror}", hint="the reports are in .haop/drills") from error
        show(Result([styled(f"written: {file}", "dim")]), options.as_json)
    if code := results.EXIT_CODES[report.verdict]:
        raise typer.Exit(code)
