"""Read the guard's events from the audit trail."""

from haop.core.cluster import Cluster
from haop.system.waiting import wait_until


def events(cluster: Cluster, action: str) -> list[str]:
    """Details of the events of one kind, the oldest first."""
    return [event.detail or "" for event in cluster.project.events() if event.action == action]


def await_event(cluster: Cluster, action: str) -> str:
    """Details of the latest such event. Clients can write again shortly before the guard records it."""
    return wait_until(lambda: events(cluster, action), deadline=30, waiting_for=f"the event {action}")[-1]
