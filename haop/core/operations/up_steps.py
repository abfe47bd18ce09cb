"""The steps of `haop up`, in their order: see `_Up.run`."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial

from haop.core.cluster import Cluster, disks, orphans
from haop.core.cluster.feature import Feature, features
from haop.core.engines.base import Distributed, Restorable, ignore_event
from haop.core.operations import declared, placement, post_restore, render, sizing, status
from haop.core.operations.apply import apply, record_applied
from haop.core.operations.sidecar_restart import restart_sidecars
from haop.core.project import claims, deleted_releases, guard_hold, intent
from haop.core.project.audit import AuditOutcome, audited
from haop.core.project.placement import PlacementFailed
from haop.core.state.records import replacement
from haop.core.state.records.begun_restore import BEGUN_RESTORE
from haop.core.state.records.replacement import Replacement, Task
from haop.errors import HaopError, NodeEnded, PrimaryChanged, Refused
from haop.model.config.sidecar_roles import RoutesClients, RunsGuard
from haop.model.finding import Finding, Severity
from haop.model.health import health, missing_files
from haop.model.hint import Hint
from haop.model.service import Service, ServiceState, State
from haop.model.settings import Restarts
from haop.model.status import NoAnswer, Unreachable
from haop.system.alongside import alongside
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

# Called with the planned restarts or removals, a line for each; returns whether they may be done.
type Consent = Callable[[Sequence[str]], bool]
# Called with the changes that need a restart, and the outdated services; returns whether it has restarted them.
type Restart = Callable[[Cluster, Restarts, Sequence[str]], bool]


def refuse(_plan: Sequence[str]) -> bool:
    """Return False for every plan: the `consent` callback that allows no restart and no removal."""
    return False


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """What `haop up` may do besides starting services; by default nothing. `up.up` explains the flags."""

    consent: Consent = refuse
    restart: Restart | None = None
    prune: bool = False
    accept_loss: bool = False
    declarations: bool = False
    staged: Cluster | None = None  # the cluster whose configuration the caller has just applied
    on_writable: Callable[[Cluster], None] | None = None


def run(cluster: Cluster, progress: Progress, options: Options) -> status.Assessment:
    """Bring the cluster up, and return its status.

    If the state directory or the guard's container does not work on this machine, the steps run again without it.
    """
    cluster = adapt_configuration(cluster, progress)
    try:
        with placement.restored_on_error(cluster.project):
            return _Up(placement.for_up(cluster, progress), progress, options).run()
    except PlacementFailed as error:
        return _Up(placement.store(cluster, error.instead), progress, options).run()


def run_unattended(cluster: Cluster, progress: Progress) -> None:
    """Bring the cluster up without a question: remove nothing, and leave restarts that need consent pending."""
    cluster.runtime.begin_check()
    with cluster.accounts.sessions.reusing():
        run(cluster, progress, Options())


class _Up:
    """One attempt to bring a cluster up."""

    def __init__(self, cluster: Cluster, progress: Progress, options: Options) -> None:
        self._cluster, self._progress, self._options = cluster, progress, options
        self._host_changes = cluster.engine.plan_host_changes() if isinstance(cluster.engine, Distributed) else None
        self._orphans = cluster.runtime.orphans() if self._host_changes else orphans.find(cluster)
        self._replaced: Replacement | None = None  # the post-restore tasks, if a command has replaced the data
        self._applies_folder = not cluster.project.is_applied
        self._on_writable = options.on_writable  # None once it has been called

    def run(self) -> status.Assessment:
        """Run all steps, and return the cluster's status."""
        self._confirm_moves_and_removals()
        states = self._check_nodes()
        new_nodes = [name for name, found in states.items() if found.state is State.ABSENT]
        self._kill_intruders(states)
        self._resume_restore()
        services = self._check_services()
        self._change_hosts()
        # A cluster whose configuration haop has edited has other sessions than the caller's.
        with self._cluster.accounts.sessions.reusing(), ExitStack() as audit:
            with orphans.never_promoted(self._cluster, self._orphans):
                with claims.claim(self._cluster.project, new_nodes, cloning=True):
                    outdated = self._apply_configuration(services)
                    outcome = self._begin_audit(audit)
                    outcome.detail, outdated = self._start_services(services, new_nodes, outdated)
                record_applied(self._cluster)
                self._cluster.runtime.release_data()
                self._clean_up_interrupted_command()
                self._prune(outcome)
                deleted_releases.clean_up(self._cluster.project)
                self._start_features()
                if not self._cluster.project.spec.zero_loss:  # it takes effect only with the post-restore tasks
                    self._report_writable()
            pending_restarts = self._restart_outdated(outdated)
            self._apply_declarations()
            assessment = self._verify(pending_restarts)
            BEGUN_RESTORE.remove(self._cluster.project)
            return assessment

    def _confirm_moves_and_removals(self) -> None:
        moves = self._host_changes.plan if self._host_changes else ()
        removals = orphans.removal_plan(self._cluster, self._orphans) if self._options.prune else ()
        if (moves or removals) and not ask(self._cluster, self._options.consent, (*moves, *removals)):
            keep = Hint("; to keep these nodes: haop up without --prune", "up") if removals else ""
            raise Refused("not confirmed", hint=Hint(f"to confirm: --yes{keep}", includes=[keep]))

    def _check_nodes(self) -> dict[str, ServiceState]:
        """Refuse if files of a node are missing. Return the state of each node."""
        states = {node.name: self._cluster.runtime.state(node.name) for node in self._cluster.project.spec.nodes}
        if problem := missing_files(states):
            raise Refused(problem[0], hint=problem[1])
        return states

    def _kill_intruders(self, states: Mapping[str, ServiceState]) -> None:
        """Kill servers that run on the data of fenced nodes: they may use a node's port."""
        runtime = self._cluster.runtime
        if runtime.data and any(found.intruder for found in states.values()):
            with audited(self._cluster.project, "kill intruder") as outcome:
                killed = {name: runtime.data.enforce(name) for name in states}
                outcome.detail = "; ".join(
                    f"killed {server}, which was running on the data of {name} (fenced)"
                    for name, server in killed.items()
                    if server
                )

    def _resume_restore(self) -> None:
        _complete_restore(self._cluster)
        self._replaced = post_restore.prepare(self._cluster, self._progress)

    def _check_services(self) -> dict[str, Service]:
        """Refuse if a feature, the runtime or the engine could not start. Return the services to start."""
        cluster = self._cluster
        for feature in features(self._cluster.deployment):
            feature.before_up(cluster)
        cluster.runtime.check(cluster.settings())
        sizing.require_memory(cluster.project.spec)
        services = _starting_services(cluster, self._features())
        cluster.engine.check(services)
        require_unedited_stack(cluster)
        return services

    def _features(self) -> list[Feature]:
        return starting_features(
            self._cluster, is_archive_late=bool(self._replaced and Task.ARCHIVE in self._replaced.tasks)
        )

    def _change_hosts(self) -> None:
        if self._host_changes:
            self._host_changes.run(self._progress, ignore_event)

    def _apply_configuration(self, services: Mapping[str, Service]) -> Sequence[str]:
        """Apply the configuration, and create the services. Return the running services that are outdated."""
        is_staged = self._cluster is self._options.staged
        self._cluster, outdated = apply(self._cluster, self._progress, services, is_staged=is_staged)
        for feature in features(self._cluster.deployment):
            feature.before_start(self._cluster, self._orphans)
        return outdated

    def _begin_audit(self, audit: ExitStack) -> AuditOutcome:
        """Record the result of all later steps in the audit trail, when `audit` is closed."""
        outcome = audit.enter_context(audited(self._cluster.project, "up"))
        audit.enter_context(disks.explain_disk_full(self._cluster))
        return outcome

    def _start_services(
        self, services: Mapping[str, Service], new_nodes: Sequence[str], outdated: Sequence[str]
    ) -> tuple[str, Sequence[str]]:
        """Start, clone or rejoin what is not running. Return a summary, and the services that are still outdated.

        It tries once more after a failover, or if a node stopped: a killed command may have just signalled that node.
        A container that Docker keeps restarting counts as running, so an outdated one is replaced only then.
        """
        cluster = self._cluster
        nodes = [node.name for node in cluster.project.spec.nodes if node.name in outdated]
        if stranded := [name for name in nodes if cluster.runtime.state(name).needs_rebuild]:
            outdated = self._replace(stranded, services)  # a rebuild runs in that container, and may need its mounts
        running = [node.name for node in cluster.project.spec.nodes if _has_state(cluster, node.name, State.RUNNING)]
        converge = partial(
            cluster.engine.converge,
            services,
            self._progress,
            accept_loss=self._options.accept_loss,
            before_clones=self._serve_application if self._can_serve_before_clones(new_nodes) else None,
        )
        try:
            done = converge()
        except PrimaryChanged:
            pass
        except HaopError as error:
            if failing := [] if isinstance(error, Refused) else _failing_nodes(cluster, outdated, error):
                outdated = self._replace(failing, services)
            elif not any(_has_state(cluster, name, State.STOPPED) for name in running):
                raise
        else:
            if not any(_has_state(cluster, name, State.STOPPED) for name in running):
                return done, outdated
        return converge(), outdated

    def _replace(self, nodes: Sequence[str], services: Mapping[str, Service]) -> Sequence[str]:
        """Stop these outdated nodes, and create them again. Return the services that are still outdated."""
        with claims.claim(self._cluster.project, nodes):
            for name in nodes:
                self._cluster.runtime.stop(name)
            return self._cluster.runtime.create(services, self._progress.step)

    def _can_serve_before_clones(self, new_nodes: Sequence[str]) -> bool:
        """Return whether an application may be waiting for the primary, and its commits would wait for no standby."""
        spec = self._cluster.project.spec
        if spec.sync_strict or spec.zero_loss:
            return False
        if self._replaced and Task.START in self._replaced.tasks:  # such data name no synchronous standby
            return self._replaced.by != replacement.ADOPT  # an adoption has let its clients in already
        return not spec.synchronous and len(new_nodes) < len(spec.nodes)

    def _serve_application(self) -> None:
        for feature in features(self._cluster.deployment):
            with tolerated(f"the application may have to wait for the standbys ({feature.name})"):
                feature.before_clones(self._cluster, self._progress)
        self._report_writable()

    def _report_writable(self) -> None:
        if (report := self._on_writable) and post_restore.takes_writes(self._cluster):
            self._on_writable = None
            report(self._cluster)

    def _clean_up_interrupted_command(self) -> None:
        project = self._cluster.project
        if intent.read(project):
            with self._progress.step("clean up after the interrupted command"), guard_hold.hold(project):
                for feature in features(self._cluster.deployment):
                    feature.clean_up(self._cluster)
                intent.clear(project)

    def _prune(self, outcome: AuditOutcome) -> None:
        """Remove the orphans if `--prune` was given, and record which hosts remain."""
        if self._options.prune and self._orphans:
            orphans.remove(self._cluster, self._orphans, self._progress)
            outcome.detail = f"{outcome.detail}; removed {', '.join(self._orphans)}"
        if isinstance(self._cluster.engine, Distributed):
            self._cluster.engine.record_hosts(forget_silent=self._options.prune)

    def _start_features(self) -> None:
        cluster, starting = self._cluster, self._features()
        if self._replaced:
            post_restore.begin_archive(cluster, self._replaced)
        with alongside(*(partial(feature.beside_after_up, cluster) for feature in starting)):
            for feature in starting:
                feature.after_up(cluster, self._progress)

    def _restart_outdated(self, outdated: Sequence[str]) -> tuple[Finding, ...]:
        """Restart the outdated services. Return a finding if a restart needs consent and has not got it."""
        cluster, restart = self._cluster, self._options.restart
        outdated = _restart_without_consent(cluster, outdated, self._progress)
        changes = cluster.engine.pending(outdated)
        if changes and not (restart and restart(cluster, changes, outdated)):
            return (_restart_needed(changes),)  # the next `haop up` reports the changed programs again
        render.remember_programs(cluster.project)
        return ()

    def _apply_declarations(self) -> None:
        """Create the declared roles, databases and extensions. An extension may need a restart before this step."""
        if self._options.declarations:
            declared.converge(self._cluster, self._progress)

    def _verify(self, warnings: tuple[Finding, ...]) -> status.Assessment:
        """Complete any post-restore tasks, and return the status. Warnings change neither health nor exit code."""
        cluster, replaced = self._cluster, self._replaced
        assessment = post_restore.complete(cluster, replaced, self._progress) if replaced else status.observe(cluster)
        failed = [each for feature in features(cluster.deployment) for each in feature.verify(cluster, self._progress)]
        if failed and self._applies_folder:
            assessment = _degraded_by(assessment, failed)
        else:
            warnings += tuple(failed)
        warnings += orphans.findings(() if self._options.prune else self._orphans)
        warnings += sizing.findings(cluster.project.spec)
        warnings += tuple(
            finding for feature in features(self._cluster.deployment) for finding in feature.warnings(cluster)
        )
        return replace(assessment, findings=tuple(dict.fromkeys((*assessment.findings, *warnings))))


