"""The table `[pooler]` of `haop.toml`, and the PgBouncer service that it becomes."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import ClassVar, Self

from haop.model.authentication import POOLER, admin_credentials, derived_password
from haop.model.config.sidecar import Sidecar, SidecarContext
from haop.model.config.sidecar_roles import RoutesClients, RunsOnEachHost
from haop.model.config.table import SpecError, Table
from haop.model.service import Service
from haop.system.files import built_image_tag, shipped, template_sources

PORT = 6432
READS = "_read"  # a database name's suffix that selects a standby; templates/pooler/routing.sh has it, too
_CLIENTS = 1000
_PAUSE_SECONDS = 5.0
_SHORTEST_PAUSE, _LONGEST_PAUSE = 0.1, 30  # well within query_wait_timeout of templates/pooler/config.sh
_SWITCH_SECONDS = 10  # added to the pause timeout; then clients resume, even if haop has died
_USER = "6432"  # the user of compose/pgbouncer/Dockerfile


@dataclass(frozen=True, slots=True, kw_only=True)
class Pooler(RoutesClients, RunsOnEachHost):
    """The table `[pooler]` of `haop.toml`."""

    name: ClassVar[str] = "pooler"
    logs_as_node: ClassVar[bool] = True
    leads_to: ClassVar[str] = "primary"
    runtimes: ClassVar[tuple[str, ...]] = ("compose", "local", "hosts")
    templates: ClassVar[tuple[str, ...]] = ("pooler.sh",)

    port: int = PORT
    size: int | None = None  # of each pool; None: see `pool_size`
    pause_timeout_seconds: float = _PAUSE_SECONDS
    image: str | None = None
    host: str | None = None

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        if not given:
            return None
        made = cls(
            port=table.integer("port", at_least=1, at_most=65535, default=PORT),
            size=table.integer("size", at_least=1) if "size" in table.values else None,
            pause_timeout_seconds=table.duration("pause_timeout", _PAUSE_SECONDS),
        )
        if not _SHORTEST_PAUSE <= made.pause_timeout_seconds <= _LONGEST_PAUSE:
            problem = f"expected {_SHORTEST_PAUSE}s to {_LONGEST_PAUSE}s: all clients wait for so long"
            raise SpecError(table.key("pause_timeout"), problem)
        table.close()
        return made

    @property
    def longest_wait_seconds(self) -> int:
        """The longest that a pause holds a client, also during login; its connect timeout must be longer."""
        return math.ceil(self.pause_timeout_seconds) + _SWITCH_SECONDS

    def on(self, host: str) -> Self:
        """The pooler of one host, which listens on that host's loopback interface."""
        return replace(self, host=host)

    def service(self, context: SidecarContext) -> Service:
        """Return the PgBouncer service, whose role may only look up the verifiers of other roles."""
        password = derived_password(admin_credentials(context.secrets)[1], POOLER)
        size = self.size or pool_size(context.max_connections, len(poolers(context.sidecars)))
        secrets = {"password": f"{password}\n", "size": f"{size}\n", "databases": "\n".join((*context.databases, ""))}
        if context.authority:
            certificate, key = context.certify(self.name)
            secrets |= {"ca.crt": context.authority, "server.crt": certificate, "server.key": key}
        if context.voters:  # haop cannot reach its port from another machine, and asks its script to log in
            secrets["application"] = f"{context.owner}\n{context.secrets['DATABASE_PASSWORD']}\n"
        dockerfile = shipped("compose") / "pgbouncer" / "Dockerfile"
        official = f"postgres:{context.postgres}"
        return Service(
            name=self.name,
            image=built_image_tag("haop-pgbouncer", dockerfile, base=context.image),
            build="./pgbouncer",
            arguments={"BASE": context.image},
            # The package sources of an old image may be gone, and the pooler needs only its psql.
            fallback_base=None if context.image == official else official,
            script="pooler.sh",
            user=_USER,
            reloads=True,
            files={"pgbouncer/Dockerfile": dockerfile},
            port=self.port,
            listens_on=PORT,
            environment={
                "HAOP_SECRETS": "/run/secrets",
                "HAOP_BINDIR": "",
                "HAOP_LISTEN": "*" if context.own_network else "127.0.0.1",
                "HAOP_PORT": str(PORT if context.own_network else self.port),
                "HAOP_HOSTS": " ".join(address.host for address in context.endpoints),
                "HAOP_PORTS": " ".join(str(address.port) for address in context.endpoints),
                "HAOP_TLS": "require" if context.require_tls else "allow",
                "HAOP_DATABASE": context.database,
                "HAOP_CLIENTS": str(_CLIENTS),
                # A changed script needs a restart: the service then counts as outdated, and `haop up` asks.
                "HAOP_SCRIPT": built_image_tag("pooler.sh", *template_sources("pooler/pooler.sh.j2")),
            },
            secrets={PurePosixPath(name): text for name, text in secrets.items()},
            stop_signal="SIGINT",
            reaps=True,
            is_urgent=True,
        )


def pool_size(max_connections: int, count: int) -> int:
    """The size of one pool, given `count` poolers: at most a fifth of a server's connections.

    Without a standby each pooler has two pools on the primary, for writes and for reads. All pools together leave a
    fifth to haop and to clients that connect directly.

    >>> pool_size(100, 1), pool_size(100, 3), pool_size(200, 5), pool_size(4, 1)
    (20, 13, 16, 1)
    """
    return max(1, min(max_connections // 5, 4 * max_connections // (5 * 2 * count)))


def poolers(sidecars: Mapping[str, Sidecar]) -> Mapping[str, Pooler]:
    """The poolers among the sidecars, by name; with several hosts, one per host."""
    return {name: sidecar for name, sidecar in sidecars.items() if isinstance(sidecar, Pooler)}


SIDECARS = (Pooler,)
