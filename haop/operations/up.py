"""`haop up`: bring the cluster up from any state, and verify its replication."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from importlib import import_module
from typing import TypeAlias

from haop.cluster import Cluster, disks, orphans
from haop.cluster.feature import Feature, features
from haop.engines.base import Restorable, ignore_event
from haop.errors import Degraded, HaopError, PrimaryChanged, Refused
from haop.model.finding import Finding, Severity
from haop.model.health import missing_files
from haop.model.hint import Hint
from haop.model.service import Service, State
from haop.model.settings import Restarts
from haop.operations import declared, outage, placement, post_restore, render, sizing, status, switchover
from haop.operations import restart as restarts
from haop.operations.apply import apply, confirm
from haop.project import claims, guard_hold, intent, replacement
from haop.project.audit import audited
from haop.project.placement import NotPlaced
from haop.system.alongside import alongside
from haop.system.progress import Progress

# Called with the planned restarts or removals, a line for each; returns whether they may be done.
Consent: TypeAlias = Callable[[Sequence[str]], bool]


def refuse(_plan: Sequence[str]) -> bool:
    """Allow no restart and no removal."""
    return False


def up(
    cluster: Cluster,
    progress: Progress,
    consent: Consent = refuse,
    *,
    prune: bool = False,
    accept_loss: bool = False,
    declarations: bool = True,
    is_staged: bool = False,
) -> status.Assessment:
    """Start, clone or rejoin what is not running, apply the cluster's configuration, and verify replication.

    If a command has replaced the data, this includes the tasks of `post_restore.py`.

    Args:
        cluster: the cluster.
        progress: reports each step.
        consent: called before a running service is restarted or removed; a refused restart becomes a finding.
        prune: whether to remove the nodes and services that are no longer in `haop.toml`.
        accept_loss: over hosts, whether to start although a node that cannot be read may have later data.
        declarations: whether to apply the further roles and databases, and the extensions; a repair does without.
        is_staged: the caller has just applied this cluster, and will apply it again for its own records.

    Raises:
        Refused: a condition is not met; nothing was started, unless only a server could show that.
        NoPrimary: no node may start as the primary, or two did.
        DeadlineExceeded: a step took too long; the next `haop up` continues from there.
    """
    cluster.runtime.begin_check()
    replaced = replacement.pending(cluster.project)
    declarations = declarations and not (replaced and replacement.Task.DECLARATIONS in replaced.tasks)
    if declarations:
        declared.check(cluster)
    consent = outage.asking()(consent)
    staged = cluster if is_staged else None
    attempt = partial(
        _up,
        progress=progress,
        consent=consent,
        prune=prune,
        accept_loss=accept_loss,
        declarations=declarations,
        staged=staged,
    )
    with cluster.accounts.sessions.reusing(), outage.watched(cluster, progress):
        cluster = follow_changes(cluster, progress)
        try:
            with placement.kept_on_error(cluster.project):
                return attempt(placement.for_up(cluster, progress))
        except NotPlaced as error:
            return attempt(placement.adopt(cluster, error.instead))


def follow_changes(cluster: Cluster, progress: Progress) -> Cluster:
    """The cluster, once `haop.toml` and `.env` follow what has changed around them, such as the project's path."""
    for feature in features():
        cluster = feature.follow_changes(cluster, progress)
    return cluster


