"""The part of `haop up` that offers to carry edits into `haop.toml`, and applies them."""

# ruff: noqa: PLC0415 - only an adopted service needs these modules, which import Docker's library

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

from haop.cluster import Cluster
from haop.drift import alter_system, findings, reading
from haop.drift.comparison import Drift
from haop.drift.reading import DEFAULT_NETWORK, MOUNT, NETWORK, SETTING, VARIABLE, kind_of, name_of
from haop.drift.records import BASELINE
from haop.errors import BadConfiguration, HaopError, Refused
from haop.model.config.sections import SERVER_ENV
from haop.model.status import ClusterStatus
from haop.operations import desired_configuration, status
from haop.project import CONFIG, ENV, Edit, audit, env_file, toml_text
from haop.system.dialogue import Operator
from haop.system.tolerance import tolerated

if TYPE_CHECKING:
    from haop.drift.image import ServiceImage
    from haop.drift.service import Service

Start = Callable[[Cluster], status.Assessment]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Edits:
    """The edits that `haop up` has found, or those that it carries over."""

    service: "Service | None" = None
    of_service: Sequence[Drift] = ()
    image: "ServiceImage | None" = None
    altered: Sequence[Drift] = ()  # by ALTER SYSTEM

    def lines(self, name: str | None) -> list[str]:
        return [
            *([f"{name}: the image {self.image.name}"] if self.image else []),
            *(f"{name}: {each}" for each in self.of_service),
            *(f"ALTER SYSTEM: {each}" for each in self.altered),
        ]


def up_with_edits(
    cluster: Cluster, operator: Operator, start: Start, *, is_agreed: bool
) -> tuple[Cluster, status.Assessment]:
    """Call `start`, which is `haop up`, with the edits that the operator agrees to; `is_agreed`: without a question.

    Raises:
        Refused: the nodes could not run with these edits; `haop.toml` is unchanged.
    """
    if not cluster.deployment.manages_nodes:
        return cluster, start(cluster)
    may_carry, assessment = is_agreed or (operator.can_answer and not operator.assumes_yes), None
    if not (may_carry or cluster.project.spec.application.service):
        return cluster, start(cluster)
    observed = _observe(cluster)
    if not (observed and observed.primary):  # the database comes first, and only a primary shows its settings
        assessment = start(cluster)
        cluster, observed = _reopened(cluster), assessment.status
    found = _find(cluster, observed)
    edits = _chosen(found, cluster, operator, is_agreed=is_agreed) if may_carry else _Edits(service=found.service)
    edits = replace(edits, of_service=[*edits.of_service, *filter(findings.cuts_off, found.of_service)])
    if edits.image:  # first, because a setting may need a library of that image
        assessment = assessment or start(cluster)
        cluster, edits = _with_image(_reopened(cluster), edits, operator)
    has_edits = bool(edits.lines(None))
    if has_edits or not assessment:
        cluster = _with_configuration(cluster, edits) if has_edits else cluster
        assessment = _start_with_networks(cluster, edits, operator, start)
    if has_edits:
        audit.record(cluster.project, "carry edits", "; ".join(edits.lines(cluster.project.spec.application.service)))
    if found.service:
        _remember(cluster, assessment, edits)
    return cluster, _without_carried(cluster, assessment) if has_edits and found.service else assessment


def _observe(cluster: Cluster) -> ClusterStatus | None:
    try:
        return cluster.engine.observe()
    except (HaopError, OSError):  # `haop up` reports the reason, or repairs it
        return None


def _reopened(cluster: Cluster) -> Cluster:
    """Return the cluster as the project folder declares it, after haop has edited and applied that folder."""
    applied = desired_configuration.applied_project(cluster.project.root)
    return Cluster.of(desired_configuration.read(applied).project)


