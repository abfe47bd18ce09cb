"""`haop status`: the state of the cluster, and its problems."""

import logging
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial

from haop.core.cluster import (
    Cluster,
    access,
    adopted_volume,
    busy_clients,
    capacity,
    collations,
    disks,
    missing_resources,
    stopped_services,
)
from haop.core.cluster.feature import Feature, features
from haop.core.engines import blindness
from haop.core.engines.nodes import observe_servers
from haop.core.operations import desired_configuration, lost_state_directory
from haop.core.project import losses, unfinished
from haop.core.state.record import Damaged
from haop.core.state.records import pairing, replacement
from haop.core.state.records.pairing import Contact
from haop.errors import HaopError
from haop.model import catalogue, external_files
from haop.model.catalogue import inhibition
from haop.model.docker_resource import DockerResource
from haop.model.finding import Finding, Severity, not_examined
from haop.model.health import Health, assess, assess_containers, health
from haop.model.offsite_verdict import OffsiteVerdict
from haop.model.restore_limits import RestoreLimits
from haop.model.service import ServiceState, State
from haop.model.status import ClusterStatus
from haop.system.waiting import in_background

_LOG = logging.getLogger(__name__)

type _Examinations = Mapping[str, Callable[[], Iterable[Finding]]]
type _Missing = dict[str, Collection[DockerResource]]


@dataclass(frozen=True, slots=True)
class Assessment:
    """The observed cluster, with findings and health."""

    status: ClusterStatus
    findings: tuple[Finding, ...]
    health: Health
    sidecars: Mapping[str, ServiceState]
    contact: Contact | None = None  # with the other machine
    files_backed_up_at: datetime | None = None
    restorable: RestoreLimits | None = None  # None: there are no backups
    offsite: OffsiteVerdict | None = None  # None: there is no offsite store
    # Of a command that has replaced the data:
    warnings: tuple[str, ...] = ()
    refused_writes: tuple[Finding, ...] = ()  # also among the findings


def observe(cluster: Cluster) -> Assessment:
    """Query all nodes at once, and assess the result. A part that cannot be examined is a finding, and hides no other.

    Raises:
        HaopError: nothing can be seen: the runtime does not answer, nor does any server.
    """
    if cluster.backup_answers is None:
        cluster = replace(cluster, backup_answers={})
    return _observe(cluster, whole=True)


def obstacle(cluster: Cluster, *, despite_stopped: bool = False) -> Finding | None:
    """Query the cluster, and return the first finding that blocks a switchover, or None.

    What cannot block a switchover is not examined.

    With `despite_stopped`, a standby that is stopped, or whose host does not answer, blocks nothing.
    """
    found = _observe(cluster, whole=False)
    away = {node.name for node in found.status.nodes if node.service.state in {State.STOPPED, State.UNKNOWN}}
    away -= {node.name for node in found.status.reachable}
    others = tuple(finding for finding in found.findings if not (despite_stopped and finding.node in away))
    return blocking_finding(cluster, replace(found, findings=others))


def blocking_finding(cluster: Cluster, assessment: Assessment) -> Finding | None:
    """Return the first finding that blocks a switchover; None if there is none.

    Only replication problems block it, not others such as missing checksums or an application that is down.
    """
    nodes = {node.name for node in cluster.project.spec.nodes}
    for finding in assessment.findings:
        if finding.severity is not Severity.INFO:
            entry = catalogue.find(finding.code)
            blocks = entry.blocks_switchover if entry else None
            if blocks or (blocks is None and finding.node in nodes):
                return finding
    return None


def _observe(cluster: Cluster, *, whole: bool) -> Assessment:
    with cluster.accounts.sessions.reusing():
        try:
            status = blindness.observe(cluster.engine.observe, cluster.runtime, cluster.engine.role_on_disk)
        except (HaopError, OSError) as error:
            status = observe_servers(cluster.project.spec, cluster.runtime, cluster.accounts.admin)
            if not any(status.reachable):
                raise
            return _assess(cluster, status, _reason(error), whole=whole)
        if whole and adopted_volume.notice_put_back(cluster, status):
            status = cluster.engine.observe()
        return _assess(cluster, status, None, whole=whole)