def _up(
    cluster: Cluster,
    *,
    progress: Progress,
    consent: Consent,
    prune: bool,
    accept_loss: bool,
    declarations: bool,
    staged: Cluster | None,
) -> status.Assessment:
    engine = cluster.engine
    rearrangement = engine.plan_host_changes()
    moves = rearrangement.plan if rearrangement else ()
    orphan_names = cluster.runtime.orphans() if rearrangement else orphans.find(cluster)
    removals = orphans.removal_plan(cluster, orphan_names) if prune else ()
    if (moves or removals) and not _is_allowed(cluster, consent, (*moves, *removals)):
        keep = Hint("; to keep these nodes: haop up without --prune", "up") if removals else ""
        raise Refused("not confirmed", hint=Hint(f"to confirm: --yes{keep}", includes=[keep]))
    states = {node.name: cluster.runtime.state(node.name) for node in cluster.project.spec.nodes}
    if problem := missing_files(states):
        raise Refused(problem[0], hint=problem[1])
    _kill_intruders(cluster)
    _complete_restore(cluster)
    replaced = post_restore.prepare(cluster, progress)
    hooks = _hooks(is_archive_late=bool(replaced and replacement.Task.ARCHIVE in replaced.tasks))
    for feature in features():
        feature.before_up(cluster)
    _check_runtime(cluster)
    sizing.require_memory(cluster.project.spec)
    services = _services(cluster, hooks)
    engine.check(services)
    require_unedited_stack(cluster)
    if rearrangement:
        rearrangement.run(progress, ignore_event)
    new_nodes = [name for name, found in states.items() if found.state is State.ABSENT]
    with cluster.accounts.sessions.reusing(), ExitStack() as recorded:  # an edited cluster has sessions of its own
        with orphans.never_promoted(cluster, orphan_names):
            with claims.claim(cluster.project, new_nodes, cloning=True):
                cluster, outdated = apply(cluster, progress, services, is_staged=cluster is staged)
                for feature in features():
                    feature.before_start(cluster, orphan_names)
                outcome = recorded.enter_context(audited(cluster.project, "up"))
                recorded.enter_context(disks.explain_disk_full(cluster))
                outcome.detail = _converge(cluster, services, progress, accept_loss=accept_loss)
            confirm(cluster)
            _clean_up(cluster, progress)
            if prune and orphan_names:
                orphans.remove(cluster, orphan_names, progress)
                outcome.detail += f"; removed {', '.join(orphan_names)}"
            engine.record_hosts(forget_silent=prune)
            if replaced:
                post_restore.begin_archive(cluster, replaced)
            _run_after_up(cluster, hooks, progress)
        # Warnings leave the health, and with it the exit code, as it is.
        warnings = _restart_outdated(cluster, outdated, progress, consent, renews_routes=_renews_routes(cluster))
        if not warnings:
            render.remember_programs(cluster.project)  # else the next `haop up` reports the changed programs again
        if declarations:  # after the restarts: an extension may need their image, or their libraries
            declared.converge(cluster, progress)
        assessment = post_restore.complete(cluster, replaced, progress) if replaced else status.observe(cluster)
        warnings += orphans.findings(() if prune else orphan_names) + sizing.findings(cluster.project.spec)
        warnings += tuple(finding for feature in features() for finding in feature.warnings(cluster))
        return replace(assessment, findings=tuple(dict.fromkeys((*assessment.findings, *warnings))))


def require_startable(cluster: Cluster, *, with_backups: bool = True) -> None:
    """Before the data are replaced: refuse what `up` would refuse afterwards. Changes nothing."""
    for feature in _hooks(is_archive_late=not with_backups):
        feature.before_up(cluster)
    sizing.require_memory(cluster.project.spec)
    require_unedited_stack(cluster)


def require_unedited_stack(cluster: Cluster) -> None:
    """Refuse at once what `apply` would refuse."""
    if not cluster.project.is_applied:
        render.check(cluster.project, cluster.stack())


def _check_runtime(cluster: Cluster) -> None:
    settings = cluster.settings()
    with alongside(partial(import_module, "haop.project.certificates")):  # for the services; the check mostly waits
        cluster.runtime.check(settings)


def _run_after_up(cluster: Cluster, hooks: Sequence[Feature], progress: Progress) -> None:
    with alongside(*(partial(feature.beside_after_up, cluster) for feature in hooks)):
        for feature in hooks:
            feature.after_up(cluster, progress)


def _is_allowed(cluster: Cluster, consent: Consent, plan: Sequence[str]) -> bool:
    cluster.accounts.sessions.close_idle()  # the answer may take long
    return consent(plan)


def _hooks(*, is_archive_late: bool) -> list[Feature]:
    return [feature for feature in features() if not (is_archive_late and feature.late_sidecars)]


def _services(cluster: Cluster, hooks: Sequence[Feature]) -> dict[str, Service]:
    """All but the late sidecars of the other features."""
    late = {name for feature in features() if feature not in hooks for name in feature.late_sidecars}
    late |= {name for name, sidecar in cluster.project.spec.sidecars.items() if sidecar.name in late}
    return {name: service for name, service in cluster.services().items() if name not in late}


def _clean_up(cluster: Cluster, progress: Progress) -> None:
    if intent.read(cluster.project):
        with progress.step("clean up after the interrupted command"), guard_hold.hold(cluster.project):
            for feature in features():
                feature.clean_up(cluster)
            intent.clear(cluster.project)


def _converge(cluster: Cluster, services: Mapping[str, Service], progress: Progress, *, accept_loss: bool) -> str:
    """Converge; retry once after a failover, or if a node stopped: a killed command may have just signalled it."""
    running = [node.name for node in cluster.project.spec.nodes if _has_state(cluster, node.name, State.RUNNING)]
    converge = partial(cluster.engine.converge, accept_loss=accept_loss)
    try:
        done = converge(services, progress)
    except PrimaryChanged:
        pass
    except HaopError:
        if not any(_has_state(cluster, name, State.STOPPED) for name in running):
            raise
    else:
        if not any(_has_state(cluster, name, State.STOPPED) for name in running):
            return done
    return converge(services, progress)


