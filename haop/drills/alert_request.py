"""`haop drill alert`: which alerts are drilled, what the operator confirms, and their order."""

from collections.abc import Sequence

from haop.core.cluster import Cluster
from haop.core.operations import heal
from haop.drills import alerts, preflight
from haop.drills.alerts import AlertDrill, AlertResult
from haop.drills.measure import Result
from haop.errors import Refused
from haop.monitoring import channel
from haop.system.dialogue import Operator
from haop.system.progress import Progress


def choose(cluster: Cluster, names: list[str], *, heartbeat: bool) -> tuple[AlertDrill, ...]:
    """Return the named alert drills; without names all supported drills, and with `heartbeat` none."""
    if heartbeat and names:
        raise Refused("--heartbeat breaks nothing, so no alert can be chosen", hint="omit one of them")
    channel.require_configured(cluster)
    if heartbeat:
        return ()
    return tuple(alerts.find(cluster, name) for name in dict.fromkeys(names)) or alerts.supported(cluster)


def confirm(cluster: Cluster, chosen: Sequence[AlertDrill], operator: Operator, *, allow_production: bool) -> None:
    """Require a healthy cluster and the operator's confirmation before any fault."""
    preflight.require_permission(cluster, given=allow_production)
    heal.repair_first(cluster, operator)
    alerts.require_steady_state(cluster)
    name, what = cluster.project.spec.name, "; ".join(f"{each.name} {each.does}" for each in chosen)
    operator.confirm_name(f"Drill of alerts on '{name}': {what}.", name)


def run(cluster: Cluster, chosen: Sequence[AlertDrill], progress: Progress) -> list[AlertResult]:
    """Run the test alert, then the drills that inject a fault."""
    results = [alerts.drill(cluster, alerts.TEST, progress)]
    if results[0].word is Result.PASSED:  # otherwise a real alert would not be delivered either
        results.extend(alerts.drill(cluster, each, progress) for each in chosen)
    return results
