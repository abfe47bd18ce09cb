"""The results of `haop follow`, `promote` and `drill follower`."""

from collections.abc import Iterator, Sequence
from dataclasses import asdict
from itertools import chain

from haop.cli.output import Result, styled
from haop.cli.output.cluster import connection_lines, started
from haop.cli.output.status import result as status_result
from haop.cli.output.status import status, without_errors
from haop.core.cluster import Cluster
from haop.core.operations.status import Assessment
from haop.model.text import elapsed_seconds, one_line, seconds
from haop.steps.follow import aftermath
from haop.steps.follow.application.readiness import Readiness
from haop.steps.follow.drill import FollowerDrillResult
from haop.steps.follow.findings import format_utc
from haop.steps.follow.promotion_plan import PromotionPlan
from haop.steps.move.services import NEW_REPOSITORY_FINDINGS


def planned(schema: str, lines: Sequence[str]) -> Result:
    """Return the result of a dry run."""
    return Result(["plan:", *(f"  {line}" for line in lines)], {"schema": schema, "done": False, "plan": [*lines]})


def ended(peer: str | None, is_notified: bool) -> Result:
    """Return the result of `haop follow --stop`."""
    text = f"the pairing with {peer} has ended" if peer else "this cluster has no second machine"
    return Result(
        [text], {"schema": "haop.follow/1", "done": True, "ended": bool(peer), "other_machine_told": is_notified}
    )


def followed(cluster: Cluster, assessment: Assessment, *, tolerated: Sequence[str]) -> Result:
    """Return the status of a new follower, and what comes next."""
    usual = status_result(cluster.project.spec, assessment, tolerated=tolerated)
    advice = "\ndo not start the application on this machine; next, test the follower: haop drill follower"
    return usual if usual.exit_code else usual._replace(text=chain(usual.text, [advice]))


def promoted(cluster: Cluster, assessment: Assessment, plan: PromotionPlan, command: str | None = None) -> Result:
    """Return the status after a promotion.

    An open loss is no failure of this command, so it is named last, with what remains to do.
    """
    usual = started(cluster, assessment, *aftermath.first_steps(plan, command), tolerated=NEW_REPOSITORY_FINDINGS)
    if not (loss := aftermath.open_loss(assessment, plan, command)):
        return usual
    table = status(cluster.project.spec, without_errors(loss.rest, NEW_REPOSITORY_FINDINGS))
    closing_lines = [
        styled(f"\npromoted: {loss.primary} on this machine takes the writes", "bold green"),
        *(one_line(finding.message) for finding in loss.findings),
        "the cluster counts as degraded until all of this is done:",
        *(f"  {number}. {step}" for number, step in enumerate(loss.steps, 1)),
    ]
    return usual._replace(text=chain([table], connection_lines(cluster), closing_lines))


def drilled(proof: FollowerDrillResult) -> Result:
    """Return the result of `haop drill follower`."""
    document = {"schema": "haop.drill-follower/1", "passed": not proof.failure, **asdict(proof)}
    document["problem"] = proof.failure
    application = [*_readiness_lines(proof.application)] if proof.application else []
    if proof.problem:
        lines = [f"failed: {proof.problem}", "hint: clone the follower again: haop rebuild NODE"]
        return Result([*lines, *application], document, 3)
    verdict = "the database is usable" if proof.failure else "passed"
    checked = "; pg_amcheck found no damage" if proof.is_checked else ""
    lines = [
        f"{verdict}: the copy took writes {seconds(proof.promotion_seconds)} after its start",
        f"read {proof.rows} rows in {proof.tables} tables{checked}",
    ]
    if proof.last_commit:
        age = elapsed_seconds(proof.last_commit_age_seconds or 0)
        lines.append(f"its last commit is of {format_utc(proof.last_commit)}, {age} before the drill")
    return Result([*lines, *application], document, 3 if proof.failure else 0)


def _readiness_lines(found: Readiness) -> Iterator[str]:
    for problem in found.problems:
        yield f"{'failed' if found.fails else 'warning'}: {one_line(problem.message)}"
        yield f"  hint: {one_line(problem.hint or '')}"
    if not found.problems:
        yield "the application's Compose files, images and mounts are here"
        if found.is_password_checked:
            yield "the database accepts the application's password"
        else:
            yield "not checked: the application's password, which is in none of its variables and secrets"
    if not found.are_images_compared:
        yield "not checked: whether the source runs the same images, because it has not reported them"
    if not found.copies_files:
        yield "haop does not copy the application's files; to change that: haop follow --files"
