"""A cluster over several hosts as the monitoring container sees it, so that it runs the code of `haop status`.

The container queries the servers, Patroni and etcd as a command does. It has no access to the hosts' Docker engines:
what a command asks them, the watcher of each host stores in etcd (`haop.agent.reporter`).
"""

import json
import socket
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

from haop.clients.docker import examination
from haop.clients.etcd import client
from haop.clients.postgres import log
from haop.core.accounts import Accounts
from haop.core.cluster import ENGINES, Cluster, trends
from haop.core.operations.status import Assessment
from haop.core.project import Event, Project, Secrets, audit
from haop.core.runtimes.compose import logs
from haop.core.runtimes.hosts.adopted_endpoints import HostAdoptedEndpoints
from haop.core.runtimes.hosts.runtime import HostsRuntime
from haop.errors import ConnectionFailed, HaopError, HostUnreachable
from haop.features import sidecar_kinds
from haop.model.authentication import ADMIN_KEY
from haop.model.config import reading
from haop.model.config.hosts import WATCHER, HostSpec, ports_on
from haop.model.config.spec import ClusterSpec
from haop.model.docker_resource import DockerResource
from haop.model.finding import Finding, Gap, Severity
from haop.model.health import SILENT_HOST
from haop.model.hint import Hint, only_up
from haop.model.service import DiskFacts, LogLine, Service, ServiceState, State
from haop.model.status import ClusterStatus
from haop.monitoring.config import CLIENT_FILES
from haop.monitoring.election import Election
from haop.monitoring.messages import HOST_DOWN_ACTION
from haop.monitoring.notifier import start_supervised
from haop.monitoring.snapshot import HostNews, Sampler, Snapshot
from haop.monitoring.watcher import DISK, reports_prefix
from haop.system.clock import scaled
from haop.system.waiting import in_background

_CACHED_SECONDS, _STALE_SECONDS, _CONNECT_SECONDS = 1.0, 90.0, 1.5
_LATE_SECONDS = 30.0  # of a report; with the delay of the alert, less than a minute
_REPORT_SECONDS = 5.0  # as often as the watchers report


class _ReportedAdoptedEndpoints(HostAdoptedEndpoints):
    """The adopted services on the hosts; no watcher reports the adopted services of other machines."""

    def __init__(self, project: Project, reports: Callable[[], Mapping[str, Any]]) -> None:
        super().__init__(project, {})
        self._reports = reports

    def states(self) -> Mapping[str, bool]:
        found = {host: report["containers"].get(self._name) for host, report in self._reports().items()}
        return {host: state["Running"] and not state["Restarting"] for host, state in found.items() if state}

    def writable_mounts(self, machine: str) -> Collection[str]:
        """Return none: no watcher reports the application's own containers."""
        return ()

    def scripts(self, service: Service) -> Mapping[str, Callable[..., str]]:
        reports = self._reports().items()
        return {host: partial(_output, each, service.name) for host, each in reports if service.name in each["outputs"]}


def _output(report: Any, service: str, *arguments: str) -> str:
    # The watcher checks an endpoint without its settings: this container has none to compare them with.
    command = "check" if arguments == ("check", "settings") else " ".join(arguments)
    if (output := report["outputs"].get(service, {}).get(command)) is None:
        raise HaopError(f"the watcher has no answer from {service}")
    return str(output)