def adapt_configuration(cluster: Cluster, progress: Progress) -> Cluster:
    """Adapt `haop.toml` and `.env` to changes around them, such as the project's path, and return the new cluster."""
    for feature in features(cluster.deployment):
        cluster = feature.adapt_configuration(cluster, progress)
    return cluster


def require_unedited_stack(cluster: Cluster) -> None:
    """Refuse if applying the desired configuration would overwrite a file of `stack/` that was edited by hand."""
    if not cluster.project.is_applied:
        render.check(cluster.project, cluster.stack())


def ask(cluster: Cluster, consent: Consent, plan: Sequence[str]) -> bool:
    """Close haop's idle database sessions, then return whether `consent` agrees to the plan."""
    cluster.accounts.sessions.close_idle()  # the answer may take long
    return consent(plan)


def starting_features(cluster: Cluster, *, is_archive_late: bool) -> list[Feature]:
    """Return the features that start with the nodes: all, unless a post-restore task starts the WAL archive later."""
    return [feature for feature in features(cluster.deployment) if not (is_archive_late and feature.late_sidecars)]


def _starting_services(cluster: Cluster, starting: Sequence[Feature]) -> dict[str, Service]:
    """Return the cluster's services, without the late sidecars of the features that do not start yet."""
    late = {
        name for feature in features(cluster.deployment) if feature not in starting for name in feature.late_sidecars
    }
    late |= {name for name, sidecar in cluster.project.spec.sidecars.items() if sidecar.name in late}
    return {name: service for name, service in cluster.services().items() if name not in late}


