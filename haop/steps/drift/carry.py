"""The part of `haop up` that offers to carry edits into `haop.toml`, and applies them."""

# ruff: noqa: PLC0415 - only an adopted service needs these modules, which import Docker's library

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

from haop.backup.store import hooks as store_hooks
from haop.core.cluster import Cluster
from haop.core.operations import desired_configuration, status
from haop.core.project import CONFIG, ENV, Edit, Project, audit, config_file, env_file, toml_text
from haop.errors import BadConfiguration, HaopError, NoPrimary, Refused
from haop.model.config import secret_settings
from haop.model.config.sections import SERVER_ENV
from haop.model.config.spec import node_image
from haop.model.status import ClusterStatus
from haop.steps.drift import alter_system, findings, reading, reloadable
from haop.steps.drift.comparison import Drift
from haop.steps.drift.keys import DEFAULT_NETWORK, MOUNT, NETWORK, SETTING, VARIABLE, kind_of, name_of
from haop.steps.drift.records import BASELINE
from haop.steps.drift.rollback import Start
from haop.system.dialogue import Operator
from haop.system.tolerance import tolerated

if TYPE_CHECKING:
    from haop.steps.drift.image import ServiceImage
    from haop.steps.drift.service import Service


@dataclass(frozen=True, slots=True, kw_only=True)
class _Edits:
    """The edits that `haop up` has found, or those that it carries over."""

    service: Service | None = None
    of_service: Sequence[Drift] = ()
    image: ServiceImage | None = None
    altered: Sequence[Drift] = ()  # by ALTER SYSTEM
    status: ClusterStatus | None = None  # at the time of the search

    @property
    def values(self) -> dict[str, str | None]:
        """The keys of a reading that the cluster's configuration gets; None removes a key."""
        values: dict[str, str | None] = {}
        if self.service:
            values = {it.key: self.service.comparison.wanted(it.key) for it in self.of_service if it.is_supported}
        return values | {each.key: each.value for each in self.altered}  # as over a file, ALTER SYSTEM takes precedence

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
        HaopError: also if the nodes have got a new image, and could not run with the other edits.
    """
    if not cluster.deployment.manages_nodes:
        return cluster, start(cluster)
    try:
        return _up_with_edits(cluster, operator, start, is_agreed=is_agreed)
    except HaopError as error:
        if error.exit_code != Refused.exit_code:
            with suppress(HaopError, OSError):  # the error then stays as it is
                _name_lost_mount(cluster, error)
        raise


def _name_lost_mount(cluster: Cluster, error: HaopError) -> None:
    """Begin the error with a lost mount that may keep a node down, and give it that finding's hint."""
    applied = desired_configuration.applied_project(cluster.project.root)
    if not (applied.is_applied and applied.spec.compose.volumes):
        return
    cluster = Cluster.of(applied)
    observed = cluster.engine.observe()
    if isinstance(error, NoPrimary) and not any(cluster.may_be_primary(node.name) for node in observed.nodes):
        return  # no mount would change that
    for finding in findings.of_containers(cluster, observed):
        if finding.code == "mount-lost":
            error.message, error.hint = f"{finding.message}: {error.message}", finding.hint
            error.exit_code = HaopError.exit_code  # whichever step has noticed the node that Docker keeps restarting
            return


def _up_with_edits(
    cluster: Cluster, operator: Operator, start: Start, *, is_agreed: bool
) -> tuple[Cluster, status.Assessment]:
    may_choose = is_agreed or (operator.can_answer and not operator.assumes_yes)
    may_carry = may_choose or operator.assumes_yes
    if not (may_carry or cluster.project.spec.application.service):
        return cluster, start(cluster)
    choose: Callable[[_Edits, Cluster], _Edits] = _unasked
    if may_choose:
        choose = partial(_chosen, operator=operator, is_agreed=is_agreed)
    elif may_carry:
        choose = partial(_without_restart, operator=operator)
    observed = None
    with suppress(HaopError, OSError):  # `start` reports the reason, or repairs it
        observed = cluster.engine.observe()
    # Also without a primary: a higher mem_limit may be what lets the nodes start.
    first = _find(cluster, observed)
    cluster, assessment = _apply(cluster, choose(first, cluster), operator, start)
    # ALTER SYSTEM and the image need a running cluster, and a new release is read once `start` has followed it.
    is_service_unread = bool(cluster.project.spec.application.service) and not first.service
    if may_carry and (is_service_unread or not _is_running(observed)):
        cluster = _reopened(cluster)
        found = _find(cluster, assessment.status)
        if may_choose:  # The operator has answered for the edits of the first search.
            found = replace(found, of_service=found.of_service if is_service_unread else ())
            found = replace(found, altered=() if _is_running(observed) else found.altered)
        edits = choose(found, cluster)
        if edits.lines(None):
            return _apply(cluster, edits, operator, start)
    return cluster, assessment


