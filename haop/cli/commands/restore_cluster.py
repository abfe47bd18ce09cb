"""Carries out `haop restore cluster` and `haop copy`."""

import typer

from haop.cli.dialogue import Terminal, warn_of_variables
from haop.cli.opening import Reads, enter_project, open_cluster
from haop.cli.output import Result, show
from haop.cli.output import cluster as results
from haop.cli.output import outcome as screens
from haop.cli.policy import Policy
from haop.core.cluster import Cluster
from haop.core.operations import desired_configuration, heal
from haop.core.operations.status import Assessment
from haop.core.state.records.begun_restore import BegunRestore
from haop.errors import Refused
from haop.model.hint import only_up
from haop.restore import cluster as whole
from haop.restore import copy as staging
from haop.restore import install, nodes
from haop.restore.outcome import Kind
from haop.restore.preflight import Preflight
from haop.restore.request import ClusterRequest, CopyRequest, NodesRequest


def cluster(ctx: typer.Context, request: ClusterRequest, locks_as: Policy, *, yes: bool, as_json: bool) -> None:
    """Take the cluster back, or restore its lost nodes. `locks_as` is the policy of `haop up`, for the latter."""
    present = Cluster.of(desired_configuration.applied_project(enter_project(ctx)))
    is_repeated = whole.is_interrupted(present.project) and not nodes.are_lost(present)
    if is_repeated and (begun := install.earlier_call(present.project, request.source)) and begun.has_data:
        _go_on(ctx, begun, locks_as, dry_run=request.dry_run, yes=yes, as_json=as_json)
        return
    if of_nodes := nodes.instead_of(request, present):
        _lost_nodes(ctx, of_nodes, locks_as, yes=yes, as_json=as_json)
        return
    terminal = Terminal(yes)
    checks = Preflight(Kind.CLUSTER, terminal)
    opened = open_cluster(ctx, changing=None if request.dry_run else "restore")
    if is_repeated and not request.dry_run:
        whole.start_interrupted(opened, terminal)
    plan = whole.plan(opened, request, checks, terminal)
    if request.dry_run:
        show(screens.plan(checks, [str(plan)]), as_json)
        return
    assessment = whole.restore(opened, plan, checks, terminal)
    show(_result(opened, assessment, install.summary(plan.recovery), checks), as_json)


def _go_on(
    ctx: typer.Context, begun: BegunRestore, locks_as: Policy, *, dry_run: bool, yes: bool, as_json: bool
) -> None:
    """Complete a restore that was interrupted after it had activated its data."""
    terminal = Terminal(yes)
    checks = Preflight(Kind(begun.kind), terminal)
    if dry_run:
        line = f"go on with the interrupted restore of {begun.summary}; what was written since that restore stays"
        show(screens.plan(checks, [line]), as_json)
        return
    opened = open_cluster(ctx, changing="up", locks_as=locks_as)
    assessment = whole.go_on(opened, begun, checks, terminal)
    show(_result(opened, assessment, begun.summary, checks), as_json)


def _lost_nodes(ctx: typer.Context, request: NodesRequest, locks_as: Policy, *, yes: bool, as_json: bool) -> None:
    """Restore a cluster whose nodes have no data."""
    terminal = Terminal(yes)
    checks = Preflight(Kind.FROM_BACKUP, terminal)
    if request.dry_run:
        _, lines = nodes.plan(open_cluster(ctx, reads=Reads.FOLDER_IF_LOST), request, terminal)
        show(screens.plan(checks, [*lines, "the WAL, the room and the indexes are checked by the restore"]), as_json)
        return
    opened = open_cluster(ctx, changing="up", replacing=True, reads=Reads.FOLDER, locks_as=locks_as)
    show(results.before_first_up(opened.project))
    warn_of_variables(opened.project)
    heal.confirm_repair(opened, terminal)
    show(results.before_up(opened))
    if opened.project.spec.follows:
        raise Refused("a follower gets its data from the other machine, and not from backups", hint=only_up())
    done = nodes.restore(opened, _confirmed(opened, request, terminal), checks, terminal)
    show(_result(done.cluster, done.assessment, done.summary, checks), as_json)


def copy(ctx: typer.Context, request: CopyRequest, *, yes: bool, as_json: bool) -> None:
    """Restore the cluster into a new project."""
    terminal = Terminal(yes)
    checks = Preflight(Kind.COPY, terminal)
    done = staging.restore(open_cluster(ctx, reads=Reads.FOLDER_IF_LOST), request, checks, terminal)
    show(_result(done.cluster, done.assessment, done.summary, checks), as_json)


def _confirmed(opened: Cluster, request: NodesRequest, terminal: Terminal) -> NodesRequest:
    """Show the plan and ask. Return the request with the lineage that the operator has chosen."""
    spec, question = opened.project.spec, "Restore the cluster from its backups?"
    if not terminal.assumes_yes:
        terminal.confirm(question, only_possible=True)
        request, lines = nodes.plan(opened, request, terminal)
        terminal.announce("plan:")
        terminal.tell(lines)
    if spec.container:
        terminal.confirm_name(f"This stops {spec.container}, and moves any data that it has into a volume.", spec.name)
    else:
        terminal.confirm(question)
    return request


def _result(restored: Cluster, assessment: Assessment, summary: str, checks: Preflight) -> Result:
    return screens.result(
        checks.outcome([summary]),
        status=results.started(restored, assessment),
    )