class ReportedRuntime(HostsRuntime):
    """Answers from the watchers' reports, and changes nothing."""

    def __init__(self, project: Project) -> None:
        super().__init__(project, "")
        self._adopted_endpoints = _ReportedAdoptedEndpoints(project, self._all_reports)
        self._lock = threading.Lock()
        self._read_at = -_CACHED_SECONDS
        # For each host: its report, and when it changed. By this machine's clock, because the hosts' may differ.
        self._reports = {host: ("", time.monotonic()) for host in self._spec.watched_hosts}

    def state(self, name: str) -> ServiceState:
        try:
            found = self._report(name)["containers"].get(name)
        except HostUnreachable as error:
            # A node is queried anyway: its watcher may be all that has failed.
            is_node = any(node.name == name for node in self._spec.nodes)
            return ServiceState(State.RUNNING if is_node else State.UNKNOWN, remark=error.message)
        if found is None:
            return ServiceState(State.STOPPED)
        if found["Running"] and not found["Restarting"]:
            return ServiceState(State.PAUSED if found["Paused"] else State.RUNNING, image=found["Image"])
        return logs.stopped_state(found, found["Image"])

    def disk(self, name: str) -> DiskFacts | Gap:
        try:
            return examination.parse_data_directory(name, _output(self._report(name), name, DISK))
        except HaopError as error:
            return Gap(f"{name}: {error.message}")

    def run_script(self, service: Service, *arguments: str) -> str:
        """Return the script's output from the watcher's report; nothing is run."""
        return _output(self._report(service.name), service.name, *arguments)

    def logs(
        self, names: Sequence[str], *, follow: bool = False, since: datetime | None = None, newest_first: bool = False
    ) -> Iterator[LogLine]:
        """Return the only log lines that watchers report: the recent errors of writes on a standby."""
        for name in filter(self._has_report, names):
            yield from log.parse(self._report(name)["read_only_errors"].get(name, ()), name)

    def missing_resources(self) -> Mapping[str, set[DockerResource]]:
        return {}

    def has_newer_secrets(self) -> bool:
        return False

    def containers(self, name: str) -> NoReturn:
        raise HaopError("the monitoring container has no access to Docker")

    def findings(self, status: ClusterStatus) -> Iterator[Finding]:
        """Watchers that do not report although their host works."""
        silent = (node.name for node in status.reachable if not self._has_report(node.name))
        stalled = [*map(self._spec.host_of, silent)]
        portless = (each for each in map(self._hosts.host, self._spec.watched_hosts) if not self._ports(each))
        stalled += (each.name for each in portless if not self._has_report(WATCHER + each.name) and self._answers(each))
        for host in dict.fromkeys(stalled):
            yield Finding(
                code="guard-stalled",
                severity=Severity.ERROR,
                node=f"{WATCHER}{host}",
                message=f"the watcher of {host} does not report: the disks and services of that host are not monitored",
                hint=only_up(),
            )

    def read_reports_forever(self) -> None:
        """Keep the reports current for `news`, in a thread of its own: a snapshot has no time for etcd's timeouts."""
        while True:
            self._all_reports()
            time.sleep(_REPORT_SECONDS)

    def silent_hosts(self) -> list[HostSpec]:
        hosts = self._hosts.machines
        with ThreadPoolExecutor(thread_name_prefix="host") as pool:
            return [host for host, answers in zip(hosts, pool.map(self._answers, hosts), strict=True) if not answers]

    def news(self) -> HostNews:
        """Return what the last report of each host says, however old it is. That takes no request to etcd."""
        known = dict(self._reports)
        reports = {host: json.loads(text) for host, (text, _) in known.items() if text}
        late = [host for host, (_, changed_at) in known.items() if time.monotonic() - changed_at > _LATE_SECONDS]
        endpoint, application, hosts = self._spec.application.hosts_endpoint, None, tuple[str, ...]()
        if endpoint:
            states = {host: each["containers"].get(endpoint.name) for host, each in reports.items()}
            hosts = tuple(host for host, state in states.items() if state and state["Running"])
            names = (each.get("application") for each in reports.values())
            application = next(filter(None, names), self._spec.database)
        return HostNews(
            stopped=tuple(_stopped_host(host) for host in map(self._hosts.host, late) if self._refuses(host)),
            returns=tuple(_return_of(host, *each["down"]) for host, each in reports.items() if each.get("down")),
            application=application,
            application_hosts=hosts,
        )

    def _refuses(self, host: HostSpec) -> bool:
        """Return whether the host has ports of the cluster, and refuses a connection to each of them."""
        for port in (ports := self._ports(host)):
            try:
                socket.create_connection((host.address, port), _CONNECT_SECONDS).close()
            except ConnectionRefusedError:
                continue
            except OSError:
                pass
            return False
        return bool(ports)

    def _answers(self, host: HostSpec) -> bool:
        """Return whether the host accepts or refuses a TCP connection.

        A host without a port of the cluster may drop the probe: its report counts.
        """
        ports = self._ports(host)
        if not ports and (host.name not in self._reports or self._has_report(f"{WATCHER}{host.name}", _LATE_SECONDS)):
            return True
        port = ports[0] if ports else self._hosts.etcd_port
        try:
            socket.create_connection((host.address, port), _CONNECT_SECONDS).close()
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)
        return True

    def _ports(self, host: HostSpec) -> list[int]:
        return [ports[0] for ports in ports_on(host, self._hosts, self._spec.nodes).values()]

    def _has_report(self, service: str, seconds: float = _STALE_SECONDS) -> bool:
        with suppress(HostUnreachable):
            return bool(self._report(service, seconds))
        return False

    def _all_reports(self) -> Mapping[str, Any]:
        found = {}
        for host in self._spec.watched_hosts:
            with suppress(HostUnreachable):
                found[host] = self._report(f"{WATCHER}{host}")
        return found

    def _report(self, service: str, seconds: float = _STALE_SECONDS) -> Any:
        host = self._spec.host_of(service)
        with self._lock:
            if time.monotonic() - self._read_at > _CACHED_SECONDS:
                self._read()
            text, changed_at = self._reports.get(host, ("", 0.0))  # a witness may have no watcher
        if not text or time.monotonic() - changed_at > seconds:
            raise HostUnreachable(f"no report from {host}")
        return json.loads(text)

    def _read(self) -> None:
        with suppress(ConnectionFailed):  # the reports then become stale
            (texts,) = client.read_journal(client.members(self._spec), self._project.tls, reports_prefix(self._spec))
            for text in map(bytes.decode, texts):
                report = json.loads(text)
                if (known := self._reports.get(report["host"])) and known[0] != text:
                    # etcd keeps the last report of a dead host. After a start, only its own time shows its age.
                    age = 0.0 if known[0] else max(0.0, time.time() - report["at"])
                    self._reports[report["host"]] = text, time.monotonic() - age
        self._read_at = time.monotonic()