def _is_running(observed: ClusterStatus | None) -> bool:
    return bool(observed and observed.primary and observed.standbys)


def _apply(cluster: Cluster, edits: _Edits, operator: Operator, start: Start) -> tuple[Cluster, status.Assessment]:
    if not edits.image:
        return _apply_configuration(cluster, edits, operator, start)
    start(cluster)
    before = _reopened(cluster)
    cluster, edits = _with_image(before, edits, operator)  # first, because a setting may need a library of that image
    try:
        return _apply_configuration(cluster, edits, operator, start)
    except Refused as error:
        if node_image(cluster.project.spec) == node_image(before.project.spec):
            raise
        # The exit code of a refusal promises that nothing has changed.
        message = f"the nodes have the new image, but not the other edits: {error.message}"
        raise HaopError(message, hint=error.hint) from None


def _apply_configuration(
    cluster: Cluster, edits: _Edits, operator: Operator, start: Start
) -> tuple[Cluster, status.Assessment]:
    if not (lines := edits.lines(cluster.project.spec.application.service)):
        assessment = start(cluster)
        _remember(cluster, assessment, edits)
        return cluster, assessment
    before, cluster = cluster, _with_configuration(cluster, edits)
    _remember_attempt(cluster, edits)
    try:
        assessment = start(cluster)
    except BaseException:
        with tolerated(f"{CONFIG} may keep edits that have not reached the nodes", HaopError, OSError):
            _remove_unapplied(before, cluster, edits)
        raise
    audit.record(cluster.project, "carry edits", "; ".join(lines))
    if not edits.service:
        return cluster, assessment
    cluster = _reopened(cluster)
    _change_networks(cluster, edits, operator)
    _remember(cluster, assessment, edits)
    return cluster, _observed_again(cluster, assessment)


def _reopened(cluster: Cluster) -> Cluster:
    """Return the cluster as the project folder declares it, after haop has edited and applied that folder."""
    applied = desired_configuration.applied_project(cluster.project.root)
    return Cluster.of(desired_configuration.read(applied).project)


def _find(cluster: Cluster, observed: ClusterStatus | None) -> _Edits:
    found = _Edits()
    if observed:
        with tolerated("edits of the service cannot be carried over", HaopError, OSError):
            found = _of_service(cluster, observed)
        with tolerated("settings of ALTER SYSTEM cannot be carried over", HaopError, OSError):
            found = replace(found, altered=_altered(cluster, observed))
    return replace(found, status=observed)


def _altered(cluster: Cluster, observed: ClusterStatus) -> list[Drift]:
    if not (altered := _is_running(observed) and alter_system.drifts(cluster, observed)):
        return []
    # An edit of haop.toml that is not applied yet may be the later one.
    applied = desired_configuration.applied_project(cluster.project.root).spec.parameters
    return [replace(each, is_conflict=each.of_cluster != applied.get(name_of(each.key))) for each in altered]


def _of_service(cluster: Cluster, observed: ClusterStatus) -> _Edits:
    if not cluster.project.spec.application.service:
        return _Edits()
    from haop.steps.drift.service import read

    if not (service := read(cluster, observed)):
        return _Edits()
    if not service.override:
        if service.drifts or service.edited_image:
            raise HaopError("Compose cannot read your files; set the variables that `docker compose config` needs")
        return _Edits()
    image = service.edited_image if _is_running(observed) else None
    image = image if image and image.major == cluster.project.spec.postgres else None  # else it needs `haop upgrade`
    return _Edits(service=service, of_service=service.drifts, image=image)


