"""Decides what remains for the operator after `haop promote`. Pure."""

from dataclasses import dataclass, replace

from haop.core.operations.status import Assessment
from haop.model.finding import Finding
from haop.model.text import one_line
from haop.steps.follow.promotion_plan import PromotionKind, PromotionPlan


@dataclass(frozen=True, slots=True, kw_only=True)
class OpenLoss:
    """A promotion that has succeeded, and has lost commits that the operator has not acknowledged yet."""

    primary: str
    findings: tuple[Finding, ...]  # about the lost commits
    rest: Assessment  # without those findings
    steps: tuple[str, ...]  # until the cluster is healthy, in their order


def first_steps(plan: PromotionPlan, start_command: str | None) -> list[str]:
    """Return what the operator must do with an application that haop has not started; `start_command` starts it."""
    if not start_command:
        return []
    start = f"this machine takes the writes; start the application: {start_command}"
    return [start, f"stop the application on {plan.peer}"] if plan.way is PromotionKind.PLANNED else [start]


def open_loss(assessment: Assessment, plan: PromotionPlan, start_command: str | None) -> OpenLoss | None:
    """Return the loss of a promotion; None if there is none, or the cluster takes no writes."""
    findings, primary = assessment.findings, assessment.status.primary
    lost = tuple(each for each in findings if each.code == "commits-lost")
    if not (lost and primary) or assessment.refused_writes:
        return None
    steps = [f"{one_line(each.message)}; {each.hint}" for each in findings if each.code == "application-stale"]
    if start_command:
        steps.append(f"start the application: {start_command}")
    steps.append("point your DNS name or load balancer at this machine")
    steps.append("find out what your application must write or upload again, then: haop acknowledge")
    is_peer_silent = any(each.code == "follower-silent" for each in findings)
    if is_peer_silent or plan.way not in {PromotionKind.PLANNED, PromotionKind.RESUME}:
        steps.append(f"on {plan.peer}, as soon as it runs: haop follow")
    rest = replace(assessment, findings=tuple(each for each in findings if each not in lost))
    return OpenLoss(primary=primary.name, findings=lost, rest=rest, steps=tuple(steps))
