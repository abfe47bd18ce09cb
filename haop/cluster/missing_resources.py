"""Names the containers, volumes, networks and images that were removed, in the findings that they have caused."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint, only_up
from haop.model.part import Kind, Part, named
from haop.model.service import State
from haop.model.status import ClusterStatus

_OF_A_SERVICE = {"unreachable", "fenced", "cut-off", "not-streaming", "addon-down", "host-service-down"}
_GUARD = "guard"


def explained(
    spec: ClusterSpec, status: ClusterStatus, findings: Sequence[Finding], missing: Mapping[str, Collection[Part]]
) -> Sequence[Finding]:
    """The findings, of which the worst effect comes first and names the parts; without an effect, a note does. Pure.

    `missing` has the parts by service.
    """
    if not missing:
        return findings
    parts = {part for each in missing.values() for part in each}
    cause = f"{named(parts)} {'are' if len(parts) > 1 else 'is'} missing"
    effects = [each for each in findings if _is_effect(spec, each, missing)]
    if not effects:
        return [_note(cause, parts), *findings]
    others = [each for each in findings if each not in effects]
    effects.sort(key=lambda each: list(Severity).index(each.severity))
    first, *rest = (replace(each, hint=_hint(spec, status, each, parts)) for each in effects)
    return [replace(first, message=f"{first.message}; {cause}"), *rest, *others]


def _is_effect(spec: ClusterSpec, finding: Finding, missing: Mapping[str, Collection[Part]]) -> bool:
    if finding.code == "no-primary":
        return any(node.name in missing for node in spec.nodes)
    if finding.code == "etcd-silent":
        return any(name in missing for name in spec.voters)
    if finding.code == "guard-absent":
        return _GUARD in missing
    return finding.code in _OF_A_SERVICE and finding.node in missing


def _hint(spec: ClusterSpec, status: ClusterStatus, effect: Finding, parts: Collection[Part]) -> str | None:
    if not effect.hint:  # another cause must be removed first
        return None
    if effect.code == "no-primary" and _only_standbys_have_data(status):
        return Hint("promote a standby: haop failover, then: haop up", "failover", "up")
    if effect.code in {"no-primary", "fenced"}:
        return effect.hint
    needs_haop = any(part.name == spec.application.endpoint_volume for part in parts)
    if effect.node in spec.application.sidecars and not needs_haop:
        return effect.hint
    return only_up("create what is missing")


def _only_standbys_have_data(status: ClusterStatus) -> bool:
    with_data = [node for node in status.nodes if node.service.state is not State.ABSENT]
    return 0 < len(status.standbys) == len(with_data)


def _note(cause: str, parts: Collection[Part]) -> Finding:
    note = Finding(code="part-missing", severity=Severity.INFO, message=cause, hint=only_up("create what is missing"))
    if all(part.kind is Kind.CONTAINER for part in parts):
        # Every prune removes a container that has done its work. A hint would change the exit code of --strict.
        return replace(note, message=f"{cause}, which does no harm; to create it: haop up", hint=None)
    return note
