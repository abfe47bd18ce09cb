"""The hooks: lines for the plan of a switchover, and autovacuum's counters after a promotion."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress

from haop.addons.unreplicated import findings, statistics
from haop.addons.unreplicated.survey import survey
from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.engines.base import EventCallback, Promotion, Switch
from haop.core.project import guard_hold
from haop.errors import HaopError
from haop.model.finding import Finding, not_examined

_ANALYSE_SECONDS = 5.0  # without a guard; `haop doctor` names the tables that are left


class UnreplicatedFeature(Feature):
    def switchover_warnings(self, cluster: Cluster, switch: Switch) -> Iterable[Finding]:
        status, why = cluster.engine.observe(), "the primary or the standby does not answer"
        if status.primary and (standbys := [node for node in status.standbys if node.name == switch.new]):
            try:
                found = survey(status.primary, standbys, cluster.accounts)
                return findings.for_switchover(cluster.project.spec, found)
            except HaopError as error:
                why = error.message
        return [not_examined(f"what {switch.new} lacks", why)]

    @contextmanager
    def around_planned_stop(
        self, cluster: Cluster, note: EventCallback, *, force: bool, cancellable: bool
    ) -> Iterator[EventCallback]:
        events = set()

        def on_event(event: str, node: str) -> None:
            events.add(event)
            note(event, node)

        yield on_event
        if "promoted" in events:
            _analyse(cluster)

    def after_failover(self, cluster: Cluster, promotion: Promotion) -> None:
        _analyse(cluster)


FEATURE = UnreplicatedFeature()


def _analyse(cluster: Cluster) -> None:
    if guard_hold.will_act(cluster.project):  # it analyses after every promotion
        return
    with suppress(HaopError):  # the promotion is done; `haop doctor` names the tables that are left
        if primary := cluster.engine.observe().primary:
            statistics.restore(primary, cluster.accounts, _ANALYSE_SECONDS)
