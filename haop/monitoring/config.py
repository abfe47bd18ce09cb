"""The `[monitoring]` sidecar: Prometheus and Alertmanager, which also detect a dead guard."""

from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import ClassVar, Self

from haop.model.authentication import EXPORTER, METRICS, derived_password
from haop.model.config.sections import HEARTBEAT, NOTIFY_URLS
from haop.model.config.sidecar import Sidecar, SidecarContext
from haop.model.config.spec import NODES_AT_MOST
from haop.model.config.table import Table
from haop.model.service import Service, Volume
from haop.system.files import built, shipped

PORT = 9090
# Loopback ports on the sidecar's host, as offsets from `port`; haop/agent/monitor.py uses the same offsets.
WATCHER_OFFSET, EXPORTER_OFFSET = 3, 4  # the watcher's metrics; the first exporter
SOCKET = "metrics/socket"  # the guard's metrics socket, relative to `.haop`
_USER = "9090"  # the user in compose/monitoring/Dockerfile


@dataclass(frozen=True, slots=True, kw_only=True)
class Monitoring(Sidecar):
    """The table `[monitoring]` of `haop.toml`."""

    name: ClassVar[str] = "monitoring"
    runtimes: ClassVar[tuple[str, ...]] = ("compose", "hosts")
    may_have_own_host: ClassVar[bool] = True
    serves_clients: ClassVar[bool] = False
    scrapes: ClassVar[bool] = True
    keeps_data: ClassVar[bool] = True
    logs_as_node: ClassVar[bool] = True
    templates: ClassVar[tuple[str, ...]] = ("monitoring.sh",)

    port: int = PORT
    exporter: bool = False  # run postgres_exporter, for existing dashboards that need its metrics
    host: str | None = None
    image: str | None = None

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        """The service, if `haop.toml` has the table."""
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
        """The number of consecutive ports that the sidecar uses."""
        return EXPORTER_OFFSET + (NODES_AT_MOST if self.exporter else 0)

    def service(self, context: SidecarContext) -> Service:
        """The service; the notification URLs are in a file that only it can read."""
        files = {
            f"{self.name}/Dockerfile": shipped("compose") / self.name / "Dockerfile",
            f"{self.name}/alerts.yml": shipped("templates") / "monitoring/alerts.yml",
            **{f"{self.name}/agent/{name}": shipped("agent") / name for name in ("__init__.py", "monitor.py")},
        }
        secrets = {"addresses": context.secrets.get(NOTIFY_URLS, "")}
        if not context.own_network:  # on one machine the guard sends the heartbeat
            secrets["heartbeat"] = context.secrets.get(HEARTBEAT, "")
            secrets["metrics"] = derived_password(context.secrets["POSTGRES_PASSWORD"], METRICS)
        if self.exporter:
            secrets |= {
                "exporter": derived_password(context.secrets["POSTGRES_PASSWORD"], EXPORTER),
                "ca.crt": context.authority,
            }
        nodes = (f"{name}={address}" for name, address in zip(context.nodes, context.endpoints, strict=True))
        return Service(
            name=self.name,
            image=built("haop-monitoring", *files.values()),
            build=f"./{self.name}",
            script="monitoring.sh",
            port=self.port,
            listens_on=PORT,
            user=_USER,
            files=files,
            folders={"../.haop/metrics": "/guard"} if context.own_network else {},
            environment={
                "HAOP_CLUSTER": context.cluster,
                "HAOP_LISTEN": "0.0.0.0" if context.own_network else "127.0.0.1",  # noqa: S104 - in its container
                "HAOP_PORT": str(PORT if context.own_network else self.port),
                "HAOP_NODES": " ".join(nodes) if self.exporter else "",
            },
            secrets={PurePosixPath(name): f"{text}\n" for name, text in secrets.items()},
            volume=Volume(target="/data"),
            reaps=True,
        )


SIDECARS = (Monitoring,)
