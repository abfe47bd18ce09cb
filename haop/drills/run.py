"""Runs drills: `DrillRun` injects one fault under load and measures it; `Plan` repeats and orders several runs."""

import random
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from haop.backup.changes import names
from haop.core.cluster import Cluster, access
from haop.core.engines.base import SETTLED_SECONDS, Replicating
from haop.core.operations import outage, status
from haop.core.project import guard_hold, intent
from haop.core.project.audit import audited
from haop.core.state.records.operations import Intent
from haop.drills import feature, history, preflight, queries, workload
from haop.drills.ledger import Ledger, Source
from haop.drills.measure import ENOUGH_WRITES
from haop.drills.page import run_page
from haop.drills.preflight import expected
from haop.drills.records import DRILL_PAGE
from haop.drills.report import Expected, Report, compile_report
from haop.drills.scenarios.base import Drill
from haop.drills.series import Series, Suite
from haop.drills.stage import OutageTooLong, Stage
from haop.drills.web_clients import Pages
from haop.drills.workload import DEFAULT_LOAD, DrillOptions, Workload
from haop.errors import DeadlineExceeded, HaopError, NoPrimary, Refused
from haop.guard import process
from haop.model.config.drills import Objectives
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.system.clock import SYSTEM_CLOCK, scaled
from haop.system.programs import defer_signals
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

if TYPE_CHECKING:
    from haop.model.server import Server

WARM_UP_SECONDS = 1.0
_SLOW_START_SECONDS = 3.0  # extra warm-up time for a busy machine
COOL_DOWN_SECONDS = 0.5
_CONFIRM_SECONDS = 5.0
_SCRIPT_SECONDS = 15.0

STEADY_SECONDS = 60.0
_SIDECAR_PROBLEMS = {"zero-loss-off", "endpoint-refused", "pooler-refused"}


