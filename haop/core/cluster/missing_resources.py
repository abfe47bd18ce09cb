"""Names the containers, volumes, networks and images that were removed, in the findings that they have caused."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from haop.model.config.spec import ClusterSpec
from haop.model.docker_resource import DockerResource, Kind, describe
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint, only_up
from haop.model.service import State
from haop.model.status import ClusterStatus
from haop.model.text import plural

_OF_A_SERVICE = {"unreachable", "fenced", "cut-off", "not-streaming", "addon-down", "host-service-down"}
_GUARD = "guard"


def explained(
    spec: ClusterSpec,
    status: ClusterStatus,
    findings: Sequence[Finding],
    missing: Mapping[str, Collection[DockerResource]],
) -> Sequence[Finding]:
    """Return the findings, with the missing Docker resources named in the worst finding that they have caused.

    That finding comes first; if there is none, a new one names the resources. Pure.

    `missing` has the resources by service.
    """
    if not missing:
        return findings
    resources = {resource for each in missing.values() for resource in each}
    cause = f"{describe(resources)} {plural(len(resources), 'is', 'are')} missing"
    effects = [each for each in findings if _is_effect(spec, each, missing)]
    if not effects:
        return [_note(cause, resources), *findings]
    others = [each for each in findings if each not in effects]
    effects.sort(key=lambda each: list(Severity).index(each.severity))
    first, *rest = (replace(each, hint=_hint(spec, status, each, resources)) for each in effects)
    return [replace(first, message=f"{first.message}; {cause}"), *rest, *others]


def _is_effect(spec: ClusterSpec, finding: Finding, missing: Mapping[str, Collection[DockerResource]]) -> bool:
    if finding.code == "no-primary":
        return any(node.name in missing for node in spec.nodes)
    if finding.code == "etcd-silent":
        return any(name in missing for name in spec.voters)
    if finding.code == "guard-absent":
        return _GUARD in missing
    return finding.code in _OF_A_SERVICE and finding.node in missing


def _hint(
    spec: ClusterSpec, status: ClusterStatus, effect: Finding, resources: Collection[DockerResource]
) -> str | None:
    if not effect.hint:  # another cause must be removed first
        return None
    if effect.code == "no-primary" and _only_standbys_have_data(status):
        return Hint("promote a standby: haop failover, then: haop up", "failover", "up")
    if effect.code in {"no-primary", "fenced"}:
        return effect.hint
    needs_haop = any(resource.name == spec.application.endpoint_volume for resource in resources)
    if effect.node in spec.application.sidecars and not needs_haop:
        return effect.hint
    return only_up("create what is missing")


def _only_standbys_have_data(status: ClusterStatus) -> bool:
    with_data = [node for node in status.nodes if node.service.state is not State.ABSENT]
    return 0 < len(status.standbys) == len(with_data)


def _note(cause: str, resources: Collection[DockerResource]) -> Finding:
    note = Finding(code="part-missing", severity=Severity.INFO, message=cause, hint=only_up("create what is missing"))
    if all(resource.kind is Kind.CONTAINER for resource in resources):
        # Every prune removes a container that has done its work. A hint would change the exit code of --strict.
        return replace(note, message=f"{cause}, which does no harm; to create it: haop up", hint=None)
    return note