def _find(cluster: Cluster, observed: ClusterStatus) -> _Edits:
    altered, service = alter_system.drifts(cluster, observed), None
    if altered:  # an edit of haop.toml that is not applied yet may be the later one
        applied = desired_configuration.applied_project(cluster.project.root).spec.parameters
        altered = [replace(each, is_conflict=each.of_cluster != applied.get(name_of(each.key))) for each in altered]
    if cluster.project.spec.application.service:
        from haop.drift.service import read

        service = read(cluster, observed)
    if not (service and service.override):
        return _Edits(altered=altered)
    image = service.edited_image
    image = image if image and image.major == cluster.project.spec.postgres else None  # else it needs `haop upgrade`
    return _Edits(service=service, of_service=service.drifts, image=image, altered=altered)


def _chosen(found: _Edits, cluster: Cluster, operator: Operator, *, is_agreed: bool) -> _Edits:
    """Return the edits that the operator agrees to. Only an answer replaces a value that was edited in `haop.toml`."""
    name = cluster.project.spec.application.service
    offered = replace(
        found,
        of_service=[each for each in found.of_service if not (each.is_conflict or findings.cuts_off(each))],
        altered=[each for each in found.altered if each.is_supported and not each.is_conflict],
    )
    if lines := offered.lines(name):
        operator.announce("these edits have not reached all nodes:")
        operator.tell(lines)
        if not (is_agreed or operator.agrees(f"Carry them into {CONFIG}, and apply them?")):
            return _Edits(service=found.service)

    def replaces(origin: str | None, drift: Drift) -> bool:
        if operator.can_answer and not operator.assumes_yes:
            return operator.consent([f"{origin}: {drift}", f"replace the value in {CONFIG}"])
        operator.warn(f"not carried over: {origin}: {drift}", "write the value that you want into both")
        return False

    return replace(
        offered,
        of_service=[*offered.of_service, *(it for it in found.of_service if it.is_conflict and replaces(name, it))],
        altered=[*offered.altered, *(it for it in found.altered if it.is_conflict and replaces("ALTER SYSTEM", it))],
    )


def _with_image(cluster: Cluster, edits: _Edits, operator: Operator) -> tuple[Cluster, _Edits]:
    """Give the nodes the service's image, as `haop upgrade` does. Without consent to its restarts, carry nothing."""
    from haop.drift import image
    from haop.upgrade import configuration, minor

    assert edits.image
    programs = replace(configuration.current(cluster.project.spec), image=image.lasting_name(cluster, edits.image))
    plan = minor.plan(cluster, programs, operator)
    if not (plan.is_empty or operator.consent([*plan.lines()])):
        operator.warn("nothing was carried over, because the new image needs a restart", "to allow it, add --yes")
        return cluster, _Edits(service=edits.service)
    for warning in () if plan.is_empty else minor.upgrade(plan, operator)[1]:
        operator.warn(warning)
    return _reopened(cluster), edits


def _with_configuration(cluster: Cluster, edits: _Edits) -> Cluster:
    """Return the cluster with the edits in its `haop.toml` and `.env`. The files change when it is applied."""
    values: dict[str, str | None] = {}
    variables: Mapping[str, str] = {}
    if edits.service:
        comparison = edits.service.comparison
        values = {each.key: comparison.wanted(each.key) for each in edits.of_service if each.is_supported}
        variables = comparison.service.variables
    values |= {each.key: each.value for each in edits.altered}  # as over a file, ALTER SYSTEM takes precedence
    names = (SERVER_ENV + name_of(key) for key in values if kind_of(key) == VARIABLE)
    try:
        return cluster.edited(
            Edit(CONFIG, partial(config_with, values=values)),
            Edit(ENV, partial(env_file.with_values, changes={name: variables.get(name) for name in names})),
        )
    except BadConfiguration as error:
        hint = "correct that edit, or take it back"
        raise Refused(f"the edits cannot be carried over: {error.__cause__ or error.message}", hint=hint) from error


