"""The plans and results of `haop switchover`, `failover`, `rejoin` and `rebuild`."""

import time
from collections.abc import Sequence

from rich.text import Text

from haop.cli.output import Part, Result, styled
from haop.cli.output.console import ERR
from haop.cli.output.status import finding_text, findings_document
from haop.core.engines.base import EventCallback, Promotion, Salvage, Switch
from haop.model.finding import Finding


def switchover_summary(plan: Switch) -> str:
    return f"stop {plan.old}, promote {plan.new}, make {plan.old} its standby"


def switchover(plan: Switch, warnings: Sequence[Finding], waiting: Sequence[str] = (), *, done: bool) -> Result:
    text: list[Part] = [f"{plan.new} is primary, {plan.old} is its standby", *waiting]
    if not done:
        text = [f"plan: {switchover_summary(plan)}", *(styled(finding_text(each)) for each in warnings)]
    nodes = {"old_primary": plan.old, "new_primary": plan.new}
    return Result(text, {"schema": "haop.switchover/1", "done": done, **nodes, "findings": findings_document(warnings)})


def failover(plan: Promotion, *, done: bool) -> Result:
    document = {
        "schema": "haop.failover/1",
        "done": done,
        "new_primary": plan.node,
        "fence": plan.fence,
        "old_primary": plan.fence[0] if len(plan.fence) == 1 else None,
        "risk": plan.risk,
        "skipped_ids": plan.skipped_ids,
        "salvaged": [_salvage_document(each) for each in plan.salvaged],
    }
    if not done:
        return Result([f"plan: {failover_summary(plan)}"], document)
    lines = [f"{plan.node} is primary", *_next_steps(plan)]
    if plan.skip_failure:  # The command ends with that error, and its document.
        return Result(lines)
    return Result(lines, document, 0 if plan.confirmed else 3)


def standby(schema: str, node: str, plan: str, decision: str | None, *, done: bool) -> Result:
    """Return the result of a rejoin or a rebuild."""
    document = {"schema": schema, "done": done, "node": node, "plan": plan, "decision": decision}
    return Result([f"{node}: {decision}" if done else f"plan: {plan}"], document)


def failover_summary(plan: Promotion) -> str:
    if plan.reinstated:
        return f"make {plan.node} primary again{'' if plan.confirmed else ', without the writes of later primaries'}"
    if plan.without:
        return f"give up {' and '.join(plan.without)}, then promote {plan.node}"
    standby, sooner = plan.node, plan.ready_sooner
    if sooner:
        standby = f"{sooner}, or {plan.node} if {sooner} lacks WAL after salvage"
    return f"fence {', '.join(plan.fence)}, then promote {standby}" if plan.fence else f"promote {standby}"


def event_printer() -> EventCallback:
    """Return a callback that prints each event on standard error, with the seconds since the command's start."""
    started = time.monotonic()

    def print_event(event: str, node: str) -> None:
        ERR.print(Text.assemble((f"+{time.monotonic() - started:.2f}", "dim"), f" {node} {event}"))

    return print_event


def _next_steps(plan: Promotion) -> list[str]:
    """Return the result of the salvage, and the command that makes each fenced node a standby."""
    damaged = {each.node for each in plan.salvaged if each.damaged}
    commands = {node: "rebuild" if node in damaged else "rejoin" for node in plan.fence}
    lost = [] if plan.confirmed else [f"lost: {plan.loss}; see haop status"]
    skipped = ["the sequences have skipped ahead, so that no lost id is issued again"] if plan.skipped_ids else []
    return [*plan.salvage_summaries, *lost, *skipped] + [
        f"make {node} a standby: haop {command} {node}" for node, command in commands.items()
    ]


def _salvage_document(salvage: Salvage) -> dict[str, object]:
    return {
        "node": salvage.node,
        "from_lsn": str(salvage.begin),
        "to_lsn": str(salvage.reached),
        "bytes": salvage.bytes,
        "seconds": salvage.seconds,
        "complete": salvage.complete,
        "missing_bytes": salvage.missing_bytes,
        "missing_from_lsn": None if salvage.complete else str(salvage.reached),
        "missing_to_lsn": None if salvage.complete or not salvage.end else str(salvage.end),
        "trouble": salvage.trouble,
    }
