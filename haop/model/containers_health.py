"""What is wrong with containers: images, memory limits, networks, sidecars. Pure."""

from collections.abc import Iterator, Mapping

from haop.model.finding import Finding, Severity
from haop.model.service import Problem, ServiceState, State
from haop.model.spec import ClusterSpec
from haop.model.status import ClusterStatus


def assess_containers(
    spec: ClusterSpec, status: ClusterStatus, addons: Mapping[str, ServiceState]
) -> tuple[Finding, ...]:
    """Every difference between the containers and `haop.toml`."""
    nodes = {node.name: node.service for node in status.nodes}
    return (
        *_memory({**nodes, **addons}, set(nodes)),
        *_cut(nodes),
        *_images(nodes),
        *_addons(spec, addons),
        *_secrets(spec),
    )


def _memory(services: Mapping[str, ServiceState], nodes: set[str]) -> Iterator[Finding]:
    for name, service in services.items():
        if service.problem is Problem.OUT_OF_MEMORY:
            is_running = service.state is State.RUNNING
            limit = (
                "raise compose.memory in haop.toml, then haop up --yes; or" if name in nodes else "raise its limit, or"
            )
            yield Finding(
                code="out-of-memory",
                severity=Severity.INFO if is_running else Severity.ERROR,
                node=name,
                message=f"{name} ran out of memory and was killed" + ("; it is running again" if is_running else ""),
                hint=f"{limit} lower shared_buffers, work_mem or max_connections",
            )


def _cut(nodes: Mapping[str, ServiceState]) -> Iterator[Finding]:
    for name, service in nodes.items():
        if service.state is State.RUNNING and service.problem is Problem.CUT_OFF:
            yield Finding(
                code="cut-off",
                severity=Severity.ERROR,
                node=name,
                message=f"{name} is {service.remark}",
                hint="connect it again: haop up",
            )


def _images(nodes: Mapping[str, ServiceState]) -> Iterator[Finding]:
    """Another image may sort text differently, which breaks indexes silently."""
    images = {name: service.image for name, service in nodes.items() if service.image}
    if len(set(images.values())) > 1:
        names = ", ".join(f"{name} {short(image)}" for name, image in images.items())
        yield Finding(
            code="images-differ",
            severity=Severity.WARNING,
            message=f"the nodes run different images: {names}",
            hint="recreate the containers: haop down; haop up",
        )


def _addons(spec: ClusterSpec, addons: Mapping[str, ServiceState]) -> Iterator[Finding]:
    for name, service in addons.items():
        if service.state is not State.RUNNING:
            state = State.STOPPED if service.state is State.ABSENT else service.state
            message = f"{name} is {state}" + (f": {service.remark}" if service.remark else "")
            log = (
                f"haop logs --node {name}" if spec.sidecars[name].logs_as_node else f"docker logs {spec.name}-{name}-1"
            )
            hint = f"see why it stopped: {log}; start it: haop up"
            if guest := spec.sidecars[name].guest_of:
                hint = f"in your folder: docker compose up --detach {guest}; if that fails: haop adopt {guest}"
            yield Finding(code="addon-down", severity=Severity.WARNING, node=name, message=message, hint=hint)
        elif service.remark and not spec.sidecars[name].guest_of:  # its health check is the application's own
            yield Finding(
                code="addon-unhealthy",
                severity=Severity.WARNING,
                node=name,
                message=f"{name} is {service.remark}",
                hint=f"see the output of its health check: docker inspect {spec.name}-{name}-1",
            )


def _secrets(spec: ClusterSpec) -> Iterator[Finding]:
    for name in (name for name, sidecar in spec.sidecars.items() if sidecar.shows_passwords):
        yield Finding(
            code="secrets-in-environment",
            severity=Severity.INFO,
            node=name,
            message=f"docker inspect shows passwords in the environment of {name}",
            hint=f'make it read DATABASE_URL_FILE, then set {name}.secrets = "files" in haop.toml',
        )


def short(image: str) -> str:
    """An image's name and the first characters of its digest.

    >>> short("postgres:17@sha256:0123456789abcdef")
    'postgres:17 0123456789ab'
    """
    name, _, digest = image.partition("@sha256:")
    return f"{name} {digest[:12]}".strip()