class _ReportedCluster(Cluster):
    def services(self) -> Mapping[str, Service]:
        """The services with only their names: complete services need the authority's key and every password."""
        return {name: self.sidecar(name) for name in self.project.spec.sidecars}

    def sidecar(self, name: str) -> Service:
        return Service(name=name, port=0, listens_on=0)


class _HostsSampler(Sampler):
    def __init__(self, cluster: Cluster, runtime: ReportedRuntime) -> None:
        super().__init__(cluster)
        self._runtime = runtime
        self._silent: list[HostSpec] = []
        self._commands: list[str] = []  # that operators are running

    def snapshot(self) -> Snapshot:
        """Take a snapshot, and probe in parallel which hosts are silent.

        A silent host does not wait for a refresh: its timeouts make that slow, and its failover outdates it.
        """
        probe = in_background(self._runtime.silent_hosts, name="hosts")  # a scrape has no time for two timeouts
        news = in_background(self._runtime.news, name="reports")
        seen = super().snapshot()
        if (silent := probe.result()) != self._silent:  # the loss of a host without a node changes no role
            self._silent, self._is_outdated = silent, True
        return replace(seen, silent_hosts=tuple(map(_silent_host, silent)), of_hosts=news.result())

    def watch_adopted_services(self) -> None:
        """Mark the slow metrics as outdated whenever the state of an adopted service changes.

        A stop of the application's endpoint changes no role, and must not wait a minute for the next refresh.

        It needs a thread of its own: a snapshot has no time for further timeouts of etcd.
        """
        known = None
        while True:
            if (states := self._runtime.adopted_endpoints.states()) != known:
                known, self._is_outdated = states, True
            time.sleep(scaled(_REPORT_SECONDS))

    def assessment(self) -> Assessment:
        found = super().assessment()
        return replace(found, findings=(*found.findings, *self._runtime.findings(found.status)))

    def is_upgrading(self, found: Assessment) -> bool:
        """Return whether `haop upgrade` holds the command lock in etcd.

        The record of an upgrade is on the operator's machine.
        """
        return "upgrade" in self._commands

    def events_after(self, known: str | None) -> Sequence[Event]:
        """Return the events of all operators and of Patroni from etcd, oldest first."""
        project = self._cluster.project
        try:
            lock = f"/haop/{project.spec.name}/command"
            (holders,) = client.read_journal(client.members(project.spec), project.tls, lock)
            events = audit.remote_events(project)
        except ConnectionFailed:  # a finding says so
            return ()
        # Until a switchover has recorded its event, its promotion looks like a failover.
        self._commands = [json.loads(holder)["command"].partition(" ")[0] for holder in holders]
        is_promoting = any(command in audit.PROMOTING_COMMANDS for command in self._commands)
        own = [event for event in events if event.actor != "patroni"]
        of_patroni = [_explained(project.spec, event) for event in events if event.actor == "patroni"]
        return sorted(own if is_promoting else own + of_patroni, key=lambda event: event.at)


