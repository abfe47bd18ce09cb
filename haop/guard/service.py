"""The guard's container, as commands see it."""

from collections.abc import Callable

from haop.core.cluster import Cluster
from haop.core.project import guard_hold
from haop.errors import CommandFailed, HaopError
from haop.guard import config
from haop.guard.config import STOP_SECONDS, GuardService
from haop.model.config.sections import NOTIFY_URLS, PROGRAM
from haop.system.progress import Progress
from haop.system.waiting import wait_until

NAME = GuardService.name
LOG_HINT = f"haop logs --node {NAME}"
_START_SECONDS = 120.0


def obstacle(cluster: Cluster, progress: Progress | None) -> str | None:
    """Return why the guard cannot be a service, although the machine allows it. With `progress`, its image is built."""
    from haop.clients.docker.compose import build  # noqa: PLC0415 - imports Docker's library, which is slow

    urls = cluster.secrets.values.get(NOTIFY_URLS, "").split()
    if cluster.project.spec.notify and any(url.startswith(PROGRAM) for url in urls):
        return f"{NOTIFY_URLS} names a program of this machine"
    image = config.image()
    if progress and not cluster.runtime.containers(NAME).has_image(image["image"]):
        with progress.step("build the guard's image") as report:
            try:
                build(image["image"], config.image_folder(), image["arguments"], report)
            except CommandFailed as error:
                report("failed")
                return f"its image cannot be built: {error.reason}"
    return None


def replace_outdated(cluster: Cluster, progress: Progress) -> None:
    """Give a running guard the container of the current `stack/`: it mounts the volume of each node."""
    services = {NAME: cluster.sidecar(NAME)}
    if cluster.runtime.create(services, progress.step):
        with progress.step("replace the guard's container"), guard_hold.hold(cluster.project):  # not during a failover
            stop(cluster)
            cluster.runtime.create(services, progress.step)
            cluster.runtime.start(services[NAME])


def start[T](cluster: Cluster, started: Callable[[], T | None]) -> T:
    """Start the container, and wait until `started` has a result.

    Raises:
        HaopError: it did not start; with the last lines of its log.
    """
    containers = cluster.runtime.containers(NAME)
    cluster.runtime.start(cluster.sidecar(NAME))

    def has_started() -> T | None:
        found = containers.inspect(NAME)
        if not found or not found["State"]["Running"] or found["RestartCount"] > 1:
            output = " / ".join(containers.log(NAME, None, follow=False, last=2)) if found else "it was removed"
            raise HaopError(f"its container ended at startup: {output}", hint=LOG_HINT)
        return started()

    return wait_until(has_started, deadline=_START_SECONDS, waiting_for="the guard to start", hint=LOG_HINT)


def stop(cluster: Cluster) -> None:
    """Stop the guard's container.

    Docker does not start it again, not at boot either.
    """
    cluster.runtime.stop(NAME, seconds=STOP_SECONDS)


def remove_unwanted(cluster: Cluster) -> None:
    """Remove the guard's and the notifier's containers, if `haop.toml` or the placement no longer has them."""
    from haop.clients.docker import orphans  # noqa: PLC0415 - see above
    from haop.core.runtimes.compose.bundle import APPLY  # noqa: PLC0415 - see above

    for name in orphans.internal(cluster.runtime.containers(NAME)) - {APPLY, *cluster.project.spec.sidecars}:
        cluster.runtime.remove(name)
