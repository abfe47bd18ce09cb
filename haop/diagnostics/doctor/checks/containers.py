"""Checks of the containers of a Compose stack."""

import re
from collections.abc import Collection, Iterator
from functools import partial

from haop.addons.endpoint.config import PrimaryEndpoint
from haop.diagnostics.doctor.check import Group, Results, checking, error, info, warning
from haop.diagnostics.doctor.checks.settings import is_loopback
from haop.diagnostics.doctor.facts import Facts
from haop.features import sidecars_with_data
from haop.model.config.sections import image_layout
from haop.model.config.sidecar import LINK
from haop.model.config.sidecar_roles import RunsUserCode
from haop.model.diagnosis import ContainerFacts, MountFacts
from haop.model.finding import Gap
from haop.model.hint import Hint

_check = partial(checking, Group.CONTAINERS)

_HEALTH = ("CMD", "sh", "/etc/haop/health.sh")
_ANONYMOUS = re.compile(r"[0-9a-f]{64}")
_STOP_SECONDS = 60
_RECREATE = Hint("recreate the container: haop down; haop up", "up")


@_check("fenced-restarts", runtime="compose")
def fenced_restarts(facts: Facts) -> Results:
    """A fenced node that Docker would start."""
    for name, container in _containers(facts):
        if isinstance(container, Gap):
            yield container
        elif is_fenced_but_restartable(container):
            yield error(
                f"{name} is fenced, but Docker may start it (restart policy {container.restart})",
                node=name,
                hint=f"haop doctor --fix, or: docker update --restart no {facts.spec.name}-{name}-1",
            )


def is_fenced_but_restartable(container: ContainerFacts) -> bool:
    """Whether Docker would start a node that must stay stopped."""
    return (
        container.fence in {"fenced", "rewinding", "stranded", "damaged"}
        and not container.running
        and container.restart != "no"
    )


@_check("restart-policy", runtime="compose")
def restart_policy(facts: Facts) -> Results:
    """A node that stays stopped after a reboot, or that starts again after `haop down`."""
    for name, container in _nodes(facts):
        if isinstance(container, Gap):
            yield container
        elif not container.fence and container.restart != "unless-stopped":
            yield warning(
                f"the restart policy of {name} is {container.restart}, not unless-stopped",
                node=name,
                hint=f"docker update --restart unless-stopped {facts.spec.name}-{name}-1",
            )


@_check("health-check", runtime="compose")
def health_check(facts: Facts) -> Results:
    """A health check that is not haop's. The nodes of an adopted service need none."""
    accepted: set[tuple[str, ...]] = {_HEALTH}
    if facts.spec.application.service:
        accepted.add(())
    for name, container in _nodes(facts):
        if isinstance(container, Gap):
            yield container
        elif container.health not in accepted:
            command = " ".join(container.health) or "none"
            yield warning(f"the health check of {name} is not haop's ({command})", node=name, hint=_RECREATE)


@_check("stop-too-hard", runtime="compose")
def stop_timeout(facts: Facts) -> Results:
    """A stop that ends in SIGKILL."""
    for name, container in _nodes(facts):
        if isinstance(container, Gap):
            yield container
        elif container.stop_signal not in {"SIGINT", "2"} or container.stop_seconds < _STOP_SECONDS:
            yield warning(
                f"{name} is stopped with {container.stop_signal} and killed after {container.stop_seconds} s: too "
                "early for its shutdown checkpoint",
                node=name,
                hint=_RECREATE,
            )


@_check("mount-wrong", runtime="compose")
def mount_wrong(facts: Facts) -> Results:
    """No named volume at the path where this version's image keeps its data."""
    target = image_layout(facts.spec.postgres).mount
    for name, container in _nodes(facts):
        if isinstance(container, Gap):
            yield container
            continue
        mount = next((mount for mount in container.mounts if mount.target == target), None)
        if mount is None or _is_anonymous(facts, mount):
            yield error(
                f"{name} has no named volume at {target}, where PostgreSQL {facts.spec.postgres} keeps its data",
                node=name,
                hint=_RECREATE,
            )


@_check("anonymous-volume", runtime="compose")
def anonymous_volume(facts: Facts) -> Results:
    """Data in an anonymous volume, which the next container does not get."""
    for name, container in _containers(facts, without=facts.spec.sidecars.keys() - sidecars_with_data()):
        if isinstance(container, Gap):
            yield container
            continue
        for mount in container.mounts:
            if mount.kind == "volume" and _is_anonymous(facts, mount):
                yield warning(
                    f"{mount.target} of {name} is an anonymous volume: the next container starts empty",
                    node=name,
                    hint=_RECREATE,
                )


