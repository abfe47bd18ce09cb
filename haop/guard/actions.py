"""The guard's actions. Each is recorded with its evidence and timings, and can be repeated after a guard crash."""

import logging
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import partial
from typing import Any

from haop.core.cluster import Cluster
from haop.core.engines.base import QUIET_SECONDS, GuardOperations
from haop.core.project import guard_hold, intent, losses, planned_work, unskipped_ids
from haop.core.state.records.failover import Loss
from haop.errors import HaopError, NoPrimary, Refused
from haop.guard import process
from haop.guard.decide import FailOver
from haop.guard.observations import Inspection, WalPosition
from haop.guard.problems import Problems, describe_error, is_expected
from haop.model.server import Role
from haop.model.service import State
from haop.model.text import elapsed
from haop.system.clock import SYSTEM_CLOCK

_LOG = logging.getLogger(__name__)
_FAILOVER = f"guard {FailOver.what}"  # in the audit trail, and in the record of an open operation
# Synchronous standbys are checked every second for 30 s after a change, then once a minute.
_UNSETTLED_SECONDS, _SLOW_CHECK_SECONDS = 30.0, 60.0
_FAST_CHECK_SECONDS = 0.5  # while commits may be blocked
# A failed action is retried within a minute, so its problem is shown until then.
_FAILURE_SHOWN_SECONDS = 90.0
_MAX_UNRECORDED = 100
_LATE_START = timedelta(minutes=1)
# Lost WAL cannot be repaired: it is shown for a day, and stays in the audit trail.
_LOST_WAL_SHOWN_SECONDS = 86400.0