def _has_state(cluster: Cluster, node: str, state: State) -> bool:
    found = cluster.runtime.state(node)
    return found.state is state and not found.needs_rebuild


def _kill_intruders(cluster: Cluster) -> None:
    """Kill servers that run on the data of fenced nodes, before anything else: they may use a node's port."""
    runtime, nodes = cluster.runtime, [node.name for node in cluster.project.spec.nodes]
    if runtime.data and any(runtime.state(name).intruder for name in nodes):
        with audited(cluster.project, "kill intruder") as outcome:
            killed = {name: runtime.data.enforce(name) for name in nodes}
            outcome.detail = "; ".join(
                f"killed {server}, which was running on the data of {name} (fenced)"
                for name, server in killed.items()
                if server
            )


def _complete_restore(cluster: Cluster) -> None:
    """Stop a primary whose restore was interrupted when haop was killed; its next start swaps in the restored data.

    The standbys are marked for a rebuild once more: one may have rejoined the old data meanwhile.
    """
    data, engine = cluster.runtime.data, cluster.engine
    if data and isinstance(engine, Restorable):
        for node in cluster.project.spec.nodes:
            if data.replacing(node.name) and _has_state(cluster, node.name, State.RUNNING):
                with guard_hold.hold(cluster.project):
                    engine.activate_restored_data(node.name, node.name)


def _renews_routes(cluster: Cluster) -> bool:
    """Whether the endpoint and the pooler must get the nodes' programs at once, although clients are refused meanwhile.

    A container keeps its older programs, which work with a newer server; those of a process may be uninstalled.
    """
    replaced = replacement.pending(cluster.project)
    if not (replaced and replaced.is_other_cluster and replacement.Task.START in replaced.tasks):
        return False
    return replaced.are_older or not cluster.deployment.in_containers


def _restart_outdated(
    cluster: Cluster, outdated: Sequence[str], progress: Progress, consent: Consent, *, renews_routes: bool
) -> tuple[Finding, ...]:
    """Restart the outdated services, if `consent` allows it; otherwise return a finding."""
    specs = cluster.project.spec.sidecars
    outdated = [name for name in outdated if not (name in specs and specs[name].is_guard)]  # its feature has done it
    needs_no_consent = {
        name for name, each in specs.items() if not each.serves_clients or (renews_routes and each.fits_version)
    }
    if unasked := [name for name in outdated if name in needs_no_consent]:
        restarts.sidecars(cluster, unasked, progress)
        outdated = [name for name in outdated if name not in unasked]
    changes = cluster.engine.pending(outdated)
    if not changes:
        return ()
    if not _is_allowed(cluster, consent, _restart_plan(cluster, changes)):
        return (_restart_needed(changes),)
    nodes = {node.name for node in cluster.project.spec.nodes}
    if nodes & changes.waiting:
        restarts.rolling(cluster, progress, outdated, only=changes.waiting)
    if sidecars := [name for name in outdated if name not in nodes]:
        restarts.sidecars(cluster, sidecars, progress)
    if remaining := cluster.engine.pending():
        raise Degraded(
            f"still needs a restart: {'; '.join(remaining.summary())}", hint=Hint("haop restart --rolling", "restart")
        )
    return ()


def _restart_plan(cluster: Cluster, changes: Restarts) -> tuple[str, ...]:
    spec, observed = cluster.project.spec, cluster.engine.observe()
    nodes = frozenset(node.name for node in spec.nodes)
    primary = observed.primary.name if observed.primary else "the primary"
    lines = list(changes.summary())
    if changes.primary_first(nodes):
        first = [f"the primary {primary} in place"] if changes.settings.get(primary) else []
        others = sorted({*changes.nodes} - {primary})
        lines.append(f"restart {'; then '.join([*first, *([', '.join(others)] if others else [])])}")
    elif names := nodes & changes.waiting:
        standbys = sorted(names - {primary})
        steps = [f"restart {', '.join(standbys)}"] if standbys else []
        lines.append(
            "; ".join([*steps, *([f"switch over; restart {primary} as a standby"] if primary in names else [])])
        )
        lines += [each.message for each in switchover.warnings_of_restart(cluster)] if primary in names else []
        lines += ["then restart in place for lowered settings, the new primary first"] if changes.lowers else []
    sidecars = [name for name in changes.outdated if name not in nodes]
    return (*lines, *([f"restart {', '.join(sidecars)}"] if sidecars else []))


def _restart_needed(changes: Restarts) -> Finding:
    return Finding(
        code="restart-needed",
        severity=Severity.INFO,
        message=f"not yet in effect: {'; '.join(changes.summary())}",
        hint=Hint("restart one node after the other: haop up --yes", "up"),
    )
