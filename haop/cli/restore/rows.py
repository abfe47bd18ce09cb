"""`haop restore rows`, with the consents to further rows, and `haop backup changes --where`."""

import shlex
from dataclasses import replace
from itertools import chain

import typer

from haop.backup.changes import listing
from haop.backup.changes.model import Query
from haop.backup.identifiers import format_table_name
from haop.cli.dialogue import Terminal, prompt
from haop.cli.opening import open_cluster
from haop.cli.output import Result, changes, show, verbatim
from haop.cli.output import outcome as screen
from haop.cli.restore.consent import take_turn
from haop.cli.restore.rows_apply import conclude, warn_of
from haop.core.cluster import Cluster
from haop.errors import Degraded, Refused
from haop.model.text import one_line
from haop.restore.outcome import Kind, Verdict
from haop.restore.preflight import Preflight
from haop.restore.request import RowsRequest
from haop.restore.rows.chosen import history, restore, samples
from haop.restore.rows.chosen.choices import Choice, Choices
from haop.restore.rows.chosen.question import readable
from haop.restore.rows.chosen.remarks import without_parents
from haop.restore.rows.chosen.restore import Plan, Planner
from haop.restore.rows.prepare import Live
from haop.restore.sql_file import folder_option


def rows(ctx: typer.Context, request: RowsRequest, *, yes: bool, as_json: bool) -> None:
    """Bring back the rows that match a condition, with what belongs to them."""
    cluster, terminal = open_cluster(ctx), Terminal(yes)
    checks = Preflight(Kind.ROWS, terminal)
    if request.applies and not request.dry_run:
        terminal.confirm(one_line(f"Bring back rows of {request.table}?"), only_possible=True)
    turn = take_turn(ctx, cluster, terminal, "restore rows", dry_run=request.dry_run)
    plan, live, rows = _planned(cluster, request, terminal, checks)
    remarks = [*(each.remark for each in plan.offers), *plan.remarks]
    details = [f"add the column {one_line(column.summary)}" for column in plan.dropped]
    details += samples.lines(plan.entries)
    if request.dry_run or not plan.entries:
        for remark in remarks:
            checks.warned_of(remark)
        is_same = all(each.verdict is Verdict.NOTE for each in remarks)
        nothing = f"{rows}: already as in {plan.moment}" if is_same else f"no row of {rows} can return"
        if request.dry_run:
            first = f"bring back {rows}, as in {plan.moment}" if plan.entries else nothing
            show(screen.plan(checks, [first, *details]), as_json)
        else:
            checks.note(f"nothing was changed: {nothing}")
            show(screen.result(checks.outcome([])), as_json)
        return
    if plan.lacks_parents and request.applies and yes and not request.skips_conflicts:
        warn_of((each.remark for each in plan.offers), checks, terminal)
        raise without_parents(plan.offers)
    checks.note(f"the rows are those of {plan.moment}")
    prepared = restore.execute(cluster, plan, live, terminal)
    turn.close()
    warn_of(remarks, checks, terminal)
    conclude(
        cluster,
        live.work,
        prepared,
        checks,
        terminal,
        details=[f"The rows return as in {plan.moment}:", *(f"  {each}" for each in details)],
        applies=request.applies,
        skips_conflicts=request.skips_conflicts,
        as_json=as_json,
    )


def list_commits(ctx: typer.Context, query: Query, condition: str, *, as_json: bool) -> None:
    """List the commits that have changed or deleted the rows of the query's table which match a condition."""
    cluster, terminal, table = open_cluster(ctx), Terminal(), format_table_name(query.tables[0])
    default, haop = cluster.project.spec.database, ["haop", *folder_option(cluster.project)]
    query = replace(query, database=(database := query.database or default))
    found = history.find(cluster, database, table, condition, query.since, progress=terminal)
    if not found.is_whole:
        terminal.warn(
            "haop cannot follow the rows through a rewritten table or missing WAL, so the list may lack some commits",
            "for all commits of the table, leave out --where",
        )
    elsewhere = [] if database == default else ["--database", database]
    restore_rows = [*haop, "restore", "rows", table, "--where", condition, *elsewhere]
    ways = [
        "to bring the rows back with their dependent rows, or to choose one of their changes by its values:",
        verbatim(f"  {one_line(readable(shlex.join(restore_rows), condition))}"),
        "to name the commit, add: --before COMMIT",
    ]
    with listing.find(cluster, query, terminal) as listed:
        own = (each for each in listed.changes if each.commit.lsn.position in found.commits and not each.undone)
        text, document, exit_code = changes.listed(query, replace(listed, changes=own), default, shlex.join(haop))
        exit_code = exit_code if found.is_whole else Degraded.exit_code
        show(Result(chain(text, ways if found.commits else ()), document, exit_code), as_json)


def _planned(cluster: Cluster, request: RowsRequest, terminal: Terminal, checks: Preflight) -> tuple[Plan, Live, str]:
    """Return the plan, its live tables, and its rows in a sentence. Of several changes, the operator chooses one."""
    with restore.planning(cluster, request, terminal) as planner:
        if not (choices := planner.choices()):
            plan = _consented(planner, request, terminal)
            return plan, planner.check(plan, checks), one_line(planner.question.rows)
    choice = choices.only or _chosen(choices, terminal)
    assert choice.request
    for remark in choice.remarks:
        checks.warned_of(remark)
    return _planned(cluster, choice.request, terminal, checks)


def _chosen(choices: Choices, terminal: Terminal) -> Choice:
    """Show the changes, and ask which one was the mistake. There is no default, and --yes gives no answer."""
    terminal.announce("\n".join(choices.lines()))
    answers = {str(number): choice for number, choice in enumerate(choices.changes, 1) if choice.request}
    if terminal.assumes_yes or not (terminal.can_answer and answers):
        raise choices.refusal()
    while typed := prompt(f"Take back which change? ({', '.join(answers)}; Enter cancels)", default=""):
        if typed in answers:
            return answers[typed]
        terminal.announce(f"{typed!r} is not one of those numbers")
    raise Refused("no change was chosen; nothing was restored", hint=choices.refusal().hint)


def _consented(planner: Planner, request: RowsRequest, terminal: Terminal) -> Plan:
    """Return the plan, after a person has answered each of its offers. --yes consents to none."""
    consent, declined = request.consent, set[str]()
    plan = planner.plan(consent)
    while terminal.can_answer and not (terminal.assumes_yes or request.dry_run):
        open_offers = (
            each for each in plan.offers if each.consent not in declined and not getattr(consent, each.consent)
        )
        if not (offer := next(open_offers, None)):
            break
        # The answer holds for each run of deletes.
        notes = (f"Note: {one_line(each.remark.message)}.\n" for each in plan.offers if each.consent == offer.consent)
        if terminal.allows("".join(notes) + "Bring them back, too?"):
            consent = replace(consent, **{offer.consent: True})
            plan = planner.plan(consent)
        else:
            declined.add(offer.consent)
    return plan