def _assess(cluster: Cluster, status: ClusterStatus, runtime_problem: str | None, *, whole: bool) -> Assessment:
    spec = cluster.project.spec
    sidecars = dict.fromkeys(spec.sidecars, ServiceState(State.UNKNOWN))
    silent_hosts = {node.endpoint.host for node in status.nodes if node.service.state is State.UNKNOWN}
    missing: _Missing = {}

    def services() -> Iterable[Finding]:
        if runtime_problem:  # it is not asked again: each request may wait for a timeout
            raise HaopError(runtime_problem)
        sidecars.update({name: cluster.runtime.state(name) for name in spec.sidecars})
        yield from assess_containers(spec, status, sidecars)
        if whole:
            missing.update(cluster.runtime.missing_resources())

    of_records: _Examinations = {
        "the state directory": partial(lost_state_directory.findings, cluster.project),
        "the runtime": services,
        "the record of operations": partial(unfinished.findings, cluster.project),
        "the record of losses": partial(losses.findings, cluster.project, silent_hosts),
        "the engine": partial(cluster.engine.findings, status),
    }
    of_disks: _Examinations = {"the disks": partial(disks.findings, cluster, status)}
    of_servers: _Examinations = {
        "the access of the roles": partial(access.findings, cluster, status),
        **of_disks,
        "the collations": partial(collations.findings, cluster, status),
        "the folder": partial(desired_configuration.findings, cluster.project),
        "the capacity": partial(capacity.findings, cluster, status),
    }
    with ThreadPoolExecutor(1, "servers") as pool:  # they answer while the features are imported and ask the runtime
        answers = pool.submit(_findings, of_servers if whole else of_disks)
        findings = (*assess(spec, status), *external_files.assess(spec, status), *_findings(of_records))
        hooks = features(cluster.deployment, of_follower=spec.follows) if whole else []
        more = _feature_findings(cluster, status, hooks)
        findings += (*answers.result(), *more)
    findings = _after_new_passwords(cluster, status, findings, hooks)
    findings = _after_recovered_tasks(cluster, status, findings, hooks)
    if whole:
        findings = tuple(stopped_services.explained(cluster, status, findings))
        findings = tuple(missing_resources.explained(spec, status, findings, missing))
        findings = tuple(busy_clients.named(cluster, findings))
    findings = inhibition.apply(findings)
    with suppress(OSError):
        findings = tuple(unfinished.with_usable_hints(cluster.project, findings))
    findings = tuple(sorted(findings, key=lambda finding: list(Severity).index(finding.severity)))
    contact = pairing.read_contact(cluster.project.records) if spec.has_link else None
    files_at = None
    with suppress(HaopError, OSError):  # a finding says that the feature was not examined
        files_at = next(filter(None, (each.files_backed_up_at(cluster) for each in hooks)), None)
    restorable = next(filter(None, (each.restorable(cluster) for each in hooks)), None)
    offsite = next(filter(None, (each.offsite_verdict(cluster, status, findings, files_at) for each in hooks)), None)
    overall = health(status, findings, follows=spec.follows)
    return Assessment(status, findings, overall, sidecars, contact, files_at, restorable, offsite)


def _feature_findings(cluster: Cluster, status: ClusterStatus, hooks: Collection[Feature]) -> list[Finding]:
    """Return the findings of the features in the features' order, whichever answers first."""

    def examine(feature: Feature) -> list[Finding]:
        return list(_examined(f"the {feature.name} feature", partial(feature.findings, cluster, status)))

    started = {each: in_background(partial(examine, each), name=each.name) for each in hooks if each.runs_scripts}
    found = {each: examine(each) for each in hooks if each not in started}
    found |= {each: answer.result() for each, answer in started.items()}
    return [finding for each in hooks for finding in found[each]]


def _after_recovered_tasks(
    cluster: Cluster, status: ClusterStatus, findings: tuple[Finding, ...], hooks: Collection[Feature]
) -> tuple[Finding, ...]:
    """Check the record of a failed post-restore task against the cluster: its service may have started by itself."""
    if not any(each.code == "step-failed" for each in findings):
        return findings
    with suppress(HaopError, OSError):  # the failure then stays a warning
        failed = record.failures if (record := replacement.read(cluster.project)) else ()
        recovered = [task for task in failed if any(each.has_recovered(cluster, status, task) for each in hooks)]
        return tuple(unfinished.with_recovered_tasks(cluster.project, findings, recovered))
    return findings


def _after_new_passwords(
    cluster: Cluster, status: ClusterStatus, findings: tuple[Finding, ...], hooks: Iterable[Feature]
) -> tuple[Finding, ...]:
    """Log in again as the application, if that was refused and a feature may know another password."""
    if not any(each.code == "application-refused" for each in findings):
        return findings
    with suppress(HaopError, OSError):  # the refusal then stays a finding
        if any(each.find_passwords(cluster) for each in hooks):
            return (*(each for each in findings if each.code not in access.CODES), *access.findings(cluster, status))
    return findings


def _findings(examinations: _Examinations) -> list[Finding]:
    return [finding for subject, examine in examinations.items() for finding in _examined(subject, examine)]


def _examined(subject: str, examine: Callable[[], Iterable[Finding]]) -> Iterator[Finding]:
    """Yield the findings of one examination; if it fails, also a finding that says why."""
    try:
        yield from examine()
    except Damaged:  # the record of operations has that finding
        return
    except Exception as error:  # noqa: BLE001 - not even a bug may hide the rest of an outage
        _LOG.debug("%s could not be examined", subject, exc_info=error)
        yield not_examined(subject, _reason(error))


def _reason(error: Exception) -> str:
    if isinstance(error, HaopError):
        return error.message
    if isinstance(error, OSError):
        return f"{error.strerror} ({error.filename})" if error.filename else error.strerror or str(error)
    return f"a bug in haop ({type(error).__name__}); haop --verbose status shows where"  # its text may have secrets
