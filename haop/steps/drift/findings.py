"""The findings about edits that not all nodes have."""

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from haop.core.cluster import Cluster
from haop.model.finding import Finding, Severity, advice
from haop.model.hint import Hint, only_up
from haop.model.status import ClusterStatus
from haop.steps.drift import alter_system, lost_mounts
from haop.steps.drift.comparison import Drift
from haop.steps.drift.keys import DEFAULT_NETWORK

if TYPE_CHECKING:
    from haop.steps.drift.image import ServiceImage
    from haop.steps.drift.service import Service

CODES = frozenset(
    {"image-changed", "mount-deleted", "mount-lost", "service-edited", "service-off-network", "settings-altered"}
)
_CARRY = Hint("haop up --carry-edits", "up")


def of_alter_system(cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
    """Yield a note if a failover would drop settings of the primary."""
    if status.primary and (drifts := alter_system.drifts(cluster, status)):
        hint = "to keep them: " + _CARRY if any(each.is_supported for each in drifts) else "use ALTER SYSTEM RESET"
        message = f"a failover would drop these settings of ALTER SYSTEM: {_listed(drifts)}"
        yield advice(code="settings-altered", node=status.primary.name, message=message, hint=hint)


def of_containers(cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
    """Yield the findings about lost mounts, and about the edits of an adopted service."""
    found = None
    if cluster.project.spec.application.service:
        from haop.steps.drift import service  # noqa: PLC0415 - it imports Docker's library, which is slow

        found = service.read(cluster, status)
    yield from lost_mounts.findings(cluster, status, found)
    if found:
        yield from _of_service(cluster, status, found)


def _of_service(cluster: Cluster, status: ClusterStatus, found: Service) -> Iterator[Finding]:
    """Yield the findings about the edits of the adopted service that have not reached PostgreSQL."""
    from haop.steps.drift import service  # noqa: PLC0415 - as above

    name, drifts, image = cluster.project.spec.application.service, found.drifts, found.edited_image
    if any(map(cuts_off, drifts)):
        yield Finding(
            code="service-off-network",
            severity=Severity.ERROR,
            message=f"{name} names no network, but the override keeps it off the default network of its project",
            hint=only_up("let it join"),
        )
    edits: list[object] = [each for each in drifts if not cuts_off(each)]
    if image and found.override:
        yield _image_changed(str(name), image, found.comparison.major)
    elif image:  # for the guard's one message
        edits.append(f"the image {image.name}")
    if edits:
        message = f"edits of {name} have not reached PostgreSQL: {_listed(edits)}"
        yield advice(code="service-edited", message=message, hint="to apply them: " + _CARRY)
    elif found.override and (waiting := service.awaits_restart(cluster, status, found.carried)):
        message = f"edits of {name} need a restart of the nodes: {_listed(waiting)}"
        yield advice(code="service-edited", message=message, hint=Hint("to restart: haop up --yes", "up"))


def cuts_off(drift: Drift) -> bool:
    """Return whether the application cannot reach the service until this edit is carried over."""
    return drift.key == DEFAULT_NETWORK and drift.value is not None


def _image_changed(service: str, image: ServiceImage, major: int) -> Finding:
    change = f"a pull or a build has changed the image {image.name} of {service}"
    if not image.has_nodes_name:
        change = f"your Compose file has the image {image.name} for {service}"
    command = _CARRY if image.major == major else f"haop upgrade --to {image.major} --image {image.name}"
    return advice(
        code="image-changed", message=f"{change}, but the nodes keep theirs", hint="to change that: " + command
    )


def _listed(edits: Iterable[object]) -> str:
    return ", ".join(map(str, edits))