def _has_state(cluster: Cluster, node: str, state: State) -> bool:
    found = cluster.runtime.state(node)
    return found.state is state and not found.needs_rebuild


def _failing_nodes(cluster: Cluster, names: Sequence[str], error: HaopError) -> list[str]:
    """Return the nodes among these services that have ended, or in which neither a server nor a rewind runs."""

    def is_failing(node: Unreachable) -> bool:
        if isinstance(error, NodeEnded) and error.node == node.name:  # Docker may have started it again
            return True
        data, has_no_server = cluster.runtime.data, node.kind in {NoAnswer.REFUSED, NoAnswer.LOST}
        if node.service.state is State.RUNNING:
            return has_no_server and not (data and data.rejoining(node.name))
        return node.service.state is State.STOPPED

    nodes = cluster.engine.observe().nodes if names else ()
    return [node.name for node in nodes if node.name in names and isinstance(node, Unreachable) and is_failing(node)]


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


def _restart_without_consent(cluster: Cluster, outdated: Sequence[str], progress: Progress) -> list[str]:
    """Restart the outdated sidecars that need no consent, and return the services that are still outdated."""
    specs, renews_routes = cluster.project.spec.sidecars, _renews_routes(cluster)
    outdated = [name for name in outdated if not isinstance(specs.get(name), RunsGuard)]  # Its feature has done it.
    needs_no_consent = {
        name
        for name, sidecar in specs.items()
        if not sidecar.serves_clients or (renews_routes and isinstance(sidecar, RoutesClients))
    }
    if unasked := [name for name in outdated if name in needs_no_consent]:
        restart_sidecars(cluster, unasked, progress)
    return [name for name in outdated if name not in unasked]


def _renews_routes(cluster: Cluster) -> bool:
    """Return whether endpoint and pooler must get the nodes' programs at once, though clients are refused meanwhile.

    A container keeps its older programs, which work with a newer server; those of a process may be uninstalled.
    """
    replaced = replacement.pending(cluster.project)
    if not (replaced and replaced.is_other_cluster and Task.START in replaced.tasks):
        return False
    return replaced.are_older or not cluster.deployment.in_containers


def _degraded_by(assessment: status.Assessment, failed: Sequence[Finding]) -> status.Assessment:
    """Return the assessment with these findings as warnings, in place of any with the same codes."""
    codes = {each.code for each in failed}
    findings = (
        *(replace(each, severity=Severity.WARNING) for each in failed),
        *(each for each in assessment.findings if each.code not in codes),
    )
    return replace(assessment, findings=findings, health=health(assessment.status, findings))


def _restart_needed(changes: Restarts) -> Finding:
    return Finding(
        code="restart-needed",
        severity=Severity.INFO,
        message=f"not yet in effect: {'; '.join(changes.summary())}",
        hint=Hint("restart one node after the other: haop up --yes", "up"),
    )
