"""What a cluster needs before it can be paired with a second machine."""

from haop.core.cluster import Cluster
from haop.errors import Refused
from haop.model.hint import Hint


def require_guard_service(cluster: Cluster) -> None:
    """Raise `Refused` unless Docker starts the guard at boot: it fences a machine that returns after a promotion."""
    project = cluster.project
    if not project.spec.guard_is_service:
        why = project.placement.no_service if project.spec.guard.enabled and project.spec.guard.service else None
        hint = (
            Hint("remove that cause; then: haop up", "up")
            if why
            else Hint("set enabled and service to true under [guard]; haop up", "up")
        )
        raise Refused(f"a second machine needs the guard as a service{f', but {why}' if why else ''}", hint=hint)