def _silent_host(host: HostSpec) -> Finding:
    return Finding(
        code="host-silent",
        severity=Severity.ERROR,
        node=host.name,
        message=f"the host {host.name} ({host.address}) does not answer",
        hint=SILENT_HOST,
    )


def _stopped_host(host: HostSpec) -> Finding:
    message = f"the host {host.name} ({host.address}) runs no service of the cluster"
    return replace(_silent_host(host), message=message, hint=Hint("start Docker there; then: haop up", "up"))


def _return_of(host: str, last_report: float, first_report: float) -> Event:
    at, seconds = datetime.fromtimestamp(first_report, UTC), first_report - last_report
    return Event(at=at, actor="watcher", action=HOST_DOWN_ACTION, outcome="done", node=host, duration_seconds=seconds)


def _explained(spec: ClusterSpec, event: Event) -> Event:
    loss = "no acknowledged commit: each one waited for a standby" if spec.sync_strict else event.loss
    return replace(
        event, detail=f"the old primary lost its leader key, and Patroni promoted; {event.detail}", loss=loss
    )


def election(files: Path) -> Election:
    """Return the election of the sender for the container that has these files."""
    spec = _spec(files)
    return Election(client.members(spec), files, spec.name, (files / "name").read_text(encoding="utf-8").strip())


def _spec(files: Path) -> ClusterSpec:
    document = reading.parse(reading.read_text(files / "haop.toml"))
    document.pop("drills", None)  # their reports are on the operators' machines
    return ClusterSpec.from_toml(document, sidecar_kinds())


def sampler(files: Path, root: Path) -> Sampler:
    """The sampler of the cluster that these files of the container describe; `root` is a folder for its state."""
    project = Project(root, _spec(files))
    project.tls.mkdir(parents=True, exist_ok=True)
    for name in CLIENT_FILES:
        (project.tls / name).unlink(missing_ok=True)
        (project.tls / name).symlink_to(files / name)
    values = json.loads((files / "env.json").read_text(encoding="utf-8"))
    admin = {ADMIN_KEY: (files / "admin").read_text(encoding="utf-8").removesuffix("\n")}
    secrets = Secrets(
        **{key.lower(): value for key, value in values.items()},
        replication_password="",
        rewind_password="",
        monitor_password="",
        values=values | admin,
    )
    runtime, accounts = ReportedRuntime(project), Accounts(project, secrets)
    engine = ENGINES[project.spec.engine](project, secrets, runtime, accounts)
    cluster = _ReportedCluster(project, secrets, accounts, runtime, engine)

    def sample_trends() -> None:
        while True:
            trends.sample(cluster)
            time.sleep(scaled(trends.INTERVAL_SECONDS))

    start_supervised(sample_trends)
    start_supervised(runtime.read_reports_forever)
    made = _HostsSampler(cluster, runtime)
    if project.spec.application.hosts_endpoint:
        start_supervised(made.watch_adopted_services)
    return made