def config_with(text: str, values: Mapping[str, str | None]) -> str:
    """Return the text of a `haop.toml` with these keys of a reading; None removes a key. Pure."""
    for key, value in values.items():
        kind, name = kind_of(key), name_of(key)
        if kind == SETTING:
            text = _with_parameter(text, name, value)
        elif kind in {MOUNT, NETWORK}:
            list_key = "volumes" if kind == MOUNT else "networks"
            present = toml_text.parse(text).get("compose", {}).get(list_key, [])
            entries = [each for each in present if name != (each.split(":")[1] if kind == MOUNT else each)]
            entries += [] if value is None else [value if kind == MOUNT else name]
            text = toml_text.with_table(text, "compose", {list_key: entries or None})
        elif kind in reading.LISTS:
            text = toml_text.with_table(text, "compose", {kind: value and value.split()})
        elif kind in reading.LIMITS:
            typed = float(value) if value and kind == "cpus" else value
            text = toml_text.with_table(text, "compose", {reading.LIMITS[kind]: typed})
    return text


def _with_parameter(text: str, name: str, value: str | None) -> str:
    """Set or remove a parameter, however the file spells its name: in capitals, or with a dot outside quotes."""
    document = toml_text.parse(text)
    table = document.setdefault("postgres", {}).setdefault("parameters", {})
    prefix, _, rest = name.partition(".")
    if nested := next((each for key, each in table.items() if key.lower() == prefix and isinstance(each, dict)), None):
        table, name = nested, rest
    name = next((key for key in table if key.lower() == name), name)
    if value is None:
        table.pop(name, None)
    else:
        table[name] = value
    return toml_text.with_document(text, document)


def _start_with_networks(cluster: Cluster, edits: _Edits, operator: Operator, start: Start) -> status.Assessment:
    """Start the cluster; then take the service and the nodes off the networks that the service has left."""
    assessment = start(cluster)
    for drift in edits.of_service:
        if drift.key == DEFAULT_NETWORK:
            _set_default_network(_reopened(cluster), operator, is_joined=drift.value is not None)
        elif kind_of(drift.key) == NETWORK and drift.value is None:
            for node in cluster.project.spec.nodes:
                containers = cluster.runtime.containers(node.name)
                if (found := containers.inspect(node.name)) and name_of(drift.key) in found["NetworkSettings"][
                    "Networks"
                ]:
                    containers.disconnect(node.name, name_of(drift.key))
    return assessment


def _set_default_network(cluster: Cluster, operator: Operator, *, is_joined: bool) -> None:
    from haop.adoption import service
    from haop.application import override_file, override_record, override_text
    from haop.endpoint.config import PrimaryEndpoint
    from haop.model.service import State

    override = override_record.override_of(cluster.project)
    assert override
    override = replace(override, text=override_text.with_networks(override_file.read(override), on_default=is_joined))
    with operator.step(f"let {override.service} {'join' if is_joined else 'leave'} the default network"):
        override_file.write(override, verify=override_file.verified_service)
        override_record.save(cluster.project, override)
        if cluster.runtime.state(PrimaryEndpoint.name).state is State.RUNNING:
            service.replace_container(cluster, override, operator, is_running=True)


def _remember(cluster: Cluster, assessment: status.Assessment, edits: _Edits) -> None:
    """Store the keys that have reached the nodes, and the unsupported ones that the operator has seen, as read."""
    from haop.drift.service import read

    with tolerated("haop status may name an edit that has arrived", HaopError, OSError):
        if service := read(_reopened(cluster), assessment.status) if edits.lines(None) else edits.service:
            needs_restart = any(each.code == "restart-needed" for each in assessment.findings)
            baseline = service.baseline if needs_restart else service.advanced
            seen = {each.key: str(each.value) for each in edits.of_service if not each.is_supported}
            baseline = replace(baseline, service=baseline.service | seen)
            if baseline != BASELINE.read_if_intact(cluster.project):
                BASELINE.write(cluster.project, baseline)


def _without_carried(cluster: Cluster, assessment: status.Assessment) -> status.Assessment:
    """Return the status again, since the last one is from before the networks and the baseline were changed."""
    new = status.observe(Cluster.of(desired_configuration.applied_project(cluster.project.root)))
    notes = (each for each in assessment.findings if each.code not in findings.CODES)
    return replace(new, findings=tuple(dict.fromkeys((*new.findings, *notes))))
