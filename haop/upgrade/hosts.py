"""The image of a minor upgrade over several hosts. Each host builds on it, under names that no container uses yet."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from haop.clients.docker import base_image, engine, registry
from haop.clients.docker.containers import Containers
from haop.core.cluster import Cluster
from haop.core.runtimes.hosts.runtime import HostsRuntime
from haop.errors import CommandFailed, HostUnreachable, Refused
from haop.model.config.hosts import VOTER
from haop.system.progress import Progress
from haop.upgrade.images import Image, Tag


@contextmanager
def all_answering(cluster: Cluster) -> Iterator[None]:
    """Refuse if a host does not answer, now or within the context: it would keep the old programs."""
    try:
        for host in cluster.project.spec.hosts.machines:
            _containers(cluster, host.name).check_all()
        yield
    except HostUnreachable as error:
        raise Refused(f"an upgrade needs every host, but {error.message}", hint=error.hint) from error


def image_source(cluster: Cluster, primary: str, name: str) -> Containers:
    """Return the Docker engine from which all hosts get the image of this name.

    That is a node's host that has it from a registry; else this machine, or a node's host, that has it. The primary's
    host comes first, and pulls an image that nobody has.
    """
    nodes = dict.fromkeys((primary, *(node.name for node in cluster.project.spec.nodes)))
    hosts = [cluster.runtime.containers(node) for node in nodes]
    having = [each for each in hosts if each.has_image(name)]
    if published := next(
        (each for each in having if registry.pullable_digest(each.client, name, name, each.address)), None
    ):
        return published
    here = Containers(cluster.project.spec.name, None)
    with suppress(Refused):  # an operator's machine needs no Docker engine
        if here.has_image(name) and engine.architecture(here.client) == engine.architecture(hosts[0].client):
            return here
    return (having or hosts)[0]


def stage(new: Cluster, trial: Cluster, image: Image, origin: Containers, progress: Progress) -> Sequence[Tag]:
    """Give the hosts the image under its name in `trial`, and build on it, unless they all use it already.

    Returns:
        The tags that make the images of `trial` those of `new`.

    Raises:
        Refused: a host cannot get the image, or its build fails.
    """
    spec, base, staged = new.project.spec, base_image.history_of(origin, image.id), trial.services()
    users = {
        name: each for name, each in new.services().items() if image.name in {each.image, *each.arguments.values()}
    }
    hosts = {host: _containers(new, host) for host in map(spec.host_of, users)}
    # A host of another architecture has pulled another variant.
    bases = {there: base_image.history_of(there, image.own_name) or base for there in hosts.values()}
    tags = [
        Tag(there, image.own_name, image.name)
        for there in bases
        if base_image.history_of(there, image.name) != bases[there]
    ]
    for name, service in users.items():
        there = hosts[spec.host_of(name)]
        if service.build and not base_image.is_built_on(there, str(service.image), bases[there]):
            tags.append(Tag(there, str(staged[name].image), str(service.image)))
    if tags:
        origin.tag(image.id, image.own_name)
        for host, there in hosts.items():
            _give(image, origin, host, there, progress)
        assert isinstance(trial.runtime, HostsRuntime)
        trial.runtime.build({name: staged[name] for name in users}, progress.step)
    return [*dict.fromkeys(tags)]


def _give(image: Image, origin: Containers, host: str, there: Containers, progress: Progress) -> None:
    hint = "push the image to a registry that all hosts reach, and name it: haop upgrade --image IMAGE"
    if not there.has_image(image.own_name):
        with progress.step(f"give {host} the image {image.name}") as report:
            digest = registry.pullable_digest(origin.client, image.name, image.id, origin.address)
            published = digest and f"{image.name}@{digest}"  # a pull of the tag alone would move it
            try:
                registry.transfer(image.own_name, published, origin, there, report)
            except CommandFailed as error:
                raise Refused(f"{host} cannot get the image {image.name}: {error.message}", hint=hint) from error
    is_same = base_image.history_of(there, image.own_name) == base_image.history_of(origin, image.id)
    if is_same and (theirs := engine.architecture(there.client)) != engine.architecture(origin.client):
        raise Refused(f"{host} has the architecture {theirs}, and got the image {image.name} of another", hint=hint)


def _containers(cluster: Cluster, host: str) -> Containers:
    return cluster.runtime.containers(f"{VOTER}{host}")
