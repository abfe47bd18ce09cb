"""Findings about an observed cluster and its containers, compared with `haop.toml`. Pure."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum

from haop.model import container_health
from haop.model.config.sidecar_roles import ReceivesWal, RunsGuard, RunsUserCode, adopted_service_of
from haop.model.config.spec import ClusterSpec, Durability, NodeSpec, node_image
from haop.model.finding import Finding, Severity, advice
from haop.model.hint import Hint, only_up
from haop.model.server import Role, Server, format_version
from haop.model.service import Problem, ServiceState, State, start_hint
from haop.model.settings import ARCHIVE, synchronous_standby_names
from haop.model.status import (
    FULL,
    ClusterStatus,
    NoAnswer,
    Reachable,
    Unreachable,
    blocked_ports_message,
    refusal_hint,
    refusal_message,
    replaced_data_error,
)
from haop.model.text import size

# A standby that is further behind is reported: one WAL segment, or half a minute.
LAGGING_BYTES = 16 * 2**20
LAGGING_SECONDS = 30.0
# A WAL file that has waited this long to be archived: archive_command hangs, or is too slow.
ARCHIVING_SECONDS = 300.0


class Health(StrEnum):
    """The state of the whole cluster."""

    HEALTHY = "healthy"
    DEGRADED = "degraded"
    NO_PRIMARY = "no primary"
    TWO_PRIMARIES = "two primaries"


SILENT_HOST = Hint(
    "check its host; it may be running there. If the host is lost: write a new machine into its table of haop.toml, "
    "then: haop up --prune",
    "up",
)


def assess(spec: ClusterSpec, status: ClusterStatus) -> tuple[Finding, ...]:
    """Return a finding for each difference between the observed servers and `haop.toml`."""
    if spec.container:
        return (*container_health.assess(spec.container, status), *_archiving(status), *_ignored(spec))
    findings = [
        *_fences(status),
        *_blocked(status),
        *(() if spec.follows else _primaries(spec, status)),
        *_missing_folder(status),
        *_mounts_left_out(spec, status),
        *_mismatches(spec, status),
        *_durability(spec, status),
        *_tls(status),
        *_archiving(status),
        *_ignored(spec),
    ]
    for node in spec.nodes:
        findings += [*_node(status, node), *_slot(status, node)]
    return tuple(findings)


def health(status: ClusterStatus, findings: tuple[Finding, ...], *, follows: bool = False) -> Health:
    """Return the cluster's health, for the cluster line and the exit code."""
    if len(status.primaries) > 1 or (status.primaries and status.fence_broken):
        return Health.TWO_PRIMARIES
    has_other_data = any(node.service.other_data for node in status.nodes)
    if not (status.primaries or status.refusing_primary or follows or has_other_data):
        return Health.NO_PRIMARY
    return Health.DEGRADED if any(f.severity is not Severity.INFO for f in findings) else Health.HEALTHY


def _fences(status: ClusterStatus) -> Iterator[Finding]:
    for node in status.fence_broken:
        is_primary = isinstance(node, Reachable) and node.server.role is Role.PRIMARY
        problem = "is running as primary" if is_primary else "a server is running on its data"
        yield Finding(
            code="fence-broken",
            severity=Severity.ERROR,
            node=node.name,
            message=f"{node.name} is fenced, but {problem}: {node.service.intruder}",
            hint=Hint(
                f"stop it and make {node.name} a standby: haop rejoin {node.name} (discards the writes it accepted)",
                "rejoin",
            ),
        )


def _blocked(status: ClusterStatus) -> Iterator[Finding]:
    if nodes := status.blocked:
        yield Finding(
            code="port-blocked",
            severity=Severity.ERROR,
            message=blocked_ports_message(nodes),
            hint=refusal_hint(nodes[0]),
        )


