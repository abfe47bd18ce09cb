"""Findings about how applications reach the primary."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import partial
from typing import NamedTuple

from haop.addons.endpoint import network, running
from haop.addons.endpoint.config import PrimaryEndpoint
from haop.addons.endpoint.running import Running
from haop.clients.postgres.connection import CONNECT_SECONDS, STALL_SECONDS, connected
from haop.core.cluster import Cluster
from haop.core.project import locks
from haop.errors import ConnectionFailed, HaopError, HostUnreachable
from haop.model.config.endpoint import EVERY_ADDRESS, LOOPBACK, PRIMARY_NAME
from haop.model.finding import Finding, Severity, advice
from haop.model.hint import Hint, only_up
from haop.model.service import Endpoint
from haop.model.status import ClusterStatus
from haop.model.text import elapsed, one_line, shortened
from haop.system.clock import SYSTEM_CLOCK
from haop.system.tolerance import tolerated

RESTART = "guard restart"  # in the audit trail
_RECENT = timedelta(minutes=15)
_ENDPOINT_SESSIONS = "SELECT 1 FROM pg_catalog.pg_stat_activity WHERE application_name = 'haop_endpoint'"
_READ_ONLY = "25006"
# A client that tries once, or finds the primary at its next attempt, does not keep writing there.
_WATCHED, _PERSISTENT, _ATTEMPTS = timedelta(seconds=30), timedelta(seconds=2), 3


class _Answer(NamedTuple):
    problem: str | None = None
    settings: Sequence[str] | None = None  # those in effect, if it was asked for them


def findings(cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
    """Report an endpoint that is broken, outdated or restarted, and applications that write to a standby."""
    if not status.primary:
        return
    yield from _spare_ports(cluster, status)
    endpoints = running.find(cluster)
    is_served = bool(endpoints) and _serves_application(cluster)
    answers = running.on_each(endpoints, partial(_ask_after_stall, cluster, is_served=is_served))
    for endpoint, answer in zip(endpoints, answers, strict=True):
        yield from _of_endpoint(cluster, endpoint, answer)
    if cluster.project.spec.application.hosts_endpoint and not any(endpoint.place for endpoint in endpoints):
        yield from _adopted_service_down(cluster, status)
    if len(machines := [endpoint.place for endpoint in endpoints if endpoint.place]) > 1:
        yield from _split_files(cluster, machines)
    for standby in status.standbys:
        with tolerated(f"the log of {standby.name} was not searched for refused writes"), suppress(HostUnreachable):
            yield from _writes_to(cluster, standby.name)


def _spare_ports(cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
    spec = cluster.project.spec
    for node in status.nodes if spec.application.shares_machine else ():
        if (port := node.endpoint.port) != (wanted := spec.node(node.name).port):
            yield advice(
                code="port-spare",
                message=f"{node.name} has port {port}, because {wanted} was taken",
                hint=f"write port = {port} for it in haop.toml",
            )


def _adopted_service_down(cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
    """Yield a finding because no machine that haop can ask runs the adopted service, unless it may run elsewhere.

    A spare container may be stopped, but not every one.
    """
    service, where = (
        cluster.project.spec.application.service,
        " and ".join(running.machines_with_stopped_service(cluster)),
    )
    if service:
        if _may_run_elsewhere(cluster, status):
            return
        own = f"in your folder, with any -f that you use: docker compose up --detach {service}"
        start: str = Hint(
            f"{own}; if that does not help: haop adopt {service}, or on a further machine: haop join", "adopt"
        )
    elif where or network.was_started_here(cluster):
        start = only_up()
    else:
        return
    state = f"is stopped on {where}, and runs on no other host" if where else "leads to the cluster on no machine"
    yield Finding(
        code="addon-down",
        severity=Severity.WARNING,
        node=PrimaryEndpoint.name,
        message=f"{service or PRIMARY_NAME} {state}",
        hint=Hint(f"start it on {where}; {start}", includes=[start]) if where else start,
    )


def _split_files(cluster: Cluster, machines: Sequence[str]) -> Iterator[Finding]:
    """Yield a note if copies of the application write to the same mount on several machines.

    Only a note: the mount may be a cache, or a network disk that the machines share.
    """
    writers = defaultdict[str, list[str]](list)
    for machine in machines:
        for mount in cluster.runtime.adopted_endpoints.writable_mounts(machine):
            writers[mount].append(machine)
    if split := sorted(mount for mount, where in writers.items() if len(where) > 1):
        where = " and ".join(dict.fromkeys(machine for mount in split for machine in writers[mount]))
        yield advice(
            code="files-split",
            message=f"the application runs on {where}, and writes to {', '.join(split)} on each: unless they share "
            "that storage, each has only a part of the uploads",
            hint="run the application on one machine",
        )


def _may_run_elsewhere(cluster: Cluster, status: ClusterStatus) -> bool:
    """Return whether the adopted service may run on a machine that haop cannot ask.

    An endpoint keeps a session on every node, wherever it runs; and an adopted service is the only endpoint.
    """

    def has_session(node: str) -> bool:
        with cluster.connected(node) as connection:
            return connection.execute(_ENDPOINT_SESSIONS).fetchone() is not None

    try:
        return any(has_session(node.name) for node in status.reachable)  # one of them may have just restarted
    except ConnectionFailed:
        return True


def _of_endpoint(cluster: Cluster, endpoint: Running, answer: _Answer) -> Iterator[Finding]:
    name, service = endpoint.name, cluster.project.spec.application.service
    where = f" on {endpoint.place}" if endpoint.place else ""
    if why := answer.problem:
        log = f"docker compose logs {service}" if service else f"docker logs {network.container(cluster.project.spec)}"
        log = f"{log}{where}" if endpoint.place else f"haop logs --node {name}"
        yield Finding(
            code="endpoint-refused",
            severity=Severity.ERROR,
            node=name,
            message=f"the endpoint{where} does not lead to the primary: {why}",
            hint=Hint(f"repair it: haop up; see why: {log}", "up"),
        )
    elif answer.settings is not None and answer.settings != _wanted_settings(cluster):
        force = " --force-recreate" if endpoint.place else ""  # `haop up` cannot change another machine's override
        own = f"in your folder{where}, with any -f that you use: docker compose up --detach{force} {service}"
        yield Finding(
            code="restart-needed",
            severity=Severity.INFO,
            message=f"not yet in effect: the settings or the script of the endpoint, which runs as "
            f"{service or PRIMARY_NAME}{where}",
            hint=Hint(f"haop up; then {own if service else f'{where.strip()}: haop join'}", "up"),
        )
    if at := _last_restart(cluster, endpoint):
        yield Finding(
            code="endpoint-restarted",
            severity=Severity.INFO,
            node=name,
            message=f"the endpoint{where} died {elapsed(at, SYSTEM_CLOCK.now())} ago, and was started again: "
            "its clients were disconnected",
        )


def problem(endpoint: Running) -> str | None:
    """Return why the endpoint does not lead to a primary, or None. Checked inside it: it may publish no port."""
    return _check(endpoint).problem


def _ask_after_stall(cluster: Cluster, endpoint: Running, *, is_served: bool) -> _Answer:
    """Check an endpoint, and retry after a timeout: one slow login must not fail a command.

    Status and alerts do not wait.
    """
    deadline = SYSTEM_CLOCK.monotonic() + (STALL_SECONDS if locks.COMMAND.command(cluster.project) else 0)
    while True:
        begun = SYSTEM_CLOCK.monotonic()
        answer = _ask(cluster, endpoint, is_served=is_served)
        # psql has the same exit code for a refusal and for a timeout.
        if not (answer.problem and begun + CONNECT_SECONDS <= SYSTEM_CLOCK.monotonic() < deadline):
            return answer


def _ask(cluster: Cluster, endpoint: Running, *, is_served: bool) -> _Answer:
    """Check an endpoint's route and settings, with at most one run of its script.

    The settings matter only for a container that haop does not create.
    """
    if not (cluster.project.spec.application.service or endpoint.place):
        return _Answer() if is_served else _Answer(problem(endpoint))
    if not is_served:
        return _check(endpoint, "settings")
    with suppress(HaopError):  # only for a note
        return _Answer(settings=endpoint.run("settings").split())
    return _Answer()


def _check(endpoint: Running, *arguments: str) -> _Answer:
    try:
        words = endpoint.run("check", *arguments).split()
    except HaopError as error:
        return _Answer(one_line(error.reason.rpartition("failed: ")[2]))  # without the preamble of psql
    if words[:1] != ["f"]:
        return _Answer("it leads to a standby")
    return _Answer(settings=words[1:])


def _serves_application(cluster: Cluster) -> bool:
    """Return whether a login at the endpoint's port on this machine reaches a primary.

    Several times as fast as `problem`.
    """
    endpoint = cluster.project.spec.endpoint
    if cluster.project.spec.hosts or not (endpoint and endpoint.port and endpoint.listen in {LOOPBACK, EVERY_ADDRESS}):
        return False
    # `problem` then finds the reason.
    with suppress(HaopError), connected(Endpoint(LOOPBACK, endpoint.port), cluster.accounts.application) as session:
        return session.execute("SELECT pg_catalog.pg_is_in_recovery()").fetchone() == (False,)
    return False


def _wanted_settings(cluster: Cluster) -> list[str]:
    service = cluster.sidecar(PrimaryEndpoint.name)
    wanted = " ".join(service.environment.get(name, "") for name in ("HAOP_SCRIPT", "HAOP_ALLOW", "HAOP_CA_UNTIL"))
    return wanted.split()


def _last_restart(cluster: Cluster, endpoint: Running) -> datetime | None:
    """Return when the endpoint was recently restarted: by its own script, the guard, or over hosts by Docker."""
    name, since = endpoint.name, SYSTEM_CLOCK.now() - _RECENT
    if cluster.project.spec.hosts:
        with suppress(HaopError, ValueError):  # it prints nothing if it has not died; else as above
            if (ago := timedelta(seconds=int(endpoint.run("died")))) < _RECENT:
                return SYSTEM_CLOCK.now() - ago
        return None
    by_script = (line.at for line in cluster.runtime.logs([name], since=since) if "HAProxy was killed" in line.message)
    by_guard = (event.at for event in cluster.project.events(since) if (event.action, event.node) == (RESTART, name))
    return max((*by_script, *by_guard), default=None)


def _writes_to(cluster: Cluster, standby: str) -> Iterator[Finding]:
    """Find refused writes in the standby's log: such a client may reconnect for each attempt."""
    lines = cluster.runtime.logs([standby], since=SYSTEM_CLOCK.now() - _WATCHED)
    refused = [line for line in lines if line.code == _READ_ONLY and not (line.client or "").startswith("haop")]
    if len(refused) < _ATTEMPTS or refused[-1].at - refused[0].at < _PERSISTENT:
        return
    client = one_line(shortened(refused[-1].client or "", 60))
    named = f" ({client})" if client not in {"", "[unknown]"} else ""
    address = "haop dsn; if it takes only one host, add [endpoint] to haop.toml"
    if cluster.project.spec.endpoint:
        address = "haop dsn --route endpoint"
    # The finding names no node: a switchover to that standby must stay possible.
    yield Finding(
        code="writes-to-standby",
        severity=Severity.WARNING,
        message=f"an application{named} keeps writing to the standby {standby}: {len(refused)} writes failed in "
        f"the last {_WATCHED.seconds} s",
        hint=f"give it an address that follows the primary: {address}",
    )
