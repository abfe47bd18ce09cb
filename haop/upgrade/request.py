"""`haop upgrade`: which work its options mean, given the upgrade that was begun; and what the operator must confirm."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from haop.core.cluster import Cluster
from haop.core.operations.status import Assessment
from haop.core.project import load
from haop.core.state.records import replacement
from haop.errors import Refused
from haop.model.hint import only_up
from haop.system.dialogue import Operator
from haop.system.progress import Progress
from haop.upgrade import configuration, major, minor, records, rehearsal
from haop.upgrade.conversion import Target
from haop.upgrade.records import Phase, UpgradeRecord

_LEFT = {"step-failed", "subscription-disabled"}  # as text, the status shows these findings


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """The options of the command."""

    to: int | None = None
    check: bool = False
    by_dump: bool = False
    ctype: str | None = None
    image: str | None = None
    bindir: str | None = None
    back: bool = False
    finish: bool = False

    def __post_init__(self) -> None:
        if self.back and self.finish:
            hint = "to keep the new version: haop upgrade --finish; to return to the old one: haop upgrade --back"
            raise Refused("--back and --finish exclude each other", hint=hint)
        if (self.back or self.finish) and (self.to or self.check or self.by_dump or self.ctype or self.names_programs):
            hint = "haop upgrade --back" if self.back else "haop upgrade --finish"
            raise Refused("--back and --finish take no other options than --yes and --json", hint=hint)
        if self.ctype is not None and not (self.by_dump and self.ctype):
            raise Refused(
                f"--ctype needs {'--by-dump' if self.ctype else 'a locale'}",
                hint="haop upgrade --by-dump --ctype C.UTF-8",
            )

    @property
    def names_programs(self) -> bool:
        return bool(self.image or self.bindir)


@dataclass(frozen=True, slots=True)
class Outcome:
    """What the command prints."""

    text: str
    document: Mapping[str, object]
    warnings: Sequence[str] = field(default_factory=list)
    state: tuple[Cluster, Assessment] | None = None


def run(cluster: Cluster, request: Request, operator: Operator, progress: Progress) -> Outcome:
    """Do what the options ask for, or complete what an earlier command has begun.

    Raises:
        Refused: nothing was changed.
        HaopError: a step failed; the message says which version runs.
    """
    begun, version = records.read(cluster.project), cluster.project.spec.postgres
    if request.back:
        return _back(cluster, begun, operator, progress)
    if request.finish:
        return _finish(cluster, begun, operator, progress)
    if begun and not begun.is_settled:
        return _resume(cluster, begun, request, operator, progress)
    if not request.by_dump and (request.to is None or (request.to == version and request.names_programs)):
        return _minor(cluster, request, operator, progress)
    return _major(cluster, begun, request, operator, progress)


def _major(
    cluster: Cluster, begun: UpgradeRecord | None, request: Request, operator: Operator, progress: Progress
) -> Outcome:
    version = cluster.project.spec.postgres
    to = request.to or version
    if records.read_minor(cluster.project) is not None:
        raise Refused("a minor upgrade is not complete", hint=records.MINOR_REMEDY)
    if to == version:
        cluster.runtime.check(cluster.settings())  # names the steps, if haop.toml was changed by hand
        if begun and not (begun.has_returned or request.check) and replacement.pending(cluster.project):
            return _done(major.complete(cluster, progress))
        if not request.by_dump or (begun and not (begun.has_returned or begun.is_same_version) and request.to == to):
            return Outcome(f"the cluster has PostgreSQL {to} already", {"postgres": to})
    if begun and to >= version and not request.check:
        hint = f"first delete them, {begun.lost_at_finish}: haop upgrade --finish"
        raise Refused(f"{begun.unused_data} are kept from the last upgrade", hint=hint)
    return _upgrade(cluster, _target(cluster, request, to), request, operator, progress)


def state_after_interruption(before: Cluster) -> str:
    """Return the message for an operator who pressed Ctrl-C."""
    project = load(before.project.root)
    if (begun := records.read(project)) and not begun.is_settled:
        return f"{begun.summary} is not complete; {begun.remedy}"
    rest = "; to complete the last steps: haop up" if replacement.pending(project) else ""
    return f"the cluster has PostgreSQL {project.spec.postgres}, and all writes{rest}"


def _target(cluster: Cluster, request: Request, to: int) -> Target:
    programs = configuration.target_programs(cluster.project.spec, to, request.image, request.bindir)
    return Target(programs, by_dump=request.by_dump, ctype=request.ctype)


def _resume(
    cluster: Cluster, begun: UpgradeRecord, request: Request, operator: Operator, progress: Progress
) -> Outcome:
    to = request.to or (cluster.project.spec.postgres if request.by_dump else None)
    if request.check or to != begun.after.postgres or (begun.phase is Phase.RETURNING and begun.started_at):
        raise Refused(f"{begun.summary} was interrupted", hint=begun.remedy)
    if begun.started_at:
        return _done(major.resume(cluster.project, begun, progress))
    cluster = major.go_back(cluster.project, begun, progress).cluster
    ctype = (request.ctype or begun.ctype) if request.by_dump else None
    target = Target(begun.after, by_dump=request.by_dump, ctype=ctype)
    if request.names_programs or target != Target(begun.after, by_dump=begun.by_dump, ctype=begun.ctype):
        target = _target(cluster, request, begun.after.postgres) if request.names_programs else target
        return _upgrade(cluster, target, request, operator, progress)
    plan = rehearsal.rehearse(cluster, target, progress)  # the operator has confirmed this one
    operator.tell(plan.lines())
    return _done(major.upgrade(plan.conversion, progress, update_extensions=begun.update_extensions), plan)


def _upgrade(cluster: Cluster, target: Target, request: Request, operator: Operator, progress: Progress) -> Outcome:
    is_same = target.programs.postgres == cluster.project.spec.postgres
    question = "Dump and restore the cluster?" if is_same else f"Upgrade to PostgreSQL {target.programs.postgres}?"
    if not request.check:
        operator.confirm(question, only_possible=True)  # before anything is copied
    plan = rehearsal.rehearse(cluster, target, progress)
    if request.check:
        return Outcome("\n".join(plan.lines()), {"postgres": cluster.project.spec.postgres, "plan": plan.document()})
    operator.tell(plan.lines())
    operator.confirm(question)
    updates = target.by_dump or not plan.extensions or operator.agrees("Update the extensions?")
    return _done(major.upgrade(plan.conversion, progress, update_extensions=updates), plan)


def _minor(cluster: Cluster, request: Request, operator: Operator, progress: Progress) -> Outcome:
    spec = cluster.project.spec
    is_confirmed = records.read_minor(cluster.project) is not None and not request.names_programs
    plan = minor.plan(cluster, _target(cluster, request, spec.postgres).programs, progress)
    document = {"postgres": spec.postgres, "plan": plan.document(), "warnings": plan.warnings}
    if plan.is_empty:
        return Outcome(
            "\n".join([f"nothing is new: every node runs PostgreSQL {plan.build}", *plan.warnings]), document
        )
    if request.check:
        return Outcome("\n".join(plan.lines()), document)
    operator.tell(plan.lines())
    if not is_confirmed:
        operator.confirm("Upgrade, and rebuild these indexes?" if plan.indexes else "Upgrade?")
    assessment, warnings = minor.upgrade(plan, progress)
    text = f"every node runs PostgreSQL {plan.build}"
    return Outcome(text, {**document, "warnings": warnings}, warnings, (plan.new, assessment))


def _back(cluster: Cluster, begun: UpgradeRecord | None, operator: Operator, progress: Progress) -> Outcome:
    if (
        (pending := replacement.pending(cluster.project))
        and pending.by == major.BACK
        and (not begun or begun.is_settled)
    ):
        return _done(major.complete(cluster, progress))
    if begun and begun.has_returned:
        version = begun.before.postgres
        return Outcome(f"the cluster has returned to PostgreSQL {version} already", {"postgres": version})
    if not begun or begun.phase is Phase.FINISHING:
        raise Refused("no data of an older version are kept", hint="see the state of the cluster: haop status")
    if (lost := major.lost_writes(cluster, begun)) and begun.phase is not Phase.RETURNING:
        kept = f"{begun.data(new=True)} are kept until haop upgrade --finish"
        operator.tell([f"this loses {lost}", kept, *records.for_follower(cluster.project)])
        operator.confirm(f"Return to {begun.data(new=False)}?")
    return _done(major.go_back(cluster.project, begun, progress, lost))


def _finish(cluster: Cluster, begun: UpgradeRecord | None, operator: Operator, progress: Progress) -> Outcome:
    document = {"postgres": cluster.project.spec.postgres}
    if not begun:
        return Outcome("no data of another version are kept", document)
    if not begun.is_settled:
        raise Refused(f"{begun.summary} was interrupted", hint=begun.remedy)
    if (pending := replacement.pending(cluster.project)) and pending.is_interrupted:
        raise Refused(f"haop {pending.by} was interrupted", hint=only_up("complete it"))
    if begun.phase is not Phase.FINISHING:
        operator.tell([f"since haop {pending.by}, {task.consequence}" for task in pending.failures] if pending else ())
        operator.confirm(f"Delete {begun.unused_data}, {begun.lost_at_finish}?")
    major.finish(cluster, begun, progress)
    return Outcome(f"{begun.unused_data} are deleted", document)


def _done(result: major.Result, plan: rehearsal.Plan | None = None) -> Outcome:
    version, seconds = result.cluster.project.spec.postgres, result.outage_seconds
    warnings = [*(plan.stale if plan else ()), *result.warnings]
    document = {
        "postgres": version,
        "plan": plan.document() if plan else None,
        "outage_seconds": seconds and round(seconds, 1),
        "warnings": [*warnings, *(each.message for each in result.assessment.findings if each.code in _LEFT)],
    }
    stopped = f"; writes were stopped for {seconds:.1f} s" if seconds else ""
    text = f"the cluster has PostgreSQL {version}{stopped}"
    return Outcome(text, document, warnings, (result.cluster, result.assessment))
