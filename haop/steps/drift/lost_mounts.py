"""Finds the nodes' mounts whose source is gone. A setting may need one, and then no node starts or is cloned."""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from haop.core.cluster import Cluster
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Severity, advice
from haop.model.hint import Hint
from haop.model.service import State
from haop.model.status import ClusterStatus, NoAnswer, Unreachable
from haop.steps.drift.keys import MOUNT

if TYPE_CHECKING:
    from haop.steps.drift.service import Service


def findings(cluster: Cluster, status: ClusterStatus, service: Service | None) -> Iterator[Finding]:
    """Yield an error for each lost mount while a node is down, else a note. `service`: the adopted one, if readable."""
    spec = cluster.project.spec
    if not cluster.project.uses_folder or spec.hosts or not spec.deployment.in_containers:
        return  # the sources are out of sight
    if spec.application.service and not (service and service.override):
        return  # the folder may have moved with the sources, which another finding reports
    down = [node.name for node in status.nodes if isinstance(node, Unreachable) and _is_down(node)]
    removed = {each.key for each in service.drifts if each.value is None and not each.is_conflict} if service else set()
    declared = service.comparison.service.values if service else {}
    for source, target, _ in spec.compose.mounts:
        mount, key = f"{source}:{target}", f"{MOUNT} {target}"
        without = [node.name for node in status.nodes if mount in node.service.mounts_left_out]
        if _is_gone(Path(source), or_empty=bool(without) or key in removed or is_loaded(target, spec.parameters)):
            problem = f"the source of the mount {mount} was deleted"
            hint = _way_out(spec, source, is_removed=key in removed, is_of_service=key in declared)
        elif set(without).intersection(down):
            problem, hint = f"the mount {mount} was left out", Hint("mount it again: haop up --yes", "up")
        else:
            continue
        if down:
            message = f"{problem}, and {' and '.join(down)} may not start without it"
            yield Finding(code="mount-lost", severity=Severity.ERROR, message=message, hint=hint)
        elif not without:  # else `mount-left-out` says it
            yield advice(
                code="mount-deleted", message=f"{problem}, and a node may not start again without it", hint=hint
            )


def is_loaded(target: str, parameters: Mapping[str, str]) -> bool:
    """Return whether a setting names a library or a file at this path of a node, or below it.

    >>> [is_loaded(each, {"shared_preload_libraries": "a, /ext/b"}) for each in ("/lib/a.so", "/ext", "/import")]
    [True, True, False]
    """
    path = PurePosixPath(target)
    values = (value for name, value in parameters.items() if name.endswith(("_libraries", "_library_path", "_file")))
    files = (PurePosixPath(each) for value in values for each in re.findall(r"[^\s,:'\"]+", value))
    return any(each.is_relative_to(path) or f"{each.stem}.so" == path.name for each in files)


def _is_down(node: Unreachable) -> bool:
    has_server = node.refuses or node.kind is NoAnswer.BLOCKED
    return node.service.state in {State.STOPPED, State.RUNNING} and not has_server


def _is_gone(source: Path, *, or_empty: bool) -> bool:
    """Return whether a source is missing. Docker puts an empty folder in its place, but so may an owner."""
    try:
        return source.is_absolute() and not any(source.iterdir()) and or_empty
    except OSError as error:  # also for a file, or for a folder that only the server may read
        return isinstance(error, FileNotFoundError)


def _way_out(spec: ClusterSpec, source: str, *, is_removed: bool, is_of_service: bool) -> Hint:
    name = spec.application.service
    if is_removed:
        return Hint(f"{name} no longer has that mount; remove it from the nodes: haop up --carry-edits --yes", "up")
    place, options = (f"the service {name}", "--carry-edits --yes") if is_of_service else ("haop.toml", "--yes")
    return Hint(
        f"put {source} back, in place of any empty folder, or remove the mount and the settings that need it from "
        f"{place}; then: haop up {options}",
        "up",
    )
