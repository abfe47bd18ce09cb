"""The last steps of every command that has replaced the cluster's data, once the cluster runs on them.

A task that fails becomes a finding, and blocks neither the next one nor any command. The next `haop up` tries it again.
"""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace

from haop.core.cluster import Cluster, access, routes
from haop.core.cluster.feature import features
from haop.core.operations import declared, status
from haop.core.operations.sidecar_restart import restart_sidecars
from haop.core.state.records import replacement
from haop.core.state.records.replacement import Failure, Replacement, Task
from haop.errors import HaopError
from haop.model.config.sidecar_roles import RoutesClients
from haop.model.finding import Finding, Severity
from haop.model.health import health
from haop.model.hint import Hint, commands_of
from haop.system.progress import NO_PROGRESS, Progress
from haop.system.tolerance import tolerated

_DISABLED = "SELECT DISTINCT subname::text FROM pg_subscription WHERE NOT subenabled ORDER BY 1"


def prepare(cluster: Cluster, progress: Progress) -> Replacement | None:
    """Return the pending post-restore tasks, after starting the WAL archive early if `zero_loss` needs that.

    Call it before the standbys start. Their clones may take hours, and `zero_loss` cannot wait.
    """
    record = replacement.pending(cluster.project)
    if not (record and cluster.project.spec.zero_loss and record.is_other_cluster):
        return record
    if {Task.START, Task.ARCHIVE} <= {*record.tasks} and cluster.engine.observe().primary:
        with suppress(HaopError, OSError):  # it is tried again in its turn
            _run_task(cluster, Task.ARCHIVE, record, progress)
            replacement.write(cluster.project, record := _without(record, Task.ARCHIVE))
    return record


def begin_archive(cluster: Cluster, record: Replacement) -> None:
    """Start the WAL archive of a newly adopted database, while the guard starts. `complete` waits for the archive.

    Call it after the clones: its first backup would read the whole primary at the same time as they do.
    """
    is_first = record.by == replacement.ADOPT and not (record.are_older or record.is_other_cluster)
    if is_first and {Task.START, Task.ARCHIVE} <= {*record.tasks} and cluster.engine.observe().primary:
        with suppress(HaopError, OSError):  # it is tried again in its turn
            _run_task(cluster, Task.ARCHIVE, record, NO_PROGRESS)


def complete(cluster: Cluster, record: Replacement, progress: Progress) -> status.Assessment:
    """Do the pending post-restore tasks, test a write through each route of clients, and return the status."""
    project, warnings = cluster.project, list[str]()
    if Task.START in record.tasks and record.are_older:
        if record.by == replacement.MOVE_BACK:
            _disable_subscriptions(cluster)
        record = replace(record, subscriptions=disabled_subscriptions(cluster))
    replacement.write(project, record := replace(_without(record, Task.START), failures={}))
    for task in record.tasks:
        if task is Task.ROUTES or (task is Task.BACKUP and Task.ARCHIVE in record.failures):
            continue
        try:
            warnings += _run_task(cluster, task, record, progress)
            record = _without(record, task)
        except (HaopError, OSError) as error:
            record = _failed(record, task, error)
        replacement.write(project, record)
    refused = {(each.code, each.node): each for each in _refused_writes(cluster, progress)}
    first = next(iter(refused.values()), None)
    record = _failed(record, Task.ROUTES, HaopError(first.message)) if first else _without(record, Task.ROUTES)
    replacement.write(project, record)
    found = status.observe(cluster)
    findings = (*refused.values(), *(each for each in found.findings if (each.code, each.node) not in refused))
    return replace(
        found,
        findings=findings,
        health=health(found.status, findings),
        warnings=tuple(warnings),
        refused_writes=tuple(refused.values()) if found.status.primary else findings[:1],
    )


def takes_writes(cluster: Cluster) -> bool:
    """Return whether the application's role can write through each route of clients."""
    to_try = [*_routes(cluster)]
    return bool(to_try) and not any(routes.failures(cluster, to_try))


def _refused_writes(cluster: Cluster, progress: Progress) -> list[Finding]:
    with progress.step("write through each address that clients use"):
        failed = [*routes.failures(cluster, _routes(cluster))]
    if unfit := [each.node for each in failed if each.node and _may_run_other_version(cluster, each.node)]:
        with tolerated(f"{', '.join(unfit)} could not be restarted"):
            restart_sidecars(cluster, unfit, progress)
        return [*routes.failures(cluster, _routes(cluster))]
    return failed


def _without(record: Replacement, task: Task) -> Replacement:
    return replace(record, tasks=tuple(each for each in record.tasks if each is not task))


def disabled_subscriptions(cluster: Cluster) -> tuple[str, ...]:
    """Return the names of the primary's disabled logical subscriptions; none if there is no primary."""
    if not (primary := cluster.engine.observe().primary):
        return ()
    with cluster.connected(primary.name) as session:
        return tuple(name for (name,) in session.execute(_DISABLED))


def _disable_subscriptions(cluster: Cluster) -> None:
    if primary := cluster.engine.observe().primary:
        with cluster.connected(primary.name) as session:
            session.execute("SET synchronous_commit = local; UPDATE pg_subscription SET subenabled = false")


def _run_task(cluster: Cluster, task: Task, record: Replacement, progress: Progress) -> list[str]:
    if task is Task.DECLARATIONS:
        declared.check(cluster)
        declared.converge(cluster, progress)
    return [
        each
        for feature in features(cluster.deployment)
        for each in feature.after_replacement(cluster, task, record, progress)
    ]


def _may_run_other_version(cluster: Cluster, name: str) -> bool:
    """Return whether the named sidecar may still run the script of another PostgreSQL version."""
    return isinstance(cluster.project.spec.sidecars.get(name), RoutesClients)


def _failed(record: Replacement, task: Task, error: HaopError | OSError) -> Replacement:
    message, hint = (error.message, error.hint or "") if isinstance(error, HaopError) else (str(error), "")
    if "up" not in commands_of(hint):
        hint = (hint or "remove the cause") + Hint("; then: haop up", "up")
    failure = Failure(message, hint)
    tasks = record.tasks if task in record.tasks else (*record.tasks, task)
    return replace(record, tasks=tasks, failures={**record.failures, task: failure})


def _routes(cluster: Cluster) -> Iterable[routes.Route]:
    spec, primary = cluster.project.spec, cluster.engine.observe().primary
    if not primary:
        return
    failure = Finding(
        code="application-refused",
        severity=Severity.ERROR,
        message=f"{spec.owner} cannot write to {spec.database} on the primary {primary.name}",
        hint=access.refusal_hint(cluster),
    )
    yield routes.Route(address=primary.endpoint, failure=failure)
    for feature in features(cluster.deployment):
        with tolerated(f"no write was tried through the {feature.name}"):
            yield from feature.routes(cluster)