def _primaries(spec: ClusterSpec, status: ClusterStatus) -> Iterator[Finding]:
    primaries = status.primaries[::-1]
    if status.refusing_primary:
        return  # reported by its own finding
    if not primaries and (put_back := [node.name for node in status.nodes if node.service.put_back]):
        hint = replaced_data_error(put_back[0]).hint
        yield Finding(code="no-primary", severity=Severity.ERROR, message="no node accepts writes", hint=hint)
    elif not primaries and status.standbys:
        yield Finding(
            code="no-primary",
            severity=Severity.ERROR,
            message="no node accepts writes",
            hint=("Patroni may promote a standby within a minute; else " if spec.hosts else "")
            + Hint(
                "start the stopped nodes: haop up; if the primary's machine or disk is lost: haop failover",
                "failover",
                "up",
            ),
        )
    elif not primaries:
        yield Finding(code="no-primary", severity=Severity.ERROR, message="no node answers", hint=only_up())
    elif len(primaries) > 1:
        ahead, behind = primaries[-1], primaries[0]
        hint = Hint(
            f"{ahead.name} is ahead; make {behind.name} a standby: haop rejoin {behind.name} (discards its writes)",
            "rejoin",
        )
        if ahead.server.timeline == behind.server.timeline:  # then WAL positions are not comparable
            hint = Hint(
                "neither is ahead: find out which node clients write to; make the other a standby: haop rejoin NODE",
                "rejoin",
            )
        message = ", ".join(f"{node.name} (timeline {node.server.timeline})" for node in primaries)
        message = f"more than one node accepts writes: {message}"
        yield Finding(code="two-primaries", severity=Severity.ERROR, message=message, hint=hint)


def missing_files(services: Mapping[str, ServiceState]) -> tuple[str, str] | None:
    """Return the message and the hint for services whose files were moved or deleted; None if there are none."""
    names = [name for name, service in services.items() if service.files_missing]
    if not names:
        return None
    folder = services[names[0]].origin
    return (
        f"{' and '.join(names)} cannot be restarted: their files in {folder}/.haop are gone",
        Hint(
            "put the project's folder back, with its .env and .haop; or, with an outage: haop down, haop up",
            "up",
        ),
    )


def _missing_folder(status: ClusterStatus) -> Iterator[Finding]:
    if problem := missing_files({node.name: node.service for node in status.nodes}):
        yield Finding(code="folder-lost", severity=Severity.ERROR, message=problem[0], hint=problem[1])


def _mounts_left_out(spec: ClusterSpec, status: ClusterStatus) -> Iterator[Finding]:
    source = "your service" if spec.application.service else "compose.volumes"
    options = "--carry-edits --yes" if spec.application.service else "--yes"
    for node in status.nodes:
        if node.service.state is State.RUNNING and (left_out := ", ".join(node.service.mounts_left_out)):
            yield advice(
                code="mount-left-out",
                node=node.name,
                message=f"{node.name} runs without the mount {left_out}, whose source was deleted or replaced",
                hint=Hint(
                    f"restore the source in place of Docker's empty folder, or remove the mount from {source}; "
                    f"then: haop up {options}",
                    "up",
                ),
            )


