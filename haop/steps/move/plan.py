"""What a move will do, as the operator is told before it and by `--dry-run`."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from haop.addons.unreplicated import unlogged
from haop.core.cluster import Cluster
from haop.core.operations.init import ALLOW_REMARK
from haop.core.project import differences, moved
from haop.steps.move import checks, services
from haop.steps.move.stage import Stage, stage_of


@dataclass(frozen=True, slots=True, kw_only=True)
class MovePlan:
    """The steps and warnings of a move, and the differences between its two clusters."""

    source: Path
    target: Path
    differences: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    steps: tuple[str, ...] = ()


def plan_move(old: Cluster, new: Cluster, folder: Path, reasons: Mapping[str, str]) -> MovePlan:
    """Return the plan of a move. `folder` is the new project folder, of which a dry run may have only a draft."""
    return MovePlan(
        source=old.project.root,
        target=folder,
        differences=_differences(old, new, reasons),
        warnings=tuple(_warnings(old, new, folder)),
        steps=tuple(_remaining_steps(old, new)),
    )


def plan_abandonment(cluster: Cluster, successor: Cluster | None) -> MovePlan:
    """Return the plan of `haop move --back --accept-loss`. The successor is None if its folder is gone."""
    name, root = cluster.project.spec.name, cluster.project.root
    start = f"start {name} again, without what was written since it moved"
    if not successor:
        departure = moved.departure(cluster.project)
        assert departure
        return MovePlan(source=Path(departure.to), target=root, steps=(start,))
    steps = (f"fence {successor.project.spec.name}", start)
    return MovePlan(
        source=successor.project.root, target=root, differences=_differences(successor, cluster, {}), steps=steps
    )


def _differences(old: Cluster, new: Cluster, reasons: Mapping[str, str]) -> tuple[str, ...]:
    return (*differences.between(old.project, new.project, reasons), *services.remarks(old, new))


def _warnings(old: Cluster, new: Cluster, folder: Path) -> Iterator[str]:
    for finding in unlogged.warnings(old, "after the move"):
        yield f"{finding.message}; {finding.hint}"
    for slot in checks.uncopied_slots(old):
        yield f"the replication slot {slot} is not copied: create it again afterwards"
    if not (hosts := new.project.spec.hosts) or new.project.spec.application.service:
        return
    if hosts.allow == ():
        yield f"in {folder} {ALLOW_REMARK}"
    elif hosts.allow:
        admits = f"{folder} admits clients only from its hosts and {', '.join(hosts.allow)}"
        yield f"{admits}; for others, add to allow under [patroni] there"


def _remaining_steps(old: Cluster, new: Cluster) -> Iterator[str]:
    """Yield a description of each step that the move has yet to run."""
    stage, source, target = stage_of(old.project, new.project), old.project.spec.name, new.project.spec.name
    if stage is Stage.STOPPING:
        yield f"start {source} again: an earlier command was interrupted"
    if stage is not Stage.DEPARTED:
        if new.project.spec.hosts:
            yield "give the hosts their images and folders"
        yield f"{'copy' if stage is Stage.NOT_BEGUN else 'go on copying'} the data to {target}, while writes continue"
        yield "check the copy"
        yield f"stop writes, and shut {source} down; its data are kept"
    if stage is not Stage.DEPARTED or not new.engine.observe().primary:
        yield f"promote {target}"
    yield f"start the other services of {target}"
