"""`[monitoring]`, and `[notify]` unless a guard on the host does its work: the container of `container.py`."""

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import ClassVar, Self

from haop.core.state.records.runtimes import METRICS_FOLDER
from haop.guard.config import image, time_scale
from haop.model.authentication import ADMIN_KEY, EXPORTER, admin_credentials, derived_password
from haop.model.config import reading
from haop.model.config.sections import HEARTBEAT, NOTIFY_URLS
from haop.model.config.sidecar import Sidecar, SidecarContext
from haop.model.config.sidecar_roles import ChoosesHost, HasStandbys, ReadsReports
from haop.model.config.spec import NODES_AT_MOST, ClusterSpec
from haop.model.config.table import Table
from haop.model.service import Service, Volume

PORT = 9090
# Offsets from Prometheus' port, on the loopback interface: haop's metrics, and the first postgres_exporter.
METRICS_OFFSET, EXPORTER_OFFSET = 3, 4
USER = "9090"  # that of compose/monitoring/Dockerfile
# What `haop status` needs of `.env` and `.haop/tls`. The container gets no other password, nor the authority's key.
_KEYS = ("REPLICATION_USER", "REWIND_USER", "MONITOR_USER", "POSTGRES_PASSWORD", "DATABASE_PASSWORD")
_STANDBYS = 2  # as many hosts as five can lose
CLIENT_FILES = ("ca.crt", "haop.crt", "haop.key")


@dataclass(frozen=True, slots=True, kw_only=True)
class Notify(ReadsReports, HasStandbys, ChoosesHost):
    """The table `[notify]`. On one machine it is a service only beside the guard service of a cluster."""

    name: ClassVar[str] = "notify"
    runtimes: ClassVar[tuple[str, ...]] = ("compose", "hosts")
    needs_guard_service: ClassVar[bool] = True
    serves_clients: ClassVar[bool] = False
    runs_on_follower: ClassVar[bool] = True
    keeps_data: ClassVar[bool] = True
    logs_as_node: ClassVar[bool] = True
    templates: ClassVar[tuple[str, ...]] = ("monitoring.sh",)

    port: int = 0  # of Prometheus; 0: there is none
    exporter: bool = False  # whether postgres_exporter runs, for existing dashboards
    host: str | None = None
    image: str | None = None

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        if not given:
            return None
        made = cls(host=table.text("host", None))
        table.close()
        return made

    def standbys(self, hosts: Sequence[str]) -> Mapping[str, Sidecar]:
        """Return the standby notifiers for these hosts, which have no Prometheus; see `election.py`."""
        return {f"{Notify.name}-{host}": Notify(host=host) for host in hosts[:_STANDBYS]}

    def service(self, context: SidecarContext) -> Service:
        nodes = (f"{name}={place}" for name, place in zip(context.nodes, context.endpoints, strict=True))
        is_beside_guard = context.own_network and not self.port  # in its image, and in the machine's network
        port = PORT if context.own_network and self.port else self.port
        return Service(
            name=self.name,
            **image(with_prometheus=not is_beside_guard),
            script="monitoring.sh",
            port=self.port,
            listens_on=PORT,
            user=USER,
            on_host_network=is_beside_guard,
            is_internal=is_beside_guard,
            folders={METRICS_FOLDER.name: "/guard"} if context.own_network else {},
            environment={
                "HAOP_CLUSTER": context.cluster,
                "HAOP_LISTEN": "0.0.0.0" if context.own_network else "127.0.0.1",  # noqa: S104 - in its container
                "HAOP_PORT": str(port),
                "HAOP_NODES": " ".join(nodes) if self.exporter else "",
                **({} if context.manages_nodes else {"HAOP_UNMANAGED": "yes"}),
                **time_scale(),
            },
            secrets={PurePosixPath(name): f"{text}\n" for name, text in self._private_files(context).items()},
            volume=Volume(target="/data"),
            reaps=True,
        )

    def _private_files(self, context: SidecarContext) -> dict[str, str]:
        files = {"addresses": context.secrets.get(NOTIFY_URLS, "")}
        if self.exporter:
            password = derived_password(admin_credentials(context.secrets)[1], EXPORTER)
            files |= {"exporter": password, "ca.crt": context.authority}
        if not context.own_network:  # there is no guard: the container observes the cluster itself
            files |= {name: (context.tls / name).read_text(encoding="utf-8") for name in CLIENT_FILES}
            files |= {
                "heartbeat": "" if context.rehearsal else context.secrets.get(HEARTBEAT, ""),
                "haop.toml": reading.normalise_text(context.text_of("haop.toml")),
                "env.json": json.dumps({key: context.secrets[key] for key in _KEYS}),
                "admin": context.secrets.get(ADMIN_KEY, ""),
                "name": f"{self.name} {self.host or ''}",
            }
        return files


@dataclass(frozen=True, slots=True, kw_only=True)
class Monitoring(Notify):
    """The table `[monitoring]`: the same notifications from a container, and a Prometheus."""

    name: ClassVar[str] = "monitoring"
    runtimes: ClassVar[tuple[str, ...]] = ("compose", "hosts", "container")
    needs_guard_service: ClassVar[bool] = False

    port: int = PORT

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        if not given:
            return None
        made = cls(
            port=table.integer("port", at_least=1024, at_most=65000, default=PORT),
            exporter=table.flag("exporter", default=False),
            host=table.text("host", None),
        )
        table.close()
        return made

    @property
    def ports(self) -> int:
        return EXPORTER_OFFSET + (NODES_AT_MOST if self.exporter else 0)


SIDECARS = (Monitoring, Notify)


def service_name(spec: ClusterSpec) -> str | None:
    """The container that sends the notifications; None if there is none."""
    return next(iter(notifiers(spec)), None)


def notifiers(spec: ClusterSpec) -> list[str]:
    """Return the names of the notifier's container and, over several hosts, of its standbys."""
    return [name for name, sidecar in spec.sidecars.items() if isinstance(sidecar, Notify)]


def addresses_digest(urls: Iterable[str]) -> str:
    """Return a digest by which two lists of addresses can be compared without showing them."""
    return hashlib.sha256(" ".join(dict.fromkeys(urls)).encode()).hexdigest()
