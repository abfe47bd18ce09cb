"""The results of `haop follow`, `promote` and `drill follower`."""

from collections.abc import Sequence
from dataclasses import asdict

from haop.cli.output import Result
from haop.cli.output.cluster import started
from haop.cluster import Cluster
from haop.follow.drill import Proof
from haop.follow.findings import moment
from haop.model.text import elapsed_seconds, seconds
from haop.move.services import NEW_REPOSITORY_FINDINGS
from haop.operations.status import Assessment


def planned(schema: str, lines: Sequence[str]) -> Result:
    return Result(["plan:", *(f"  {line}" for line in lines)], {"schema": schema, "done": False, "plan": [*lines]})


def ended(peer: str | None, is_told: bool) -> Result:
    text = f"the relation with {peer} has ended" if peer else "this cluster has no second machine"
    return Result([text], {"schema": "haop.follow/1", "done": True, "ended": bool(peer), "other_machine_told": is_told})


def promoted(cluster: Cluster, assessment: Assessment) -> Result:
    start = "this machine takes the writes; start the application in its folder: docker compose up --detach"
    before = [start] if cluster.project.spec.adopted_service else []
    return started(cluster, assessment, *before, tolerated=NEW_REPOSITORY_FINDINGS)


def drilled(proof: Proof) -> Result:
    document = {"schema": "haop.drill-follower/1", "passed": not proof.problem, **asdict(proof)}
    if proof.problem:
        return Result([f"failed: {proof.problem}", "hint: clone the follower again: haop rebuild NODE"], document, 3)
    checked = "; pg_amcheck found no damage" if proof.is_checked else ""
    lines = [
        f"passed: the copy took writes {seconds(proof.promotion_seconds)} after its start",
        f"read {proof.rows} rows in {proof.tables} tables{checked}",
    ]
    if proof.last_commit:
        age = elapsed_seconds(proof.last_commit_age_seconds or 0)
        lines.append(f"its last commit is of {moment(proof.last_commit)}, {age} before the drill")
    return Result(lines, document)
