"""The guard's main loop: apply the probes' observations, decide, and run one action at a time."""

import logging
import math
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial

from haop.addons.endpoint.feature import EndpointSupervisor
from haop.addons.logical.feature import sync_slots_until
from haop.addons.unreplicated import statistics
from haop.core.cluster import Cluster, trends
from haop.core.cluster.feature import features
from haop.core.project import claims, guard_hold, intent, locks, records_of
from haop.errors import HaopError, NoPrimary
from haop.guard import application_stack, failed_services, own_container, process
from haop.guard.actions import Actions
from haop.guard.decide import CleanUp, Decision, FailOver, KillIntruder, Reinstate, Repair, decide, primary_of, suspects
from haop.guard.lifetime import Lifetime
from haop.guard.observations import (
    STALL_SECONDS,
    Answer,
    CleanupDone,
    CleanupStarted,
    FailedOver,
    Miss,
    Node,
    Observation,
    RepairStarted,
    Tick,
    View,
    WalPosition,
    apply,
)
from haop.guard.other_machine import OtherMachine
from haop.guard.probes import Probes
from haop.guard.problems import Problems, run_supervised
from haop.guard.process import GuardLock
from haop.guard.stops import Stops
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.model.status import NoAnswer
from haop.system import programs
from haop.system.clock import scaled
from haop.system.tolerance import tolerated

_LOG = logging.getLogger(__name__)
# The loop's interval when idle. A missed probe, an exit or a changed answer wakes it at once.
TICK_SECONDS = 0.5
_CALM_SECONDS = 1.5 * TICK_SECONDS  # a calm cluster gets a decision at every second tick
_INSPECT_SECONDS, _HEALTHY_INSPECT_SECONDS = 1.0, 30.0
_FENCED_SECONDS = 0.4  # less than a tick: fenced nodes are inspected in every iteration
_STATUS_SECONDS = 5.0
_STATISTICS_SECONDS, _ANALYSE_SECONDS = 30.0, 3600.0
_UNDECIDED_SECONDS = 0.05
_ACTION_SECONDS = 3600.0  # salvage may replay gigabytes
_CONFIGURATION_SECONDS = 10.0
_PASSWORD_SECONDS = 2.0
_LESS_MEMORY = {"MALLOC_ARENA_MAX": "1", "PYTHONNODEBUGRANGES": "1"}  # as in guard.sh
_TIMEOUTS = {NoAnswer.SILENT, NoAnswer.HUNG}