def _unasked(found: _Edits, _cluster: Cluster) -> _Edits:
    """Return the only edit that needs no consent: the override must not keep the application from its database."""
    return _Edits(service=found.service, of_service=[*filter(findings.cuts_off, found.of_service)])


def _without_restart(found: _Edits, cluster: Cluster, operator: Operator) -> _Edits:
    """Return the edits that `--yes` carries: the settings that a reload applies.

    A cluster that does not run gets none of them, so that no such edit keeps `haop up` from repairing it.
    """
    unasked = _unasked(found, cluster)
    if not (found.status and _is_running(found.status) and (found.of_service or found.altered)):
        return unasked
    written = cluster.project.spec.parameters  # ALTER SYSTEM may be meant for an hour, so the owner's value stays.
    altered = [
        replace(drift, is_conflict=drift.is_conflict or name_of(drift.key) in written) for drift in found.altered
    ]
    names = alter_system.reloadable_settings(cluster, found.status)
    if not cluster.project.spec.deployment.in_containers:  # A secret would go into haop.toml, so it needs consent.
        values = {name_of(drift.key): drift.value or "" for drift in altered}
        names -= {name for name, value in values.items() if secret_settings.is_secret(name, value)}
    carried = reloadable.keys((*found.of_service, *altered), names, has_new_image=found.image is not None)
    edits = replace(
        unasked,
        of_service=[*unasked.of_service, *(drift for drift in found.of_service if drift.key in carried)],
        altered=[drift for drift in found.altered if drift.key in carried],
    )
    if carried:
        operator.announce(f"these edits go into {CONFIG}, so that all nodes have them; commit that file:")
        operator.tell(edits.lines(cluster.project.spec.application.service))
    return edits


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
            return _unasked(found, cluster)

    def replaces(origin: str | None, drift: Drift) -> bool:
        if operator.can_answer and not operator.assumes_yes:
            return operator.consent([f"{origin}: {drift}", f"replace the value in {CONFIG}"])
        operator.warn(f"not carried over: {origin}: {drift}", "write the value that you want into both")
        return False

    conflicts = [each for each in found.of_service if each.is_conflict and replaces(name, each)]
    return replace(
        offered,
        of_service=[*offered.of_service, *conflicts, *_unasked(found, cluster).of_service],
        altered=[*offered.altered, *(it for it in found.altered if it.is_conflict and replaces("ALTER SYSTEM", it))],
    )


def _with_image(cluster: Cluster, edits: _Edits, operator: Operator) -> tuple[Cluster, _Edits]:
    """Give the nodes the service's image, as `haop upgrade` does. Without consent to its restarts, carry nothing."""
    from haop.steps.drift import image
    from haop.upgrade import configuration, minor

    assert edits.image
    programs = replace(configuration.current(cluster.project.spec), image=image.lasting_name(cluster, edits.image))
    plan = minor.plan(cluster, programs, operator)
    if not (plan.is_empty or operator.consent([*plan.lines()])):
        operator.warn("nothing was carried over, because the new image needs a restart", "to allow it, add --yes")
        return cluster, _unasked(edits, cluster)
    for warning in () if plan.is_empty else minor.upgrade(plan, operator)[1]:
        operator.warn(warning)
    return _reopened(cluster), edits


def _with_configuration(cluster: Cluster, edits: _Edits) -> Cluster:
    """Return the cluster with the edits in its `haop.toml` and `.env`. The files change when it is applied."""
    variables = edits.service.comparison.service.variables if edits.service else {}
    in_containers = cluster.project.spec.deployment.in_containers
    try:
        return cluster.edited(*_file_edits(edits.values, variables, in_containers=in_containers))
    except BadConfiguration as error:
        hint = "correct that edit, or take it back"
        raise Refused(f"the edits cannot be carried over: {error.__cause__ or error.message}", hint=hint) from error


