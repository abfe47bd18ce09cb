"""Over several hosts: gets images ahead of their use, because a pull or a build may take very long, or fail."""

from collections.abc import Collection, Mapping
from contextlib import nullcontext, suppress

from haop.core.cluster import Cluster, command_lock
from haop.errors import HaopError, HostUnreachable, Refused
from haop.model.config.spec import platform_of
from haop.model.service import Service
from haop.system.progress import Progress


def before_plan(cluster: Cluster, progress: Progress) -> None:
    """Pull or build the images that the hosts of a running cluster lack, with the command lock released meanwhile.

    Raises:
        Refused: another command has changed the cluster by then.
    """
    if not (cluster.project.spec.hosts and cluster.project.tls.is_dir()):
        return
    lacking: Mapping[str, Service] = {}
    # A repair may need none of these images. The step that needs one tries again, and reports the failure.
    with suppress(HaopError):
        if any(cluster.engine.observe().reachable):
            lacking = _without_image(cluster, cluster.services())
    if lacking:
        # No plan rests on the roles yet. A failure is reported as above.
        with command_lock.released_for_images(cluster.project, with_roles=False), suppress(HaopError):
            _pull_or_build(cluster, lacking, progress)


def before_stop(cluster: Cluster, names: Collection[str], progress: Progress) -> None:
    """Pull or build the images that the hosts lack to recreate the named services."""
    if not (cluster.project.spec.hosts and names):
        return
    services = {name: each for name, each in cluster.services().items() if name in names}
    if lacking := _without_image(cluster, services):
        try:
            _pull_or_build(cluster, lacking, progress)
        except Refused as error:  # the configuration is applied already
            raise HaopError(error.message, hint=error.hint) from error


def _without_image(cluster: Cluster, services: Mapping[str, Service]) -> Mapping[str, Service]:
    lacking = {}
    for name, service in services.items():
        with suppress(HostUnreachable):  # `haop status` reports the host
            if service.image and not cluster.runtime.containers(name).has_image(service.image):
                lacking[name] = service
    return lacking


def _pull_or_build(cluster: Cluster, services: Mapping[str, Service], progress: Progress) -> None:
    from haop.clients.docker.compose import pull  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker
    from haop.core.runtimes.hosts import ssh  # noqa: PLC0415 - slow, and only needed over hosts
    from haop.core.runtimes.hosts.runtime import HostsRuntime  # noqa: PLC0415 - the same

    runtime, spec = cluster.runtime, cluster.project.spec
    assert isinstance(runtime, HostsRuntime)
    with progress.step(f"get the images of {', '.join(services)}") as report:
        runtime.build(services, lambda _title: nullcontext(report))
        for name, service in _without_image(cluster, services).items():
            pull(
                str(service.image),
                ssh.engine(spec.hosts.host(spec.host_of(name))),
                report,
                platform_of(spec, service.image),
            )
