"""`[monitoring]`, and `[notify]` over several hosts: the container that runs `haop.monitoring.container`."""

import json
import os
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import ClassVar, Self

from haop.model.authentication import EXPORTER, derived_password
from haop.model.config.sections import HEARTBEAT, NOTIFY_URLS
from haop.model.config.sidecar import Sidecar, SidecarContext
from haop.model.config.spec import NODES_AT_MOST, ClusterSpec
from haop.model.config.table import Table
from haop.model.service import Service, Volume
from haop.system.clock import TIME_SCALE
from haop.system.files import built, shipped

PORT = 9090
# Offsets from Prometheus' port, on the loopback interface: haop's metrics, and the first postgres_exporter.
METRICS_OFFSET, EXPORTER_OFFSET = 3, 4
SOCKET = "metrics/socket"  # where the guard answers, in `.haop`
STATE_FILE = "notifier.json"
PROGRAM = "exec:///"  # an address that is a program
INSTALL_APPRISE = "pipx inject haop apprise (without pipx: pip install apprise)"
_USER = "9090"  # that of compose/monitoring/Dockerfile
# What `haop status` needs of `.env` and `.haop/tls`. The container gets no other password, nor the authority's key.
_KEYS = ("REPLICATION_USER", "REWIND_USER", "MONITOR_USER", "POSTGRES_PASSWORD", "DATABASE_PASSWORD")
CLIENT_FILES = ("ca.crt", "haop.crt", "haop.key")


@dataclass(frozen=True, slots=True, kw_only=True)
class Notify(Sidecar):
    """The table `[notify]` over several hosts. On one machine the guard does its work."""

    name: ClassVar[str] = "notify"
    runtimes: ClassVar[tuple[str, ...]] = ("hosts",)
    may_have_own_host: ClassVar[bool] = True
    serves_clients: ClassVar[bool] = False
    scrapes: ClassVar[bool] = True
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

    def service(self, context: SidecarContext) -> Service:
        folder = shipped("compose") / "monitoring"
        files = {f"monitoring/{name}": folder / name for name in ("Dockerfile", "requirements.txt")}
        nodes = (f"{name}={place}" for name, place in zip(context.nodes, context.endpoints, strict=True))
        port = PORT if context.own_network else self.port
        return Service(
            name=self.name,
            image=built("haop-monitoring", *files.values()),
            build="./monitoring",
            script="monitoring.sh",
            port=self.port,
            listens_on=PORT,
            user=_USER,
            files=files,
            folders={"../.haop/metrics": "/guard"} if context.own_network else {},
            environment={
                "HAOP_CLUSTER": context.cluster,
                "HAOP_LISTEN": "0.0.0.0" if context.own_network else "127.0.0.1",  # noqa: S104 - in its container
                "HAOP_PORT": str(port),
                "HAOP_NODES": " ".join(nodes) if self.exporter else "",
                **({TIME_SCALE: os.environ[TIME_SCALE]} if TIME_SCALE in os.environ else {}),
            },
            secrets={PurePosixPath(name): f"{text}\n" for name, text in self._private_files(context).items()},
            volume=Volume(target="/data"),
            runs_haop=True,
            reaps=True,
        )

    def _private_files(self, context: SidecarContext) -> dict[str, str]:
        files = {"addresses": context.secrets.get(NOTIFY_URLS, "")}
        if self.exporter:
            password = derived_password(context.secrets["POSTGRES_PASSWORD"], EXPORTER)
            files |= {"exporter": password, "ca.crt": context.authority}
        if not context.own_network:  # there is no guard: the container observes the cluster itself
            files |= {name: (context.tls / name).read_text(encoding="utf-8") for name in CLIENT_FILES}
            files |= {
                "heartbeat": context.secrets.get(HEARTBEAT, ""),
                "haop.toml": context.config.read_text(encoding="utf-8-sig"),
                "env.json": json.dumps({key: context.secrets[key] for key in _KEYS}),
            }
        return files


@dataclass(frozen=True, slots=True, kw_only=True)
class Monitoring(Notify):
    """The table `[monitoring]`: the same notifications from a container, and a Prometheus."""

    name: ClassVar[str] = "monitoring"
    runtimes: ClassVar[tuple[str, ...]] = ("compose", "hosts")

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
    return next((name for name, sidecar in spec.sidecars.items() if isinstance(sidecar, Notify)), None)