def _file_edits(
    values: Mapping[str, str | None], variables: Mapping[str, str], *, in_containers: bool
) -> tuple[Edit, Edit]:
    """Return the edits that set these keys of a reading, which has only digests of the `variables` of `.env`.

    Only nodes in containers take a secret setting from `.env`.
    """
    names = (SERVER_ENV + name_of(key) for key in values if kind_of(key) == VARIABLE)
    settings = {name_of(key): value for key, value in values.items() if kind_of(key) == SETTING and in_containers}
    written, secret_values = secret_settings.split({name: value or "" for name, value in settings.items()})
    references = {f"{SETTING} {name}": written[name] for name in secret_settings.keys(written)}
    entries = dict.fromkeys(map(secret_settings.key_for, settings)) | {name: variables.get(name) for name in names}
    return (
        Edit(CONFIG, partial(config_with, values={**values, **references})),
        Edit(ENV, partial(env_file.with_values, changes=entries | secret_values)),
    )


def _values_of(project: Project) -> dict[str, str]:
    return reading.of_cluster(project.spec, project.secrets().values)


def _remember_attempt(cluster: Cluster, edits: _Edits) -> None:
    """Store the values that haop is about to write, so that after a kill they do not count as the owner's edits."""
    if edits.service:
        baseline, values = edits.service.baseline, _values_of(cluster.project)
        keys = edits.values.keys() - {DEFAULT_NETWORK, *(each.key for each in edits.altered)}
        written = {key: [*dict.fromkeys((*baseline.written.get(key, ()), values.get(key)))] for key in keys}
        BASELINE.write(cluster.project, replace(baseline, written=baseline.written | written))


def _remove_unapplied(before: Cluster, after: Cluster, edits: _Edits) -> None:
    """Remove the values that haop has written into the project folder, and that the applied configuration lacks."""
    applied = desired_configuration.applied_project(before.project.root)
    folder = desired_configuration.read(applied).project
    old, new, present, running = map(_values_of, (before.project, after.project, folder, applied))
    keys = [key for key in edits.values if present.get(key) == new.get(key) not in {old.get(key), running.get(key)}]
    if keys:
        former, in_containers = {key: old.get(key) for key in keys}, before.project.spec.deployment.in_containers
        file_edits = _file_edits(former, before.secrets.values, in_containers=in_containers)
        config_file.save_edits(replace(folder, edits=file_edits))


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


def _change_networks(cluster: Cluster, edits: _Edits, operator: Operator) -> None:
    """Take the service and the nodes off the networks that the service has left, or put it on the default one."""
    for drift in edits.of_service:
        if drift.key == DEFAULT_NETWORK:
            _set_default_network(cluster, operator, is_joined=drift.value is not None)
        elif kind_of(drift.key) == NETWORK and drift.value is None:
            for node in cluster.project.spec.nodes:
                containers, network = cluster.runtime.containers(node.name), name_of(drift.key)
                if (found := containers.inspect(node.name)) and network in found["NetworkSettings"]["Networks"]:
                    containers.disconnect(node.name, network)


def _set_default_network(cluster: Cluster, operator: Operator, *, is_joined: bool) -> None:
    from haop.addons.endpoint.config import PrimaryEndpoint
    from haop.application import override_file, override_record, override_text
    from haop.model.service import State
    from haop.steps.adoption import service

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
    if not edits.service:
        return
    from haop.steps.drift.service import read

    with tolerated("haop status may name an edit that has arrived", HaopError, OSError):
        if service := read(cluster, assessment.status) if edits.lines(None) else edits.service:
            needs_restart = any(each.code == "restart-needed" for each in assessment.findings)
            baseline = service.advanced
            seen = {each.key: str(each.value) for each in edits.of_service if not each.is_supported}
            baseline = replace(baseline, service=baseline.service | seen, awaiting=(*service.carried,) * needs_restart)
            if baseline != BASELINE.read_if_intact(cluster.project):
                BASELINE.write(cluster.project, baseline)


def _observed_again(cluster: Cluster, assessment: status.Assessment) -> status.Assessment:
    """Return the status again, since the last one is from before the networks and the baseline were changed."""
    new = status.observe(Cluster.of(desired_configuration.applied_project(cluster.project.root)))
    notes = (each for each in assessment.findings if each.code not in findings.CODES)
    new = replace(new, findings=tuple(dict.fromkeys((*new.findings, *notes))))
    return store_hooks.with_failed_edits(new, store_hooks.failed_edits(assessment))