def _is_anonymous(facts: Facts, mount: MountFacts) -> bool:
    """Whether the volume is anonymous; an adopted one is named in haop.toml, even if its name looks anonymous."""
    return bool(_ANONYMOUS.fullmatch(mount.source)) and mount.source not in facts.spec.application.volumes.values()


@_check("data-on-macos-folder", runtime="compose")
def bind_on_macos(facts: Facts) -> Results:
    """Data in a folder that macOS shares."""
    target = image_layout(facts.spec.postgres).mount
    for name, container in _nodes(facts):
        if isinstance(container, Gap):
            yield container
        elif facts.machine.system == "darwin":
            for mount in container.mounts:
                if mount.kind == "bind" and mount.target.startswith(target):
                    yield warning(
                        f"the data of {name} are in the macOS folder {mount.source}: slow, and fsync is unreliable",
                        node=name,
                        hint="use a named volume",
                    )


@_check("port-open", runtime="compose")
def port_open(facts: Facts) -> Results:
    """Ports that other machines can reach."""
    for name, container in _containers(facts):
        if isinstance(container, Gap):
            yield container
            continue
        if isinstance(facts.spec.sidecars.get(name), PrimaryEndpoint):
            continue  # published only if haop.toml asks for it, and only to the networks named there
        if name == LINK and facts.spec.has_link:
            continue  # it admits one certificate
        for published in container.published:
            if not is_loopback(published.rpartition(":")[0].strip("[]")):
                yield warning(
                    f"{name} is published on {published}: other machines can reach it, past the host's firewall",
                    node=name,
                    hint=_RECREATE,
                )


@_check("password-inspected", runtime="compose")
def password_inspected(facts: Facts) -> Results:
    """Passwords that `docker inspect` shows, unless haop.toml asks for that."""
    allowed = {name for name, sidecar in RunsUserCode.among(facts.spec.sidecars).items() if sidecar.shows_passwords}
    for name, container in _containers(facts):
        if isinstance(container, Gap):
            yield container
        elif container.leaking and name not in allowed:
            yield error(
                f"docker inspect shows a password of .env in {', '.join(container.leaking)} of {name}",
                node=name,
                hint=Hint("pass it as a file instead, change the password in .env, then haop up --yes", "up"),
            )


@_check("container-outdated", runtime="compose")
def container_outdated(facts: Facts) -> Results:
    """Containers that were created from an older configuration."""
    for name, container in _containers(facts):
        if isinstance(container, Gap):
            yield container
        elif container.outdated is None:
            yield Gap(f"{name}: Compose cannot read stack/compose.yaml", failed=True)
        elif container.outdated:
            yield info(
                f"{name} was created from an older stack/compose.yaml",
                node=name,
                hint=Hint("recreate it: haop up --yes", "up"),
            )


@_check("cpu-share-common", runtime="compose")
def cpu_share_common(facts: Facts) -> Results:
    """Nodes whose `cpu_shares` count only among containers."""
    nodes = dict(_nodes(facts))
    yield from (container for container in nodes.values() if isinstance(container, Gap))
    if any(isinstance(container, ContainerFacts) and container.common_share for container in nodes.values()):
        yield info(
            "all containers together get the CPU share of one program: on a busy machine a failover takes seconds",
            hint=Hint(
                'if busy programs run outside Docker: set "cgroup-parent": "/" in /etc/docker/daemon.json (for all '
                "containers); then haop down, restart Docker, haop up",
                "up",
            ),
        )


def _containers(facts: Facts, without: Collection[str] = ()) -> Iterator[tuple[str, ContainerFacts | Gap]]:
    return ((name, container) for name, container in facts.containers.items() if name not in without)


def _nodes(facts: Facts) -> Iterator[tuple[str, ContainerFacts | Gap]]:
    return ((node.name, facts.containers[node.name]) for node in facts.spec.nodes)


CONTAINERS = (
    fenced_restarts,
    restart_policy,
    health_check,
    stop_timeout,
    mount_wrong,
    anonymous_volume,
    bind_on_macos,
    port_open,
    password_inspected,
    container_outdated,
    cpu_share_common,
)