class Guard:
    """Keeps a cluster with one primary, and its standbys streaming from it.

    It exits only on a signal, if another guard has taken over, or if its configuration is gone; as a service also when
    another one is applied or Docker has a new socket, with which Docker starts it again. It survives errors.
    """

    def __init__(self, cluster: Cluster, lock: GuardLock, lateness: Callable[[], float] = lambda: 0.0) -> None:
        """`lateness` returns the scheduling delay, in seconds, of processes with a lower priority than the guard."""
        self._lateness = lateness
        self._cluster = cluster
        self._lock = lock
        self._problems = Problems()
        self._actions = Actions(cluster, self._problems)
        self._endpoints = EndpointSupervisor(cluster)
        names = [node.name for node in cluster.project.spec.nodes]
        self._view = View.of(names, time.monotonic(), has_second_route=cluster.deployment.has_service_network)
        self._rejoining: dict[str, float] = {}  # repaired nodes that do not stream yet, with the start time
        self._status: tuple[str | None, str | None, str | None] | None = None  # as last written
        self._position: WalPosition | None = None  # of the primary, as far as this guard and earlier ones know
        self._status_at = self._decided_at = 0.0
        self._claimed: frozenset[str] = frozenset()
        self._drill: str | None = None  # the drill in progress, if any
        self._stops = Stops(cluster) if cluster.deployment.in_containers else None
        self._other_machine = OtherMachine(cluster.project)
        self._is_undecided = False
        self._lifetime = Lifetime(cluster.project, lock, self._actions.report_problem)
        is_pending = own_container.is_service(cluster.project) and not own_container.is_in_effect(cluster.project)
        self._configuration_due = 0.0 if is_pending else math.inf

    def run(self, until: threading.Event) -> None:
        """Run until the event is set, another guard has taken over, or the project is gone."""
        self._lifetime.begin(until, self._problems)
        self._actions.prepare()
        self._actions.report_late_start()
        self._position = WalPosition.parse(process.last_status(self._cluster.project).get("written"))
        self._probes = Probes(self._cluster, until, self._problems)
        self._probes.start()
        if self._stops:
            run_supervised("stop requests", partial(self._stops.watch, until, self._probes.wake), until, self._problems)
        if application_stack.is_followed(self._cluster.project):
            follow = partial(application_stack.follow, self._cluster, until)
            run_supervised("application's stack", follow, until, self._problems)
        restart = partial(
            failed_services.restart_until, self._cluster, until, self._problems, but=self._endpoints.names
        )
        run_supervised("failed services", restart, until, self._problems)
        run_supervised("trends", partial(self._sample_trends, until), until, self._problems)
        run_supervised("statistics", partial(self._restore_statistics, until), until, self._problems)
        spec = self._cluster.project.spec
        if spec.application.shares_machine:
            run_supervised("passwords", partial(self._follow_passwords, until), until, self._problems)
        if spec.has_guard_threads:
            self._supervise_features(until)
        if spec.logical and not spec.follows:
            run_supervised("logical slots", partial(sync_slots_until, self._cluster, until), until, self._problems)
        if self._cluster.is_monitored:
            run_supervised("monitoring", self._run_monitoring, until, self._problems)
        while not until.is_set():
            try:
                if not self._lifetime.goes_on(self._probes.runtime_problem):
                    break
                self._iterate()
            except Exception as error:  # noqa: BLE001 - the guard must survive any error
                self._actions.report_problem("watch", error)
                until.wait(TICK_SECONDS)
        until.set()
        self._lifetime.end()

    def _sample_trends(self, until: threading.Event) -> None:
        """Take one sample of the cluster's trends, and wait for the next interval.

        It runs in a thread of its own, and takes no lock: a disk or Docker that hangs delays no failover.
        """
        for name in (*self._view.nodes, *self._endpoints.names):
            with suppress(HaopError, OSError):  # other threads report Docker and the disk
                self._cluster.runtime.store_definition(name)
        trends.sample(self._cluster)
        until.wait(scaled(trends.INTERVAL_SECONDS))

    def _supervise_features(self, until: threading.Event) -> None:
        for feature in features(self._cluster.deployment):
            for name, work in feature.guard_threads(self._cluster).items():
                run_supervised(name, partial(work, self._cluster, until), until, self._problems)

    def _follow_passwords(self, until: threading.Event) -> None:
        while not until.wait(_PASSWORD_SECONDS):
            if self._cluster.accounts.held_passwords:
                for feature in features(self._cluster.deployment):
                    with tolerated("new passwords of .env were not set"), suppress(NoPrimary):
                        feature.follow_passwords(self._cluster)

    def _restore_statistics(self, until: threading.Event) -> None:
        """Analyse the tables once on each new timeline. Runs in a thread of its own, because that may take minutes."""
        done = seen = 1  # the first timeline has had no promotion
        while not until.wait(scaled(_STATISTICS_SECONDS)):
            # Not in the timeline's first round: the clients' return and the old primary's rewind need the machine.
            before, seen = seen, self._position.timeline if self._position else seen
            if seen == before != done and not self._view.busy:
                with tolerated("the tables are not analysed yet"):  # the next round tries again
                    if primary := self._cluster.engine.observe().primary:
                        statistics.restore(primary, self._cluster.accounts, _ANALYSE_SECONDS)
                        done = primary.server.timeline

    def _run_monitoring(self) -> None:
        """Run metrics and notifications in a separate process, so that they cannot delay a failover."""
        project = self._cluster.project
        folder = project.root if records_of(project.root) == project.records else project.records
        program = (sys.executable, "-P", "-m", "haop.cli.monitoring_process", str(folder))
        environment = process.inherited_environment() | _LESS_MEMORY
        for _ in programs.stream(("nice", "-n", "15", *program), _LOG.warning, environment=environment):
            pass

    def _iterate(self) -> None:
        due = time.monotonic() + TICK_SECONDS
        self._apply_observations(_UNDECIDED_SECONDS if self._is_undecided else TICK_SECONDS)
        self._apply(Tick(now := time.monotonic(), now - due))
        if now >= due:  # a decision between two ticks must not postpone the check of the endpoints
            if now < self._decided_at + _CALM_SECONDS and self._is_calm(now):
                return
            self._decided_at = now
        # In this order: the stack is paused before its stop counts as decided.
        self._is_undecided = bool(self._stops and not self._view.busy and self._stops.is_undecided(self._view))
        is_stopped = bool(self._stops and self._stops.is_stopped())
        self._check_maintenance(is_stopped=is_stopped)
        # Even during a pause nothing may serve fenced data.
        if not (is_stopped or self._is_undecided) and (
            not self._view.busy or guard_hold.current_pause(self._cluster.project)
        ):
            self._step()
        self._write_status()

    def _is_calm(self, now: float) -> bool:
        """Return whether no decision can be urgent.

        With synchronous standbys one always can: commits may be waiting.
        """
        return not (self._is_undecided or self._cluster.project.spec.synchronous) and self._view.is_calm(now)

    def _apply_observations(self, seconds: float) -> None:
        for observation in self._probes.drain(seconds):
            self._apply(observation)

    def _apply(self, observation: Observation) -> None:
        if isinstance(observation, Miss) and observation.kind in _TIMEOUTS and self._lateness() > STALL_SECONDS:
            observation = replace(observation, kind=NoAnswer.STARVED)
        self._view = apply(self._view, observation)
        if isinstance(observation, Answer) and observation.flushed:
            self._track_wal(observation.node, observation.timeline, observation.flushed)

    def _track_wal(self, node: str, timeline: int, flushed: Lsn) -> None:
        """Remember the primary's WAL position. The system identifier is read only if the position does not advance."""
        before = self._position
        same = before and before.system and (before.node, before.timeline) == (node, timeline)
        system = before.system if before and same and flushed >= before.lsn else self._actions.system_identifier(node)
        self._position = WalPosition(node, system, timeline, flushed)
        if before and (why := self._position.lost_since(before)):
            self._actions.report_lost_wal(before, self._position, why)
            self._view = replace(self._view, cleaned_up=None)

    def _check_maintenance(self, *, is_stopped: bool) -> None:
        project, before = self._cluster.project, self._drill
        reason = self._other_machine.why_wait() or guard_hold.idle_reason(project)
        reason = reason or ("the stack is stopped" if is_stopped else None)
        self._claimed, now = claims.claimed_services(project), time.monotonic()
        self._view = self._view.with_pause(reason, now).with_claims(self._claimed, now)
        self._drill = intent.drill_started_at(project)
        if before and self._drill != before:
            self._view = self._view.after_drill()

    def _step(self) -> None:
        decision, before = self._decision(), self._view
        if not isinstance(decision, FailOver):
            for name in suspects(self._view, time.monotonic()):
                self._probes.ask_by_second_route(name)
            self._inspect_nodes()
            if self._view is not before:
                self._apply_observations(0.0)  # a busy Docker may have taken seconds: earlier answers would be too old
                decision = None if self._stops and self._stops.is_undecided(self._view) else self._decision()
        if decision:
            node = decision.node if isinstance(decision, Repair | KillIntruder) else None
            self._attempt(decision.what, partial(self._execute, decision), node)
        elif not self._view.busy:
            self._maintain()

    def _decision(self) -> Decision | None:
        """Return the decision.

        Return None also if it would violate an invariant: that is a bug, and no node is fenced for it.
        """
        try:
            decision = decide(self._view, time.monotonic())
        except AssertionError as error:
            self._actions.report_problem("decide", error)
            return None
        self._actions.clear_problem("decide")
        return decision

    def _execute(self, decision: Decision) -> None:
        """Execute the decision, then inspect every node, even after an error."""
        primary = self._status[1] if self._status else None
        self._actions.write_status(decision.what, primary, self._probes.runtime_problem, self._position)
        self._status = None
        try:
            match decision:
                case FailOver():
                    self._fail_over(decision)
                case Repair(node, why):
                    self._apply(RepairStarted(node, started_at := time.monotonic()))
                    self._actions.repair(node, why)
                    self._rejoining.setdefault(node, started_at)
                case CleanUp(primary, timeline):
                    self._apply(CleanupStarted(time.monotonic()))
                    self._actions.clean_up(primary)
                    self._apply(CleanupDone(primary, timeline))
                    self._probes.wake()  # the old primary's repair has waited for this
                case KillIntruder(node, why):
                    self._actions.kill_intruder(node, why)
                case Reinstate(why):
                    self._apply(FailedOver(time.monotonic(), None))
                    self._actions.reinstate(why)
        finally:
            self._inspect_nodes(force=True)

    def _fail_over(self, decision: FailOver) -> None:
        # Without a verified candidate the old primary is probed once more: it may have recovered since its last probe.
        gone = decision.old if decision.candidate_verified else None
        silent = frozenset(n.name for n in self._view.nodes.values() if n.down or n.is_claimed or n.name == gone)
        promoted, exit_event = None, self._view.nodes[decision.old].exit if decision.old else None
        reason = (
            partial(self._probes.reason, exit_event)
            if exit_event and exit_event.how == decision.why
            else lambda: decision.why
        )
        try:
            promoted = self._actions.fail_over(decision, silent, reason, self._position)
        finally:
            self._apply(FailedOver(time.monotonic(), promoted, decision.candidate_verified))

    def _maintain(self) -> None:
        """Finish rejoins, restart a dead endpoint, and update the synchronous standbys, while nothing is urgent."""
        now, primary = time.monotonic(), primary_of(self._view)
        for name, since in tuple(self._rejoining.items()):
            node = self._view.nodes[name]
            if primary and node.streamed > since and node.source == primary.name:
                self._attempt("finish rejoin", partial(self._finish_rejoin, name, now - since))
        is_denied = any(node.alive_at > node.answered for node in self._view.nodes.values())  # as with new passwords
        if (
            now >= self._configuration_due
            and (primary or is_denied)
            and not locks.command_record(self._cluster.project)
        ):
            self._configuration_due = now + _CONFIGURATION_SECONDS
            self._attempt("apply", self._bring_into_effect)
        if not primary:
            return
        for name in self._endpoints.due_for_restart(now):
            if name not in self._claimed:
                self._attempt("restart", partial(self._restart_endpoint, name), name)
        state, unconfirmed = (
            self._probes.sync_state.get(primary.name, ""),
            self._probes.unconfirmed_seconds(primary.name),
        )
        if self._actions.sync_check_is_due(state, unconfirmed, now):
            silent = frozenset(node.name for node in self._view.nodes.values() if node.misses)
            self._attempt("sync", partial(self._actions.update_sync_standbys, unconfirmed, silent, now))

    def _bring_into_effect(self) -> None:
        if not own_container.is_in_effect(self._cluster.project):  # `haop up` may have done it meanwhile
            own_container.bring_into_effect(self._cluster)
        self._configuration_due = math.inf

    def _restart_endpoint(self, name: str) -> None:
        if why := self._endpoints.exit_reason(name):  # a command may have restarted it meanwhile
            self._actions.restart(name, why)

    def _finish_rejoin(self, name: str, seconds: float) -> None:
        self._rejoining.pop(name)
        self._actions.finish_rejoin(name, seconds)

    def _attempt(self, what: str, action: Callable[[], None], node: str | None = None) -> None:
        """Run an action, unless a command holds the guard. An error is reported, not raised."""
        try:
            with guard_hold.guard_may_act(self._cluster.project) as allowed:
                # The stack may have been stopped since the decision.
                if not allowed or not self._lock.keep() or (self._stops and self._stops.is_recorded()):
                    return
                if self._other_machine.why_wait() or claims.claimed_services(self._cluster.project) != self._claimed:
                    return
                if self._lifetime.is_outdated():  # an action could take back what `haop up` has just set
                    return
                self._lifetime.extend_watchdog(_ACTION_SECONDS)
                action()
        except Exception as error:  # noqa: BLE001 - see above
            self._actions.report_problem(what, error, node)
        else:
            self._actions.clear_problem(what, node)

    def _inspect_nodes(self, *, force: bool = False) -> None:
        """Inspect nodes through the runtime: often if they do not answer, rarely if they do."""
        primary = primary_of(self._view)
        answers = primary is not None and time.monotonic() - primary.answered < _INSPECT_SECONDS
        known = primary and answers and self._position and self._position.node == primary.name
        position = self._position if known else None
        for node in self._view.nodes.values():
            if force or self._inspection_is_due(node, time.monotonic()):
                try:
                    silent = time.monotonic() - node.answered > _INSPECT_SECONDS
                    self._apply(self._actions.inspect(node.name, silent=silent, primary=position))
                except Exception as error:  # noqa: BLE001 - the other nodes must still be inspected
                    self._actions.report_problem("inspect", error, node.name)
                else:
                    self._actions.clear_problem("inspect", node.name)

    def _inspection_is_due(self, node: Node, now: float) -> bool:
        if node.inspection is None or (node.exit and node.inspection.at < node.exit.at):
            return True
        if node.fenced:
            return node.answered > node.inspection.at or now - node.inspection.at > _FENCED_SECONDS
        healthy = now - node.answered < _INSPECT_SECONDS and node.inspection.state is State.RUNNING
        return now - node.inspection.at > (_HEALTHY_INSPECT_SECONDS if healthy else _INSPECT_SECONDS)

    def _write_status(self) -> None:
        """Write the status file: at once after a change, else every few seconds."""
        now, primary = time.monotonic(), primary_of(self._view)
        status = (self._view.busy, primary.name if primary else None, self._probes.runtime_problem)
        if status == self._status and now - self._status_at < _STATUS_SECONDS:
            return
        self._status, self._status_at = status, now
        for node in self._view.nodes.values():
            if node is primary or now - node.streamed < _INSPECT_SECONDS:  # recovered, by itself or manually
                self._actions.clear_problem(Repair.what, node.name)
        self._actions.write_status(*status, self._position)
