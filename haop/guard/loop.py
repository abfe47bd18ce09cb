"""The guard of one cluster: it applies what its probes observe, decides, and acts; one thing at a time."""

import logging
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from haop.cluster import Cluster
from haop.endpoint.feature import Supervision
from haop.guard import process
from haop.guard.actions import Acts
from haop.guard.decide import BringBack, Decision, EndIntruder, FailOver, Reinstate, Tidy, decide, primary_of
from haop.guard.observations import (
    STALL_SECONDS,
    Answer,
    BringBackStarted,
    FailedOver,
    Miss,
    Node,
    Observation,
    Tick,
    TidyDone,
    TidyStarted,
    View,
    WalPosition,
    apply,
)
from haop.guard.probes import Probes
from haop.guard.problems import Problems, run_supervised
from haop.guard.process import GuardLock
from haop.model.config.sections import HEARTBEAT
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.model.status import NoAnswer
from haop.project import CONFIG, guard_hold, intent
from haop.system import programs

_LOG = logging.getLogger(__name__)
# Without news. Failures are news: a missed probe, an exit, a changed answer.
TICK_SECONDS = 0.5
_LOOK_SECONDS, _SELDOM_SECONDS = 1.0, 30.0
_FENCED_SECONDS = 0.4  # less than a tick: fenced nodes are looked at in each turn
_STATUS_SECONDS = 5.0
_CHECK_SECONDS, _GONE_SECONDS = 1.0, 5.0