class DrillRun:
    """One run; `run()` lists its phases."""

    def __init__(self, cluster: Cluster, drill: Drill, progress: Progress, options: DrillOptions | None = None) -> None:
        self.cluster = cluster
        self.options = options or DrillOptions()
        self.drill = drill
        self.login = feature.client_login(cluster)
        self.progress = progress
        self.ledger = Ledger(fails_over=drill.fails_over, witnesses=[*drill.witnesses])
        self.stage = Stage(cluster, self.ledger, self.options.max_outage_seconds)
        self.began_at = SYSTEM_CLOCK.now()
        self.expected = Expected()
        self.route = workload.DIRECT
        self.codes_before: set[str] = set()
        pages = cluster.project.spec.pages
        self.pages = Pages(self.ledger, pages) if pages else None

    def run(self) -> Report:
        """Inject the fault, wait for the reaction, restore redundancy, read the rows back, and judge.

        Raises:
            NoPrimary: the cluster is not healthy; nothing was changed.
        """
        self.began_at = SYSTEM_CLOCK.now()  # excludes the time at the confirmation prompt
        with self.progress.step("check that the cluster is healthy"):
            self.require_steady_state()
        watch = outage.watched(self.cluster, self.progress)
        with watch, audited(self.cluster.project, f"drill {self.drill.command}", node=self.ledger.target) as outcome:
            with self.intent_record() as record:
                with self.ledger_table(), self.clients():
                    self.warm_up()
                    with self.outage_limit(), self.fault_injected(record):
                        self.react()
                        if self.ledger.fails_over:  # while the old primary is still out of reach
                            self.settle()
                    if not self.ledger.fails_over:
                        with self.outage_limit():
                            self.settle()
                    with self.progress.step("restore redundancy" if len(self.stage.nodes) > 1 else "check the server"):
                        self.stage.restore_redundancy(standbys_unaffected=self.drill.keeps_standbys)
                        time.sleep(scaled(COOL_DOWN_SECONDS))
                self.await_whole_cluster()
                saved = self.save_discarded_wal()
                self.add_guard_phases()
                report = compile_report(self)
                page = run_page(report, self.ledger, history.collect(self.cluster.project, report))
                DRILL_PAGE.named(report.id).write(self.cluster.project, page)
            outcome.detail = "; ".join(filter(None, (str(report.verdict.result), report.summary, saved)))
        return report

    @property
    def id(self) -> str:
        """The stem of the run's file names."""
        return f"{self.began_at:%Y%m%dT%H%M%S}-{self.drill.command.replace(' ', '-')}"

    @property
    def objectives(self) -> Objectives:
        """The objectives for this drill. If all nodes go down, reads may by default take as long as writes."""
        asked = self.cluster.project.spec.objectives
        found = asked.of(self.drill.name)
        if self.drill.name in asked.by_drill or not self.drill.stops_all_nodes:
            return found
        return replace(found, read_recovery_seconds=max(found.read_recovery_seconds, found.write_recovery_seconds))

    def require_steady_state(self) -> None:
        """Refuse a cluster without healthy replication: its figures would mean something else."""
        if reason := self.drill.unsupported_reason(self.cluster):
            raise Refused(reason, hint=Hint("the drills that this cluster can run: haop drill list", "drill"))
        container = self.cluster.project.spec.container
        # There the clients are haop's superuser, which runs no statement of the user.
        if container and (self.options.load.script or self.options.route == "endpoint"):
            raise Refused(container.needs_cluster("--sql" if self.options.load.script else "--route endpoint"))
        assessment = status.observe(self.cluster)
        # The clients of a drill connect like the application.
        locked_out = (f for f in assessment.findings if f.code in access.OUTAGE_CODES)
        finding = status.blocking_finding(self.cluster, assessment) or next(locked_out, None)
        if finding or not assessment.status.primary:
            reason, hint = (finding.message, finding.hint) if finding else (str(assessment.health), None)
            raise NoPrimary(f"drill not started: {reason}", hint=hint or "haop status")
        if self.cluster.deployment.manages_nodes and not assessment.status.standbys:
            raise NoPrimary("drill not started: there is no standby to promote", hint="add a node to haop.toml")
        wanted = "endpoint" if self.drill.through_endpoint else self.options.route
        wanted = "direct" if self.drill.through_network else wanted
        self.route = workload.choose(
            self.cluster, wanted, assessment.status.primary.name, loses_host=self.drill.loses_host
        )
        preflight.require_idle(self.cluster, assessment.status.primary.name)
        preflight.require_connections(self.cluster, assessment.status.primary.name, self.options.load.connections)
        self.codes_before = {each.code for each in assessment.findings if each.severity is not Severity.INFO}
        self.ledger.old_primary = assessment.status.primary.name
        self.ledger.target = assessment.status.standbys[0].name if self.drill.on_standby else self.ledger.old_primary
        self.server: Server = assessment.status.primary.server
        project = self.cluster.project
        self.stage.guarded = process.running_guard(project) is not None and not guard_hold.current_pause(project)
        self.expected = expected(self.cluster, self.drill, guarded=self.stage.guarded)

    @contextmanager
    def outage_limit(self) -> Iterator[None]:
        """Abort the drill and repair the cluster if the write outage exceeds --max-outage."""
        try:
            yield
        except OutageTooLong as error:
            self.ledger.cut_short = error.message
            self.stage.note("the drill is ended, and the cluster repaired", self.ledger.target)
            self.stage.repair()

    @contextmanager
    def intent_record(self) -> Iterator[Intent]:
        """Write the intent record before any change, and remove it once nothing needs cleaning up."""
        record = intent.begin(self.cluster.project, f"drill {self.drill.command}", self.ledger.old_primary)
        try:
            yield record
        except BaseException:
            if (left := intent.read(self.cluster.project)) and not left.fault:  # nothing was broken yet
                with tolerated("the drill was not cleaned up (haop drill heal does that)"):
                    feature.withdraw(self.cluster)
            raise
        if self.ledger.redundant_at is not None:
            with self.progress.step("drop the drill's table on every node"):
                feature.finish(self.cluster)

    @contextmanager
    def ledger_table(self) -> Iterator[None]:
        """Create the clients' tables on every node before they start, and read them back after they stop."""
        engine, runtime, login = self.cluster.engine, self.cluster.runtime, self.login
        with self.progress.step("create the drill's table on every node"):
            made = queries.make_ledger(
                runtime.endpoint(self.ledger.old_primary), self.cluster.accounts.admin, login.database, login.user
            )
            if isinstance(engine, Replicating):
                engine.await_replay(made, held=True)  # clients read from every standby
            # `haop backup changes` leaves these tables out by name. After the fault, the backup service may be down.
            names.record(self.cluster)
        yield
        self.read_back()

    @contextmanager
    def clients(self) -> Iterator[None]:
        """Run the clients and the observer."""
        login, reconnects = self.login, self.drill.reconnects
        network = self.stage.network if self.drill.through_network else None
        # By default a thread may hold the GIL for 5 ms, which is a client's whole interval.
        before = sys.getswitchinterval()
        sys.setswitchinterval(0.0005)
        try:
            with (
                network.running() if network else nullcontext(),
                self.stage.observer.watching(),
                self.pages.running() if self.pages else nullcontext(),
                Workload(
                    self.ledger,
                    network.nodes if network else self.stage.nodes,
                    login,
                    self.options.load,
                    reconnects=reconnects,
                    route=self.route,
                ).running(),
            ):
                yield
        finally:
            sys.setswitchinterval(before)

    def warm_up(self) -> None:
        """Wait until writes and pages succeed, before the fault."""
        with self.progress.step(f"run the clients for {scaled(WARM_UP_SECONDS):g} s before the fault"):
            self.stage.await_writes("the first acknowledged write")
            for log in self.ledger.scripts:
                wait_until(lambda: len(log), deadline=_SCRIPT_SECONDS, waiting_for=f"{log.client} to end")  # noqa: B023
                if error := next(iter(log)).error:
                    late = "it takes longer than 10 s" if error.startswith("no answer") else error
                    raise Refused(f"{log.client} fails: {late}", hint="correct the file of --sql")
            if self.pages:
                self.pages.require()
            before = self.rows_written()
            time.sleep(scaled(WARM_UP_SECONDS))
            self.require_load((self.rows_written() - before) / scaled(WARM_UP_SECONDS))
            with suppress(DeadlineExceeded):  # the verdict then says that there were too few
                wait_until(
                    lambda: self.ledger.acknowledged() >= ENOUGH_WRITES,
                    deadline=_SLOW_START_SECONDS,
                    pause=0.02,
                    waiting_for="enough writes",
                )

    def rows_written(self) -> int:
        """How many single rows were acknowledged so far."""
        return sum(log.answers.total() for log in self.ledger.writers if log not in self.ledger.transaction_writers)

    def require_load(self, per_second: float) -> None:
        """Mark the drill inconclusive if the clients reached less than half of the requested rate before the fault."""
        load = self.options.load
        wanted = load.writers / load.pace
        asked = (load.writers, load.pace) != (DEFAULT_LOAD.writers, DEFAULT_LOAD.pace)
        if asked and per_second < wanted / 2:
            self.stage.mark_inconclusive(
                f"before the fault the clients wrote only {per_second:.0f} of the {wanted:.0f} rows per second that "
                "were asked for: is this machine overloaded?"
            )

    @contextmanager
    def fault_injected(self, record: Intent) -> Iterator[None]:
        """Inject the fault, and undo its lasting effects when the context exits.

        The intent record stays until redundancy is restored: a killed node is still down when this context exits.
        Ctrl-C takes effect only after the fault: Docker completes a request even if its client has gone, so a pause
        could start after it was undone, and stay.
        """
        intent.write(self.cluster.project, replace(record, fault=self.drill.name))
        self.stage.mark_fault_start()
        try:
            with defer_signals():
                self.drill.inject(self.stage)
            self.stage.note(self.drill.name, self.ledger.target, at=self.ledger.fault_at)
            self.confirm_fault()
            yield
        finally:
            self.stage.fault_resources.close()
            self.drill.undo(self.stage)

    def confirm_fault(self) -> None:
        """Record the evidence of the fault from a witness such as the runtime. Docker may report it with a delay."""
        if source := next((each for each in self.drill.witnesses if each is not Source.OBSERVER), None):
            with suppress(DeadlineExceeded):
                evidence = wait_until(
                    lambda: self.drill.evidence(self.stage),
                    deadline=_CONFIRM_SECONDS,
                    pause=0.01,
                    waiting_for="the fault",
                )
                self.stage.note(evidence, self.ledger.target, source=source)

    def react(self) -> None:
        """Wait for the cluster's reaction, or perform the planned operation."""
        promotion = f"; wait for {promoter}" if (promoter := self.stage.promoter) else "; fence it, promote a standby"
        with self.progress.step(f"{self.drill.name} {self.ledger.target}{promotion if self.drill.fails_over else ''}"):
            try:
                self.drill.react(self.stage)
            except Refused as error:  # the drill has changed the cluster by now
                raise HaopError(error.message, hint=Hint("haop drill heal", "drill")) from error

    def settle(self) -> None:
        """Wait until writes and pages succeed again, then keep the load running for the cool-down."""
        self.stage.await_writes("writes to be acknowledged again")
        if self.pages:
            with self.progress.step("wait for the application's pages"):
                self.pages.await_recovery()
        time.sleep(scaled(COOL_DOWN_SECONDS))

    def await_whole_cluster(self) -> None:
        """Wait until the next command would not be refused: a standby that streams is not synchronous at once."""
        if self.ledger.redundant_at is None:  # the verdict says that
            return
        with self.progress.step("wait until the cluster is whole"):
            try:
                wait_until(
                    lambda: not self.damage(),
                    deadline=STEADY_SECONDS,
                    pause=0.1,
                    waiting_for="a whole cluster",
                    progress=self.stage.work,
                )
            except DeadlineExceeded:
                if finding := self.damage():
                    self.stage.mark_inconclusive(f"the cluster is not whole after the drill: {finding.message}")
                    return
            if self.stage.guarded and self.cluster.project.spec.synchronous:
                # Until the standbys are recorded as having every write, a failover would be refused.
                with guard_hold.hold(self.cluster.project, "drill"):
                    self.cluster.replication.await_streaming(frozenset(), STEADY_SECONDS)

    def save_discarded_wal(self) -> str:
        """Save the WAL that a rejoin has discarded, unless a running guard does that. Returns what was saved."""
        engine = self.cluster.engine
        return engine.save_discarded_wal() if isinstance(engine, Replicating) and not self.stage.guarded else ""

    def damage(self) -> Finding | None:
        """A problem of replication, or of a route to the primary, that was not there before the drill."""
        assessment = status.observe(self.cluster)
        known = {"interrupted", *self.codes_before}  # a caller without the lock makes the drill's own record look so
        new = tuple(finding for finding in assessment.findings if finding.code not in known)
        blocking = status.blocking_finding(self.cluster, replace(assessment, findings=new))
        return blocking or next((finding for finding in new if finding.code in _SIDECAR_PROBLEMS), None)

    def read_back(self) -> None:
        """Find the clients' rows on the primary."""
        with self.progress.step("read the rows back from the primary"):
            if (primary := self.cluster.engine.observe().primary) and primary.name != self.ledger.old_primary:
                self.stage.new_primary = primary.name
            endpoint = self.cluster.runtime.endpoint(self.stage.new_primary or self.ledger.old_primary)
            database = self.login.database
            self.ledger.read_back(*queries.read_ledger(endpoint, self.cluster.accounts.admin, database))

    def add_guard_phases(self) -> None:
        """Add the guard's phases from the audit trail, and any promotion that the drill did not wait for."""
        for event in self.cluster.project.events(self.began_at):
            for phase in event.phases or ():
                self.stage.note(phase["event"], phase["node"], at=phase["at"], source=Source.GUARD)
        if self.ledger.promoted_at is None and (promotion := self.stage.promotion()):
            self.ledger.promoted_at = promotion.at


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """Which drills to run, and how often. Each repetition has every drill once."""

    drills: tuple[Drill, ...]
    repeat: int = 1
    unavailable: Mapping[str, str] = field(default_factory=dict)  # drills that this cluster cannot run, and why
    options: DrillOptions | None = None
    seed: int | None = None  # for the order within each repetition, and for the instant of each fault

    def suite(self, reports: Sequence[Report], stopped: str | None = None) -> Suite:
        """The runs so far, by drill."""
        series = tuple(
            Series(
                fault=drill.name,
                wanted=self.repeat,
                stopped=stopped,
                reports=tuple(report for report in reports if report.fault == drill.name),
            )
            for drill in self.drills
        )
        return Suite(series=series, unavailable=self.unavailable, seed=self.seed, stopped=stopped)

    def run(self, cluster: Cluster, progress: Progress) -> Iterator[Report]:
        """Run the drills; each starts once the cluster is healthy again.

        Raises:
            NoPrimary: the cluster did not recover within a minute; the next drill was not started.
        """
        rng = None if self.seed is None else random.Random(self.seed)  # noqa: S311 - not a secret
        total = self.repeat * len(self.drills)
        for number in range(total):
            if number % len(self.drills) == 0:
                queue = [*self.drills]
                if rng:
                    rng.shuffle(queue)
            if number:
                time.sleep(scaled(SETTLED_SECONDS))  # let the cluster settle between drills
                with suppress(DeadlineExceeded):  # the drill's own check reports the reason
                    wait_until(
                        lambda: _is_healthy(cluster),
                        deadline=STEADY_SECONDS,
                        pause=0.1,
                        waiting_for="a healthy cluster",
                    )
            drill = queue.pop(0)
            if rng:
                time.sleep(rng.random())
            with progress.step(f"drill {number + 1} of {total}: {drill.name}") as show:
                report = DrillRun(cluster, drill, _NestedProgress(show), self.options).run()
            yield report


def _is_healthy(cluster: Cluster) -> bool:
    return status.blocking_finding(cluster, status.observe(cluster)) is None


class _NestedProgress:
    """Shows the steps of a drill as details of one step."""

    def __init__(self, show: Callable[[str], None]) -> None:
        self._show = show

    def step(self, title: str) -> AbstractContextManager[Callable[[str], None]]:
        self._show(title)
        return nullcontext(self._show)