def _mismatches(spec: ClusterSpec, status: ClusterStatus) -> Iterator[Finding]:
    nodes = list(status.reachable)
    versions = {node.server.version_num for node in nodes}
    if len(versions) > 1:
        yield Finding(
            code="versions-differ",
            severity=Severity.WARNING,
            message="the nodes run different PostgreSQL versions: "
            + ", ".join(f"{node.name} {format_version(node.server.version_num)}" for node in nodes),
            hint="install the same minor version for every node, then restart them: haop upgrade",
        )
    elif versions and (major := min(versions) // 10000) != spec.postgres:
        way = f"; then, to change the version: haop upgrade --to {spec.postgres}" if major < spec.postgres else ""
        yield Finding(
            code="versions-differ",
            severity=Severity.INFO,
            message=f"the nodes run PostgreSQL {major}; haop.toml says postgres = {spec.postgres}",
            hint=f"set postgres = {major} in haop.toml{way}",
        )
    if len({node.server.system_identifier for node in nodes}) > 1:
        yield Finding(
            code="foreign-node",
            severity=Severity.ERROR,
            message="the nodes belong to different clusters: their system identifiers differ",
            hint=Hint(
                f"find out which node has the wrong data; {_removal_hint(spec)}; then clone it again: haop up", "up"
            ),
        )
    if without := [node.name for node in nodes if not node.server.checksums]:
        # An adopted database may have none: wal_log_hints lets pg_rewind work without them.
        has_hints = len(without) == len(nodes) and spec.parameters.get("wal_log_hints") == "on"
        severity = Severity.INFO if has_hints else Severity.WARNING
        yield Finding(
            code="checksums-off",
            severity=severity,
            message=f"no data checksums on {', '.join(without)}",
            hint="to see how to enable them: haop doctor",
        )


def checksums_hint(spec: ClusterSpec, nodes: Sequence[str]) -> str:
    """Return the hint that enables data checksums on these nodes.

    Unless `haop down` succeeds, the guard may start a node during its rewrite. The cluster starts in any case.
    """
    steps = " && ".join(_enable_checksums(spec, spec.node(name)) for name in nodes)
    # A restore of an earlier backup would have no checksums.
    backup = "; haop backup" if "backup" in spec.sidecars else ""
    return Hint(f"to enable them, with an outage: haop down && {steps}; haop up", "up") + backup


def _enable_checksums(spec: ClusterSpec, node: NodeSpec) -> str:
    if not spec.deployment.in_containers:
        return f"pg_checksums --enable .haop/local/{node.name}/data"
    docker = ["docker"]
    for host in spec.hosts.machines:
        if host.name == node.host:
            docker += ["-H", host.docker]
    volume = spec.application.volumes.get(node.name, f"{spec.name}_{node.name}")
    data = "/v" + spec.layout.data.removeprefix(spec.layout.mount)
    docker += ["run", "--rm", "--entrypoint=", "-v", f"{volume}:/v"]  # the image's entrypoint may start a server
    return shlex.join([*docker, node_image(spec), "pg_checksums", "--enable", data])


def _removal_hint(spec: ClusterSpec) -> str:
    """Return the hint that removes the data of the wrong node; a volume cannot be moved aside."""
    if spec.deployment.in_containers:
        return f"haop down; docker rm --force {spec.name}-keeper; docker volume rm {spec.name}_NODE"
    return "stop it and move .haop/local/NODE/data away"


def _durability(spec: ClusterSpec, status: ClusterStatus) -> Iterator[Finding]:
    if not (primary := status.primary):
        return
    archive, problem = status.sender(ARCHIVE), None
    if ARCHIVE not in primary.server.synchronous_standby_names:
        problem = "commits do not wait for the archive: if all nodes were lost now, so would be the last writes"
    elif not archive or archive.state != "streaming":
        problem = (
            "WAL archiving has stopped; commits are blocked (zero_loss) until it resumes or the guard releases them"
        )
    if spec.zero_loss and problem:
        hint = Hint("haop up; if the archive cannot receive: haop logs --node backup", "up")
        yield Finding(code="zero-loss-off", severity=Severity.ERROR, message=problem, node="backup", hint=hint)
    if spec.durability is Durability.SYNC:
        yield from _sync(spec, primary)


def sync_nodes(spec: ClusterSpec, primary: Server) -> frozenset[str]:
    """Return the nodes that confirm commits.

    Any other receiver of WAL, whatever its name, cannot replace the primary.
    """
    return primary.sync_standbys & {node.name for node in spec.nodes}


def commits_wait(spec: ClusterSpec, primary: Server) -> bool:
    """Return whether commits wait for a synchronous standby that is not there.

    Only on one machine is the archive one.
    """
    confirming = sync_nodes(spec, primary) if spec.hosts else primary.sync_standbys
    return bool(primary.synchronous_standby_names) and not confirming


def _sync(spec: ClusterSpec, primary: Reachable) -> Iterator[Finding]:
    if primary.server.synchronous_standby_names in {"", synchronous_standby_names([ARCHIVE])}:
        yield Finding(
            code="sync-unsatisfied",
            severity=Severity.ERROR if spec.sync_strict else Severity.WARNING,
            node=primary.name,
            message="durability is sync, but synchronous_standby_names is empty: commits are on the primary only",
            hint=only_up("start the standbys and set it"),
        )
    elif not sync_nodes(spec, primary.server):
        effect = "commits are blocked"
        # Until its restart, a node may run Patroni 4, whose strict mode waits for "*", which is any receiver of WAL.
        if spec.hosts and (others := ", ".join(sorted(primary.server.sync_standbys))):
            effect = f"only {others} confirms commits, which is not a node: a failover would lose them"
        hint = only_up("start a standby")
        if spec.sync_strict:
            hint += Hint("; to go on with one copy: set sync_strict = false in haop.toml, then haop up", "up")
        yield Finding(
            code="sync-unsatisfied",
            severity=Severity.ERROR,
            node=primary.name,
            message=f"no synchronous standby: {effect}",
            hint=hint,
        )


def _tls(status: ClusterStatus) -> Iterator[Finding]:
    if without := [node.name for node in status.reachable if not node.server.tls]:
        yield Finding(
            code="tls-off",
            severity=Severity.INFO,
            message=f"no TLS on {', '.join(without)} (PostgreSQL was built without it): listening on loopback only",
        )


def _archiving(status: ClusterStatus) -> Iterator[Finding]:
    """Yield the findings about a primary's WAL archiving. They name no node, so that a switchover stays possible."""
    for node in status.primaries:
        archiving = node.server.archiving
        if archiving and (archiving.failing or archiving.waiting_seconds > ARCHIVING_SECONDS):
            failure = "the last attempt failed; " if archiving.failing else ""
            yield Finding(
                code="archiving",
                severity=Severity.WARNING,
                message=f"WAL archiving is stuck on {node.name}: {failure}{archiving.waiting} files are waiting, the "
                f"oldest for {archiving.waiting_seconds:.0f} s, and fill the disk",
                hint=f"fix archive_command; see its errors: haop logs --node {node.name} --level warning",
            )


def _ignored(spec: ClusterSpec) -> Iterator[Finding]:
    if spec.ignored_keys:
        yield Finding(
            code="key-ignored",
            severity=Severity.INFO,
            message=f'no effect with runtime = "{spec.runtime}": {", ".join(spec.ignored_keys)}',
            hint="remove these keys from haop.toml",
        )


def _node(status: ClusterStatus, spec: NodeSpec) -> Iterator[Finding]:
    match node := status.node(spec.name):
        case _ if node.service.intruder:
            return  # reported as fence-broken
        case _ if node.service.put_back:
            error = replaced_data_error(node.name)
            yield Finding(
                code="files-put-back", severity=Severity.ERROR, node=node.name, message=error.message, hint=error.hint
            )
        case Unreachable(kind=NoAnswer.BLOCKED):
            return  # reported as port-blocked
        case Unreachable():
            yield _unreachable(node)
        case Reachable() if node.server.role is Role.STANDBY and status.primary:
            yield from _standby(status, node, spec)


def _unreachable(node: Unreachable) -> Finding:
    if node.refuses:
        return Finding(
            code="connections-full" if node.code == FULL else "refuses-haop",
            severity=Severity.ERROR,
            node=node.name,
            message=refusal_message(node),
            hint=refusal_hint(node),
        )
    hint: str
    match node.service:
        case service if service.needs_rebuild:
            hint = Hint(f"pg_rewind cannot repair its data; clone it again: haop rebuild {node.name}", "rebuild")
        case service if service.fenced:
            hint = Hint(f"the guard makes it a standby; if the guard is off: haop rejoin {node.name}", "rejoin")
        case service if service.problem is Problem.NOT_MOUNTED and service.is_restarting:
            hint = Hint(
                f"mount it; {node.name} then starts by itself. If the disk is lost, remove the container of "
                f"{node.name} on its host (docker rm --force), then: haop up",
                "up",
            )
        case service if service.state is State.PAUSED:
            hint = Hint(
                "it is paused; resume it: haop up; or, if it is the primary, replace it: haop failover",
                "failover",
                "up",
            )
        case service if service.state is State.RUNNING:
            hint = f"read its log: haop logs --node {node.name}"
        case service:
            hint = SILENT_HOST if service.state is State.UNKNOWN else only_up()
    hint = start_hint(node.service.problem, hint)
    return Finding(
        code="fenced" if node.service.fenced else "unreachable",
        severity=Severity.ERROR,
        node=node.name,
        message=f"{node.name} does not answer: {node.reason}{_remark(node)}",
        hint=hint,
    )


def _remark(node: Unreachable) -> str:
    """Return the runtime's remark about the node, unless the reason already contains it."""
    return f" ({node.service.remark})" if node.service.remark and node.service.remark not in node.reason else ""


def _standby(status: ClusterStatus, node: Reachable, spec: NodeSpec) -> Iterator[Finding]:
    name, slot = node.name, status.slot(spec.slot)
    if diverged := status.diverged(node):
        yield Finding(
            code="timeline-diverged",
            severity=Severity.ERROR,
            node=name,
            message=f"{name} cannot follow the primary: {diverged}",
            hint=Hint(
                f"{name} may be the only copy of its last commits: first save what you need (haop psql {name}); "
                f"only then discard them: haop rejoin {name}",
                "rejoin",
            ),
        )
    elif (is_lost := not status.streams(name) and slot and slot.wal_status == "lost") or status.lacks_wal(name):
        yield Finding(
            code="wal-removed",
            severity=Severity.ERROR,
            node=name,
            message=f"the primary no longer has the WAL that {name} needs{' (its slot is lost)' if is_lost else ''}",
            hint=Hint(f"clone it again: haop rebuild {name}", "rebuild"),
        )
    elif node.server.replay_paused and (lower := status.lower_limits(node)):
        yield Finding(
            code="replay-blocked",
            severity=Severity.ERROR,
            node=name,
            message=f"{name} has paused its replay, because the primary has a higher {' and '.join(lower)}",
            hint=only_up(f"restart {name} with the primary's value"),
        )
    elif waits := status.replay_hold(name):
        paused = node.server.replay_paused
        yield Finding(
            code="not-streaming",
            severity=Severity.ERROR if paused else Severity.WARNING,
            node=name,
            message=f"{name} is not streaming: {waits}",
            hint=f'haop psql --superuser {name} -c "SELECT pg_wal_replay_resume()"'
            if paused
            else f"wait, it connects by itself; or, on {name}: ALTER SYSTEM SET recovery_min_apply_delay = 0; "
            "SELECT pg_reload_conf()",
        )
    elif not status.streams(name):
        sender = status.sender(name)
        yield Finding(
            code="not-streaming",
            severity=Severity.ERROR,
            node=name,
            message=f"{name} is not streaming (WAL receiver: {node.server.receiver or 'none'}; "
            f"on the primary: {sender.state if sender else 'no connection'})",
            hint=f"read its log: haop logs --node {name} --level warning",
        )
    elif node.server.delay:
        yield Finding(
            code="delayed",
            severity=Severity.INFO,
            node=name,
            message=f"{name} is streaming, but {node.server.replay_hold}",
        )
    elif (lag := status.lag_bytes(node) or 0) > LAGGING_BYTES or (node.server.lag_seconds or 0) > LAGGING_SECONDS:
        yield Finding(
            code="lagging",
            severity=Severity.WARNING,
            node=name,
            message=f"{name} is {size(lag)} and {node.server.lag_seconds or 0:.0f} s behind the primary",
            hint="look for a long query on the standby, a slow disk, or paused replay (pg_wal_replay_resume())",
        )


def _slot(status: ClusterStatus, node: NodeSpec) -> Iterator[Finding]:
    if not status.primary or status.primary.name == node.name or status.node(node.name).service.put_back:
        return
    slot = status.slot(node.slot)
    needs_rebuild = status.node(node.name).service.needs_rebuild or status.lacks_wal(node.name)
    purpose = f"bring {node.name} back"
    bring_back = Hint(f"{purpose}: haop rebuild {node.name}", "rebuild") if needs_rebuild else only_up(purpose)
    is_silent = status.node(node.name).service.state is State.UNKNOWN
    if slot is None:
        yield Finding(
            code="slot-missing",
            severity=Severity.WARNING,
            node=node.name,
            message=f"{status.primary.name} has no slot for {node.name}: WAL it needs may be removed",
            hint=only_up(),
        )
    elif slot.wal_status == "lost":
        yield Finding(
            code="slot-lost",
            severity=Severity.ERROR,
            node=node.name,
            message=f"the replication slot of {node.name} is lost: it fell behind by more than max_slot_wal_keep_size",
            hint=SILENT_HOST if is_silent else Hint(f"clone it again: haop rebuild {node.name}", "rebuild"),
        )
    elif not slot.active and not status.replay_hold(node.name):
        yield Finding(
            code="slot-inactive",
            severity=Severity.WARNING,
            node=node.name,
            message=f"the replication slot of {node.name} is inactive; it retains {size(slot.retained_bytes)} of WAL",
            hint=SILENT_HOST if is_silent else bring_back,
        )


def assess_containers(
    spec: ClusterSpec, status: ClusterStatus, sidecars: Mapping[str, ServiceState]
) -> tuple[Finding, ...]:
    """Return a finding for each difference between the observed containers and `haop.toml`."""
    nodes = {node.name: node.service for node in status.nodes}
    return (
        *_memory({**nodes, **sidecars}, set(nodes)),
        *_disconnected(nodes),
        *_images(nodes),
        *_sidecars(spec, sidecars),
        *_secrets(spec),
    )


def _memory(services: Mapping[str, ServiceState], nodes: set[str]) -> Iterator[Finding]:
    for name, service in services.items():
        if service.problem is Problem.OUT_OF_MEMORY:
            is_running = service.state is State.RUNNING
            limit = (
                Hint("raise compose.memory in haop.toml, then haop up --yes; or", "up")
                if name in nodes
                else "raise its limit, or"
            )
            yield Finding(
                code="out-of-memory",
                severity=Severity.INFO if is_running else Severity.ERROR,
                node=name,
                message=f"{name} ran out of memory and was killed" + ("; it is running again" if is_running else ""),
                hint=Hint(f"{limit} lower shared_buffers, work_mem or max_connections", includes=[limit]),
            )


def _disconnected(nodes: Mapping[str, ServiceState]) -> Iterator[Finding]:
    for name, service in nodes.items():
        if service.state is State.RUNNING and service.problem is Problem.CUT_OFF:
            yield Finding(
                code="cut-off",
                severity=Severity.ERROR,
                node=name,
                message=f"{name} is {service.remark}",
                hint=only_up("connect it again"),
            )


def _images(nodes: Mapping[str, ServiceState]) -> Iterator[Finding]:
    """Yield a finding if the nodes run different images.

    Another image may sort text differently, which breaks indexes silently.
    """
    images = {name: service.image for name, service in nodes.items() if service.image}
    if len(set(images.values())) > 1:
        names = ", ".join(f"{name} {short_image(image)}" for name, image in images.items())
        yield Finding(
            code="images-differ",
            severity=Severity.WARNING,
            message=f"the nodes run different images: {names}",
            hint=Hint("recreate the containers: haop down; haop up", "up"),
        )


def _sidecars(spec: ClusterSpec, sidecars: Mapping[str, ServiceState]) -> Iterator[Finding]:
    unmounted = {name for name, service in sidecars.items() if service.problem is Problem.NOT_MOUNTED}
    archives = ReceivesWal.among(spec.sidecars)
    for name, service in sidecars.items():
        if isinstance(spec.sidecars[name], RunsGuard):  # it has findings of its own
            continue
        if name in unmounted and name in archives:
            yield not_mounted_finding(spec, name, str(archives[name].wal.parent))
        elif name in unmounted and not unmounted.isdisjoint(archives):
            continue  # the offsite backup needs the same folder
        elif service.state is not State.RUNNING:
            state = State.STOPPED if service.state is State.ABSENT else service.state
            message = f"{name} is {state}" + (f": {service.remark}" if service.remark else "")
            log = (
                f"haop logs --node {name}" if spec.sidecars[name].logs_as_node else f"docker logs {spec.name}-{name}-1"
            )
            hint: str = Hint(f"see why it stopped: {log}; start it: haop up", "up")
            if service.state is State.UNKNOWN:
                hint = SILENT_HOST
            elif adopted_service := adopted_service_of(spec.sidecars[name]):
                start = f"in your folder, with any -f that you use: docker compose up --detach {adopted_service}"
                hint = Hint(f"{start}; if that fails: haop adopt {adopted_service}", "adopt")
            hint = start_hint(service.problem, hint)
            yield Finding(code="addon-down", severity=Severity.WARNING, node=name, message=message, hint=hint)
        elif service.remark and not adopted_service_of(
            spec.sidecars[name]
        ):  # its health check is the application's own
            yield Finding(
                code="addon-unhealthy",
                severity=Severity.WARNING,
                node=name,
                message=f"{name} is {service.remark}",
                hint=f"see the output of its health check: docker inspect {spec.name}-{name}-1",
            )


def not_mounted_finding(spec: ClusterSpec, name: str, folder: str) -> Finding:
    """Return the warning that a sidecar is down because its folder is not mounted."""
    then = f"{name} then starts by itself" if spec.hosts or spec.guard.enabled else Hint("then: haop up", "up")
    return Finding(
        code="addon-down",
        severity=Severity.WARNING,
        node=name,
        message=f"{name} is stopped: the disk of {folder} is not mounted, or that folder is gone",
        hint=Hint(
            f"mount it; {then}. If the disk is lost, name another folder in haop.toml, then: haop up",
            "up",
            includes=[then],
        ),
    )


def _secrets(spec: ClusterSpec) -> Iterator[Finding]:
    for name in (name for name, sidecar in RunsUserCode.among(spec.sidecars).items() if sidecar.shows_passwords):
        yield Finding(
            code="secrets-in-environment",
            severity=Severity.INFO,
            node=name,
            message=f"docker inspect shows passwords in the environment of {name}",
            hint=f'make it read DATABASE_URL_FILE, then set {name}.secrets = "files" in haop.toml',
        )


def short_image(image: str) -> str:
    """Return an image's name and the first characters of its digest.

    >>> short_image("postgres:17@sha256:0123456789abcdef")
    'postgres:17 0123456789ab'
    """
    name, _, digest = image.partition("@sha256:")
    return f"{name} {digest[:12]}".strip()
