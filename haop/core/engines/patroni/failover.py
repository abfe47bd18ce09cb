"""A failover that an operator requests: Patroni fails over by itself, but not to a standby that may lack writes."""

from contextlib import suppress
from dataclasses import replace
from functools import cached_property

from haop.core.engines import ids
from haop.core.engines.base import EventCallback, Promotion
from haop.core.engines.patroni import etcd_quorum, reported_loss, survey
from haop.core.engines.patroni.control import PatroniNodes
from haop.core.engines.patroni.converge import Converging
from haop.core.engines.patroni.roles import await_primary
from haop.core.project import unskipped_ids
from haop.errors import ConnectionFailed, NoPrimary, Refused
from haop.model.hint import Hint, only_up
from haop.model.history import History
from haop.model.promotion import AcceptedLoss, KnownWal, Verdict, may_promote, most_advanced, standby_wal
from haop.model.status import ClusterStatus
from haop.system.progress import Progress


class Failover:
    """Promotes the most advanced node, with the operator's `--accept-loss`."""

    def __init__(self, nodes: PatroniNodes, to: str | None, *, accept_loss: bool) -> None:
        self._nodes = nodes
        self._to = to
        self._accept_loss = accept_loss

    @property
    def plan(self) -> Promotion:
        """The node to promote, and what each node has.

        Raises:
            Refused: a primary answers; or the operator did not accept a loss, so the failover is left to Patroni; or
                another node has later data.
            NoPrimary: no standby answers.
        """
        return self._decision[0]

    @cached_property
    def _decision(self) -> tuple[Promotion, History, Verdict]:
        """The plan, the WAL of its node, and what may be lost."""
        status = self._nodes.observe()
        last_leader = self._require_no_primary(status)
        lost = etcd_quorum.lost_hosts(self._nodes)
        if lost and not self._accept_loss:
            raise Refused(
                f"etcd has no majority ({', '.join(lost)} unreachable): no failover is possible",
                hint=Hint("if they are lost for good: haop failover --accept-loss; else start them", "failover"),
            )
        standbys = standby_wal(status)
        if (self._to and self._to not in standbys) or not (standbys or lost):
            silent = f"{self._to} does not answer" if self._to else "no standby answers"
            raise NoPrimary(f"{silent}: there is nothing to promote", hint=only_up())
        surveyed = survey.survey(self._nodes, except_for=standbys)
        latest = max((copy.history.reached().timeline for copy in standbys.values()), default=0)
        # The operator may give up the last commits of a stopped node, but not a whole timeline that it can serve.
        stopped = {
            name: KnownWal(data.history, exact=False, eligible=data.history.reached().timeline > latest)
            for name, data in surveyed.found.items()
        }
        copies = {**standbys, **stopped}
        eligible = copies if lost else standbys  # with a majority, `haop up` starts a stopped node
        if not eligible:
            raise NoPrimary("no node that answers has data: there is nothing to promote", hint=only_up())
        name = self._to or most_advanced(eligible)[0]
        verdict = may_promote(survey.confirmations(last_leader), name, copies, AcceptedLoss.LOSS)
        self._require_allowed(name, verdict, is_stopped=verdict.ahead in stopped, has_majority=not lost)
        found = {
            **dict.fromkeys(surveyed.silent, "its host does not answer"),
            **dict.fromkeys(surveyed.blank, "no data"),
            **dict.fromkeys(surveyed.damaged, "unreadable data"),
            **{
                each: f"{'a standby' if each in standbys else 'not running'}, {copies[each].history}" for each in copies
            },
        }
        candidates = {node.name: found[node.name] for node in status.nodes}
        return (
            Promotion(name, (), without=lost, confirmed=verdict.risk is None, risk=verdict.risk, candidates=candidates),
            copies[name].history,
            verdict,
        )

    def _require_no_primary(self, status: ClusterStatus) -> survey.LastLeader | None:
        """Refuse if there is a primary. Returns the last leader, if etcd answers."""
        if status.primaries:
            hint = Hint("to move the primary: haop switchover", "switchover")
            raise Refused(f"{status.primaries[0].name} is primary and accepts writes", hint=hint)
        with suppress(ConnectionFailed):
            keys = survey.read(self._nodes)
            if address := keys.misplaced(self._nodes.spec).get(keys.leader or ""):
                hint = Hint("if haop.toml is right: haop up; else correct it", "up")
                raise Refused(f"{keys.leader} at {address} is the primary; haop.toml does not have it there", hint=hint)
            return keys.last_leader
        return None

    def _require_allowed(self, name: str, verdict: Verdict, *, is_stopped: bool, has_majority: bool) -> None:
        start = only_up(f"start {verdict.ahead}")
        if not verdict.allowed:
            instead = (
                Hint("haop failover --accept-loss", "failover")
                if is_stopped
                else Hint(f"haop failover --to {verdict.ahead} --accept-loss", "failover")
            )
            raise Refused(str(verdict.risk), hint=start if is_stopped and has_majority else instead)
        if not self._accept_loss:
            first = start if is_stopped else "see why it does not: haop status, then haop logs"
            raise Refused(
                "Patroni promotes a standby by itself, unless that would lose writes"
                + (f"; {verdict.risk}" if verdict.risk else ""),
                hint=Hint(
                    f"{first}; to promote {name} all the same: haop failover --accept-loss",
                    "failover",
                    includes=[first],
                ),
            )

    def run(self, progress: Progress, note: EventCallback) -> Promotion:
        """Request the failover, and wait until the node accepts writes."""
        with reported_loss.once(self._nodes, accept_loss=self._accept_loss):
            return self._with_skipped_ids(self._promote(progress, note), note)

    def _with_skipped_ids(self, done: Promotion, note: EventCallback) -> Promotion:
        """Skip the new primary's sequences ahead if it may lack commits, and return the promotion with the result."""
        project = self._nodes.project
        if not (done.risk and project.spec.guard.skip_ids):
            return done
        if unskipped_ids.is_due(project):  # Otherwise the election has tried it.
            primary = self._nodes.observe().primary
            ids.skip_ahead(self._nodes, primary.name if primary else done.node)
        failure = unskipped_ids.failure(project)
        note("has not skipped ids" if failure else "skipped ids", done.node)
        return replace(done, skipped_ids=not failure, skip_failure=failure)

    def _promote(self, progress: Progress, note: EventCallback) -> Promotion:
        plan, history, verdict = self._decision
        survey.record_loss(self._nodes, plan.node, history, verdict)
        if plan.without:
            etcd_quorum.force_new_cluster(self._nodes, progress)
            if plan.node in standby_wal(self._nodes.observe()):
                etcd_quorum.await_end_of_lease(self._nodes)
            else:  # the node was stopped, or started while etcd had no quorum
                Converging(self._nodes, self._nodes.services(), progress, accept_loss=True).run()
            note("goes on without " + " and ".join(plan.without), "etcd")
        if self._nodes.observe().primary:  # Patroni has already failed over
            return plan
        with progress.step(f"Patroni promotes {plan.node}"):
            reported_loss.mark_judged(self._nodes, plan.node)
            self._nodes.request(plan.node, "/failover", {"candidate": plan.node})
            await_primary(self._nodes, plan.node)
            note("promoted", plan.node)
        return plan