class Guard:
    """Keeps a cluster with one primary, and its standbys streaming from it.

    It ends only on a signal, if another guard has taken over, or if the project is gone. After an error it goes on.
    """

    def __init__(self, cluster: Cluster, lock: GuardLock, lateness: Callable[[], float] = lambda: 0.0) -> None:
        """`lateness`: by how many seconds the machine delays what has a lower priority than the guard."""
        self._lateness = lateness
        self._cluster = cluster
        self._lock = lock
        self._problems = Problems()
        self._acts = Acts(cluster, self._problems)
        self._endpoints = Supervision(cluster)
        self._view = View.of([node.name for node in cluster.project.spec.nodes], time.monotonic())
        self._returning: dict[str, float] = {}  # nodes that were brought back and do not stream yet, since when
        self._status: tuple[str | None, str | None, str | None] | None = None  # as last written
        self._position: WalPosition | None = None  # of the primary, as far as this guard and earlier ones know
        self._status_at = self._checked_at = 0.0
        self._project_seen = time.monotonic()
        self._drill: str | None = None  # the one in progress, if any

    def run(self, until: threading.Event) -> None:
        """Guard until the event is set, another guard has taken over, or the project is gone."""
        self._acts.prepare()
        self._acts.report_late_start()
        self._position = WalPosition.parse(process.last_status(self._cluster.project).get("written"))
        self._probes = Probes(self._cluster, until, self._problems)
        self._probes.start()
        spec, beats = self._cluster.project.spec, self._cluster.secrets.values.get(HEARTBEAT)
        if spec.guard.metrics or spec.notify or beats or any(each.scrapes for each in spec.sidecars.values()):
            run_supervised("monitoring", self._tell_others, until, self._problems)
        while not until.is_set():
            try:
                if not self._is_in_charge():
                    break
                self._turn()
            except Exception as error:  # noqa: BLE001 - the guard must go on watching after any error
                self._acts.report_problem("watch", error)
                until.wait(TICK_SECONDS)
        until.set()

    def _tell_others(self) -> None:
        """Metrics and messages, in a process of their own: nothing that they do or wait for can delay a failover."""
        program = (sys.executable, "-P", "-m", "haop.cli.monitoring_process", str(self._cluster.project.root))
        environment = process.inherited()
        for _ in programs.pieces(("nice", "-n", "15", *program), _LOG.warning, environment=environment):
            pass

    def _is_in_charge(self) -> bool:
        """Whether this guard still holds the lock, and the project still exists; checked each second."""
        if (now := time.monotonic()) - self._checked_at < _CHECK_SECONDS:
            return True
        self._checked_at = now
        if (self._cluster.project.root / CONFIG).exists():
            self._project_seen = now
        elif now - self._project_seen > _GONE_SECONDS:  # an editor may replace the file
            _LOG.info("%s no longer exists: the guard ends", self._cluster.project.root / CONFIG)
            return False
        try:
            if self._lock.keep():
                return True
        except OSError as error:  # no other guard can take the lock either: watch, and do not act
            self._acts.report_problem("lock", error)
            return True
        _LOG.info("another guard has taken over: this one ends")
        return False

    def _turn(self) -> None:
        due = time.monotonic() + TICK_SECONDS
        self._apply_news(TICK_SECONDS)
        self._apply(Tick(now := time.monotonic(), now - due))
        self._check_maintenance()
        # Even during a pause nothing may serve fenced data.
        if not self._view.busy or guard_hold.paused(self._cluster.project):
            self._step()
        self._write_status()

    def _apply_news(self, seconds: float) -> None:
        for seen in self._probes.news(seconds):
            self._apply(seen)

    def _apply(self, seen: Observation) -> None:
        if isinstance(seen, Miss) and seen.kind is NoAnswer.SILENT and self._lateness() > STALL_SECONDS:
            seen = replace(seen, kind=NoAnswer.STARVED)
        self._view = apply(self._view, seen)
        if isinstance(seen, Answer) and seen.flushed:
            self._track_wal(seen.node, seen.timeline, seen.flushed)

    def _track_wal(self, node: str, timeline: int, flushed: Lsn) -> None:
        """Remember the primary's WAL position. The system identifier is read only if the position does not advance."""
        before = self._position
        same = before and before.system and (before.node, before.timeline) == (node, timeline)
        system = before.system if before and same and flushed >= before.lsn else self._acts.system_identifier(node)
        self._position = WalPosition(node, system, timeline, flushed)
        if why := self._position.lost_since(before):
            self._acts.report_lost_wal(node, why)

    def _check_maintenance(self) -> None:
        project, before = self._cluster.project, self._drill
        self._view = self._view.with_pause(guard_hold.reason(project), time.monotonic())
        self._drill = intent.drill(project)
        if before and self._drill != before:
            self._view = self._view.after_drill()

    def _step(self) -> None:
        decision, before = self._decision(), self._view
        if not isinstance(decision, FailOver):
            self._look_at_nodes()
            if self._view is not before:
                self._apply_news(0.0)  # a busy Docker may have taken seconds: earlier answers would be too old
                decision = self._decision()
        if decision:
            node = decision.node if isinstance(decision, BringBack | EndIntruder) else None
            self._attempt(decision.what, partial(self._carry_out, decision), node)
        elif not self._view.busy:
            self._maintain()

    def _decision(self) -> Decision | None:
        """The decision; None also if it would violate an invariant: that is a bug, and no node is fenced for it."""
        try:
            decision = decide(self._view, time.monotonic())
        except AssertionError as error:
            self._acts.report_problem("decide", error)
            return None
        self._acts.clear_problem("decide")
        return decision

    def _carry_out(self, decision: Decision) -> None:
        """Act. Afterwards look at every node, also after an error."""
        primary = self._status[1] if self._status else None
        self._acts.write_status(decision.what, primary, self._probes.runtime_problem, self._position)
        self._status = None
        try:
            match decision:
                case FailOver():
                    self._fail_over(decision)
                case BringBack(node, why):
                    self._apply(BringBackStarted(node, begun := time.monotonic()))
                    self._acts.bring_back(node, why)
                    self._returning.setdefault(node, begun)
                case Tidy(primary, timeline):
                    self._apply(TidyStarted(time.monotonic()))
                    self._acts.tidy(primary)
                    self._apply(TidyDone(primary, timeline))
                case EndIntruder(node, why):
                    self._acts.end_intruder(node, why)
                case Reinstate(why):
                    self._apply(FailedOver(time.monotonic(), None))
                    self._acts.reinstate(why)
        finally:
            self._look_at_nodes(every=True)

    def _fail_over(self, decision: FailOver) -> None:
        # If it is not urgent the old primary is asked once more: it may answer again since its last probe.
        gone = decision.old if decision.candidate_verified else None
        silent = frozenset(n.name for n in self._view.nodes.values() if n.down or n.name == gone)
        promoted, ended = None, self._view.nodes[decision.old].exit if decision.old else None
        known = partial(self._probes.reason, ended) if ended and ended.how == decision.why else lambda: decision.why
        try:
            promoted = self._acts.fail_over(decision, silent, known)
        finally:
            self._apply(FailedOver(time.monotonic(), promoted, decision.candidate_verified))

    def _maintain(self) -> None:
        """There is nothing to decide: finish rejoins, start a dead endpoint, and update synchronous standbys."""
        now, primary = time.monotonic(), primary_of(self._view)
        for name, since in tuple(self._returning.items()):
            node = self._view.nodes[name]
            if primary and node.streamed > since and node.source == primary.name:
                self._attempt("finish rejoin", partial(self._finish_rejoin, name, now - since))
        if not primary:
            return
        for name in self._endpoints.dead(now):
            self._attempt("restart", partial(self._restart_endpoint, name), name)
        state, unconfirmed = (
            self._probes.sync_state.get(primary.name, ""),
            self._probes.unconfirmed_seconds(primary.name),
        )
        if self._acts.sync_check_is_due(state, unconfirmed, now):
            silent = frozenset(node.name for node in self._view.nodes.values() if node.misses)
            self._attempt("sync", partial(self._acts.update_sync_standbys, unconfirmed, silent, now))

    def _restart_endpoint(self, name: str) -> None:
        if why := self._endpoints.why_dead(name):  # a command may have restarted it meanwhile
            self._acts.restart(name, why)

    def _finish_rejoin(self, name: str, seconds: float) -> None:
        self._returning.pop(name)
        self._acts.finish_rejoin(name, seconds)

    def _attempt(self, what: str, act: Callable[[], None], node: str | None = None) -> None:
        """Act, unless a command is running. An error is reported, and the guard goes on."""
        try:
            with guard_hold.guard_may_act(self._cluster.project) as allowed:
                if not allowed or not self._lock.keep():
                    return
                act()
        except Exception as error:  # noqa: BLE001 - see above
            self._acts.report_problem(what, error, node)
        else:
            self._acts.clear_problem(what, node)

    def _look_at_nodes(self, *, every: bool = False) -> None:
        """Ask the runtime about nodes that do not answer, and seldom about those that do."""
        primary = primary_of(self._view)
        answers = primary is not None and time.monotonic() - primary.answered < _LOOK_SECONDS
        known = primary and answers and self._position and self._position.node == primary.name
        position = self._position if known else None
        for node in self._view.nodes.values():
            if every or self._is_due(node, time.monotonic()):
                try:
                    silent = time.monotonic() - node.answered > _LOOK_SECONDS
                    self._apply(self._acts.look(node.name, silent=silent, primary=position))
                except Exception as error:  # noqa: BLE001 - the other nodes are looked at all the same
                    self._acts.report_problem("inspect", error, node.name)
                else:
                    self._acts.clear_problem("inspect", node.name)

    def _is_due(self, node: Node, now: float) -> bool:
        if node.look is None or (node.exit and node.look.at < node.exit.at):
            return True
        if node.fenced:
            return node.answered > node.look.at or now - node.look.at > _FENCED_SECONDS
        healthy = now - node.answered < _LOOK_SECONDS and node.look.state is State.RUNNING
        return now - node.look.at > (_SELDOM_SECONDS if healthy else _LOOK_SECONDS)

    def _write_status(self) -> None:
        """Write what `haop guard status` shows: a change at once, else every few seconds."""
        now, primary = time.monotonic(), primary_of(self._view)
        status = (self._view.busy, primary.name if primary else None, self._probes.runtime_problem)
        if status == self._status and now - self._status_at < _STATUS_SECONDS:
            return
        self._status, self._status_at = status, now
        for node in self._view.nodes.values():
            if node is primary or now - node.streamed < _LOOK_SECONDS:  # back, by itself or by an operator
                self._acts.clear_problem(BringBack.what, node.name)
        self._acts.write_status(*status, self._position)