class Actions:
    def __init__(self, cluster: Cluster, problems: Problems) -> None:
        self._cluster = cluster
        self._problems = problems
        self._unrecorded: deque[Callable[[], object]] = deque(maxlen=_MAX_UNRECORDED)  # events, while the disk is full
        assert cluster.engine.guard_operations, "no guard for an engine that promotes by itself"
        self._operations: GuardOperations = cluster.engine.guard_operations
        self._sync_check = ("", -_SLOW_CHECK_SECONDS, 0.0)  # the primary's sync state, the last check, the last change

    def prepare(self) -> None:
        """Reserve disk space for the records of a failover: the disk may be full then."""
        project = self._cluster.project
        for reserve in (
            partial(intent.reserve, project),
            self._operations.reserve,
            partial(guard_hold.create_lock_files, project),
        ):
            self._attempt("disk space for records", reserve)

    def report_late_start(self) -> None:
        """Record an event for `[notify]` if no guard was running for a while, for example after a reboot."""
        project, now = self._cluster.project, SYSTEM_CLOCK.now()
        with suppress(KeyError, TypeError, ValueError):  # no guard has run before
            last = datetime.fromisoformat(process.last_status(project)["at"])
            if project.spec.notify and not project.spec.guard_is_service and now - last > _LATE_START:
                detail = f"no guard has watched for {elapsed(last, now)}"
                self._record("guard late start", "done", None, detail, time.monotonic())

    def inspect(self, name: str, *, silent: bool, primary: WalPosition | None) -> Inspection:
        """Return the runtime's state of a node; also the state of its files if the node runs but does not answer.

        Args:
            name: the node's name.
            silent: whether its server does not answer.
            primary: the primary's WAL position, if the primary answers.
        """
        at, service = time.monotonic(), self._cluster.runtime.state(name)
        written = (primary.node, primary.timeline, primary.lsn) if primary else None
        files = self._operations.examine(name, silent=silent and service.state is State.RUNNING, primary=written)
        return Inspection(
            name,
            at,
            service.state,
            service.fenced,
            files.role is Role.PRIMARY,
            files.rejoining,
            service.remark if service.state is State.STOPPED else None,
            service.intruder,
            files.upstream,
            files.needs_lost_wal,
            has_standby_data=files.role is Role.STANDBY and not service.needs_rebuild,
        )

    def fail_over(
        self, decision: FailOver, silent: frozenset[str], latest_reason: Callable[[], str], position: WalPosition | None
    ) -> str:
        """Fence, salvage, promote. Returns the new primary.

        Args:
            decision: the failed primary and the reason.
            silent: nodes that are known not to answer.
            latest_reason: returns the most recent failure reason that the runtime has reported.
            position: the WAL position of the primary, as last seen.

        Raises:
            HaopError: no standby was promoted.
        """
        project, started_at = self._cluster.project, time.monotonic()
        owns_intent = intent.read(project) is None
        if owns_intent:  # lets the next guard or command finish the failover; the fence markers hold most of the state
            self._attempt(
                "record of the failover", partial(intent.begin, project, _FAILOVER, decision.old or "unknown")
            )
        phases: list[dict[str, Any]] = [{"at": started_at, "event": "failure detected", "node": decision.old}]

        def note(event: str, node: str) -> None:
            phases.append({"at": time.monotonic(), "event": event, "node": node})

        def steps() -> str:
            return ", ".join(f"{each['event']} {each['node']} +{each['at'] - started_at:.3f} s" for each in phases[1:])

        _LOG.info("%s: %s; failing over", decision.old or "cluster", decision.why)
        flushed = (position.node, position.timeline, position.lsn) if position else None
        try:
            done = self._operations.fail_over(note, silent=silent, certain=decision.candidate_verified, flushed=flushed)
        except Exception as error:
            detail = "; ".join(filter(None, (decision.why, steps(), describe_error(error))))
            self._record(_FAILOVER, "failed", decision.old, detail, started_at, phases=phases)
            if owns_intent and len(phases) == 1 and isinstance(error, NoPrimary | Refused):  # nothing was changed
                intent.clear(project)
            raise
        salvaged = "".join(f"; {each}" for each in done.salvage_summaries)
        detail = f"{decision.old or 'cluster'}: {latest_reason()}; {steps()}{salvaged}"
        self._record(_FAILOVER, "done", done.node, detail, started_at, phases=phases, loss=done.loss)
        # The failover is complete: if the record cannot be cleared now, it is cleared later.
        if owns_intent:
            self._attempt("record of the failover", partial(intent.clear, project))
        return done.node

    def kill_intruder(self, name: str, why: str) -> None:
        """Kill the process or container that serves the data of a fenced node."""
        started_at = time.monotonic()
        runtime = self._cluster.runtime
        if runtime.data and (killed := runtime.data.enforce(name)):
            self._record("guard kill intruder", "done", name, f"{why}; killed {killed}", started_at)

    def repair(self, name: str, why: str) -> None:
        """Start a node, or start its rejoin; does not wait for it to stream."""
        started_at = time.monotonic()
        if action := self._operations.start_rejoin(name):
            self._record("guard repair", "done", name, f"{why}; {action}", started_at)

    def restart(self, name: str, why: str) -> None:
        """Restart a sidecar."""
        started_at = time.monotonic()
        self._cluster.runtime.start(self._cluster.services()[name])
        self._record("guard restart", "done", name, why, started_at)

    def finish_rejoin(self, name: str, seconds: float) -> None:
        """Drop the replication slots that a node, which streams again, has from its time as primary."""
        detail = self._operations.finish_rejoin(name, SYSTEM_CLOCK.now() - timedelta(seconds=seconds))
        if planned_work.running_command(self._cluster.project) != planned_work.PROMOTE:  # that has its own message
            self._record("guard repaired", "done", name, detail, time.monotonic() - seconds)

    def clean_up(self, primary: str) -> None:
        """Clean up after a promotion, including one whose guard was killed."""
        project, kept = self._cluster.project, self._operations.finish_promotion(primary)
        if (record := intent.read(project)) and record.action == _FAILOVER:
            intent.clear(project)
        if kept:
            self._record("guard kept WAL", "done", primary, kept, time.monotonic())

    def reinstate(self, why: str) -> None:
        """Make the fenced primary the primary again, if there is certainly no other one."""
        started_at = time.monotonic()
        node = self._operations.reinstate()
        loss = "nothing, unless the WAL of the old primary is damaged"
        kept = self._cluster.replication.save_discarded_wal()  # stores the loss, if the node recovered without some WAL
        try:
            known = [each.extent for each in losses.read(self._cluster.project) if each.node == node]
        except (HaopError, OSError) as error:
            loss = f"unknown: {describe_error(error)}"
        else:
            loss = "; ".join(known) or (loss if kept else f"nothing; {node} has recovered its own WAL")
        if kept:
            self._record("guard kept WAL", "done", node, kept, started_at)
        self._record("guard reinstate", "done", node, why, started_at, loss=loss)

    def sync_check_is_due(self, state: str, unconfirmed: Mapping[str, float], now: float) -> bool:
        """Return whether a check of the synchronous standbys is due.

        It is due if the sync state changed, a standby stopped confirming, or the interval has passed.
        """
        if not self._cluster.project.spec.synchronous:
            return False
        before, checked, changed = self._sync_check
        if any(QUIET_SECONDS <= seconds < _UNSETTLED_SECONDS for seconds in unconfirmed.values()):
            return now - checked >= _FAST_CHECK_SECONDS
        if state != before:
            changed = now
        self._sync_check = (state, checked, changed)
        return now - checked >= (1.0 if now - changed < _UNSETTLED_SECONDS else _SLOW_CHECK_SECONDS)

    def update_sync_standbys(self, unconfirmed: Mapping[str, float], silent: frozenset[str], now: float) -> None:
        """Make the primary wait only for streaming standbys; `silent` nodes are not queried."""
        state, _, changed = self._sync_check
        self._sync_check = (state, now, changed)
        for change in self._operations.reconcile(silent, unconfirmed):
            self._record("guard sync", "done", None, change, now)

    def system_identifier(self, node: str) -> str:
        """Return PostgreSQL's system identifier of a node, from its files; "" if that cannot be read."""
        return self._operations.system_identifier(node)

    def report_lost_wal(self, before: WalPosition, now: WalPosition, why: str) -> None:
        """Report WAL that a primary lost in crash recovery. The next cleanup skips the ids of its commits."""
        node, cause = now.node, f"{now.node} recovered from a crash without them"
        loss = Loss(node=node, timeline=now.timeline, begin=now.lsn.position, end=before.lsn.position, why=cause)
        losses.add(self._cluster.project, loss)
        unskipped_ids.require(self._cluster.project)
        if self._problems.report(f"WAL of {node}", why, ttl=_LOST_WAL_SHOWN_SECONDS):
            self._record("guard lost WAL", "failed", node, why, time.monotonic(), loss=loss.extent)

    def report_problem(self, what: str, error: Exception, node: str | None = None) -> None:
        """Report a failed action: log and record it at intervals, and show it for as long as it lasts."""
        subject = f"{what} {node}" if node else what
        if not self._problems.report(subject, describe_error(error), ttl=_FAILURE_SHOWN_SECONDS):
            return
        advice = f" ({error.hint})" if isinstance(error, HaopError) and error.hint else ""
        _LOG.warning("%s: %s%s", subject, describe_error(error), advice, exc_info=None if is_expected(error) else error)
        if what != FailOver.what:  # a failover is recorded with its times
            self._record(f"guard {what}", "failed", node, describe_error(error), time.monotonic())

    def clear_problem(self, what: str, node: str | None = None) -> None:
        self._problems.clear(f"{what} {node}" if node else what)

    def write_status(
        self, busy: str | None, primary: str | None, runtime_problem: str | None, position: WalPosition | None
    ) -> None:
        """Write the status file, which `haop guard status` and the next guard read."""
        while self._unrecorded and self._try_record(self._unrecorded[0]):
            self._unrecorded.popleft()
        status = {
            "primary": primary,
            "doing": busy or process.IDLE,
            "trouble": self._problems.current(),
            "written": position.document if position else None,
            "runtime_problem": runtime_problem,
        }
        self._attempt("status of the guard", partial(process.write_status, self._cluster.project, status))

    def _attempt(self, subject: str, write: Callable[[], object]) -> None:
        """Run a best-effort write: an error is only reported."""
        try:
            write()
        except (OSError, HaopError) as error:
            if self._problems.report(subject, describe_error(error)):
                _LOG.warning("%s: %s", subject, describe_error(error))
        else:
            self._problems.clear(subject)

    def _record(
        self,
        action: str,
        outcome: str,
        node: str | None,
        detail: str,
        started_at: float,
        *,
        phases: Sequence[Mapping[str, Any]] | None = None,
        loss: str | None = None,
    ) -> None:
        """Write to the audit trail; if the disk is full, as soon as there is space."""
        _LOG.info("%s %s: %s", action, node or "", detail)
        at, seconds = SYSTEM_CLOCK.now(), time.monotonic() - started_at

        def write() -> object:
            return self._cluster.project.record(
                action, outcome, at=at, node=node, detail=detail, duration_seconds=seconds, phases=phases, loss=loss
            )

        if self._unrecorded or not self._try_record(write):
            self._unrecorded.append(write)

    def _try_record(self, write: Callable[[], object]) -> bool:
        try:
            write()
        except OSError as error:
            if self._problems.report("audit trail", describe_error(error)):
                _LOG.warning("audit trail: %s", describe_error(error))
            return False
        self._problems.clear("audit trail")
        return True
