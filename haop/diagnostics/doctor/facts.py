"""The input of the checks. A fact that could not be gathered is a `Gap`, with the reason."""

import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any

from haop.backup.repository import Health
from haop.core.cluster.trends import History
from haop.core.operations.status import Assessment
from haop.core.project import Secrets
from haop.core.state.records.pairing import Pairing
from haop.diagnostics.doctor.gather_hosts import Rules
from haop.model.config.spec import ClusterSpec
from haop.model.diagnosis import ContainerFacts, EtcdMemberFacts, HostFacts, MachineFacts, ServerFacts
from haop.model.finding import Finding, Gap
from haop.model.service import DiskFacts, State
from haop.model.status import ClusterStatus, Reachable, Unreachable

FOLLOWER = "follower"  # among the proofs
ALERT = "alert"  # among the proofs: any drill of an alert


@dataclass(frozen=True, slots=True, kw_only=True)
class StackFacts:
    """The differences between `stack/` and `haop.toml`."""

    stale: tuple[str, ...] = ()  # files that differ, unedited
    edited: tuple[str, ...] = ()  # files that differ and were edited by hand
    mounts_missing: bool = False  # files in `.haop` that the stack mounts are missing


@dataclass(frozen=True, slots=True, kw_only=True)
class GitFacts:
    """Secret files that git tracks, or does not ignore."""

    tracked: tuple[str, ...] = ()
    unignored: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ProjectFacts:
    """The project folder."""

    env_mode: int | None  # None: there is no `.env`
    exposed: tuple[tuple[str, int], ...]  # secret files and their folders that others can read
    writable: tuple[tuple[str, int], ...] = ()  # files that decide what runs, and their folders, writable by others
    open_snapshots: tuple[str, int] | None = (
        None  # the folder of the files' snapshots and its mode, if others can read it
    )
    links: tuple[tuple[str, str], ...] = ()  # symbolic links in the nodes' folders, with their targets
    leaks: tuple[str, ...] | Gap  # files meant to be committed that hold a password
    stack: StackFacts | Gap
    git: GitFacts | Gap
    refusal: tuple[str, str] | Gap | None  # why `haop up` would refuse, and the hint
    variables: tuple[Finding, ...] = ()  # values of `.env` that look like a variable
    folder: Path = Path()  # relative to the current folder
    salvage_bytes: int = 0
    inside: tuple[str, ...] = ()  # what the running cluster needs of the folder
    log_bytes: Mapping[str, int] = field(default_factory=dict)  # of each local node, the size of its current log file


@dataclass(frozen=True, slots=True, kw_only=True)
class ProtectionFacts:
    """What protects the cluster. An obstacle is a reason, with the next step."""

    boot: tuple[str, str] | None = None  # why Docker or the guard would not start at boot
    backups: Health | Gap = field(default_factory=lambda: Gap("not examined"))
    notifier: tuple[str, str] | None = ("not examined", "haop status")  # why no message would be sent
    pairing: Pairing | None = None  # with a cluster on another machine
    uncopied_files: tuple[str, ...] | Gap = ()  # the application's mounts that no other machine has
    proofs: Mapping[str, datetime] = field(default_factory=dict)  # by drill: when it has last passed


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """The cluster's specification, and everything that was observed."""

    spec: ClusterSpec
    project: ProjectFacts
    secrets: Secrets | Gap
    machine: MachineFacts
    assessment: Assessment | Gap
    servers: Mapping[str, ServerFacts | Gap]  # each node
    disks: Mapping[str, DiskFacts | Gap]  # each node
    containers: Mapping[str, ContainerFacts | Gap]  # each service, on Compose
    stale_primaries: Mapping[str, bool | Gap]  # each stopped node: whether its data are a primary's
    etcd_members: Mapping[str, EtcdMemberFacts | Gap] = field(default_factory=dict)  # each host with a member of etcd
    patroni: Mapping[str, Any] | Gap = field(default_factory=dict)  # Patroni's settings in etcd
    node_probes: Mapping[str, HostFacts | Gap] = field(default_factory=dict)  # each node, over several hosts
    firewall: tuple[Rules, ...] = ()  # the nftables rules that the hosts need
    certificates: Mapping[str, datetime | Gap] = field(default_factory=dict)  # each server with TLS: its expiry
    pooler: str | Gap = ""  # PgBouncer's package version; "" without a pooler
    orphans: tuple[str, ...] | Gap = ()  # nodes and services that haop.toml no longer names
    unreplicated: tuple[Finding, ...] = ()  # what a promotion would leave behind
    stale: Mapping[str, str | Gap] = field(default_factory=dict)  # indexes and columns, each with its remedy
    history: History = field(default_factory=lambda: History((), 0.0))  # of the disks
    protection: ProtectionFacts = field(default_factory=ProtectionFacts)

    @property
    def status(self) -> ClusterStatus | None:
        """The servers as `haop status` observed them."""
        return None if isinstance(self.assessment, Gap) else self.assessment.status

    @property
    def primary(self) -> Reachable | None:
        """The only primary."""
        return self.status.primary if self.status else None

    @property
    def reachable_servers(self) -> Mapping[str, ServerFacts]:
        """The servers that answered."""
        return {name: server for name, server in self.servers.items() if isinstance(server, ServerFacts)}

    @property
    def server_gaps(self) -> Iterator[Gap]:
        """A gap for each server that did not answer."""
        return (server for server in self.servers.values() if isinstance(server, Gap))

    @property
    def finding_codes(self) -> Mapping[str, tuple[Finding, ...]]:
        """The findings of `haop status`, by code."""
        findings = () if isinstance(self.assessment, Gap) else self.assessment.findings
        return {code: tuple(f for f in findings if f.code == code) for code in dict.fromkeys(f.code for f in findings)}

    def path(self, name: str) -> str:
        """A file of the project, for a shell in the current folder. An application's folder may have its own `.env`."""
        return shlex.quote(str(self.project.folder / name))

    def primary_gaps(self) -> Iterator[Gap]:
        """A gap if there is no single primary that answers."""
        if isinstance(self.assessment, Gap):
            yield self.assessment
        elif self.spec.follows and not self.primary:
            yield Gap("a follower has no primary", applies=False)
        elif self.assessment.status.refusing_primary:
            yield Gap("the primary is running, but haop cannot query it")
        elif not self.primary:
            yield Gap("there is no primary, or more than one")
        elif isinstance(server := self.servers[self.primary.name], Gap):
            yield server

    def node_gaps(self) -> Iterator[Gap]:
        """A gap for each node that did not answer `haop status`."""
        if isinstance(self.assessment, Gap):
            yield self.assessment
        else:
            for node in self.assessment.status.nodes:
                if isinstance(node, Unreachable):
                    yield Gap(f"{node.name}: {node.reason}")

    def role_gaps(self) -> Iterator[Gap]:
        """A gap for each running node whose role is unknown."""
        if isinstance(self.assessment, Gap):
            yield self.assessment
        else:
            for node in self.assessment.status.nodes:
                if isinstance(node, Unreachable) and node.service.state in {State.RUNNING, State.PAUSED}:
                    yield Gap(f"{node.name}: {node.reason}")
