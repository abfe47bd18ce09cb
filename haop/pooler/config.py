"""PgBouncer, so that a planned switchover costs no client an error."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import ClassVar, Self

from haop.model.authentication import POOLER, derived_password
from haop.model.config.sidecar import Sidecar, Surroundings
from haop.model.config.table import SpecError, Table
from haop.model.service import Service
from haop.system.files import built, shipped, sources

PORT = 6432
READS = "_read"  # at the end of the database's name: leads to a standby; templates/pooler/routing.sh has it, too
_CLIENTS = 1000
_PAUSE_SECONDS = 5.0
_SHORTEST_PAUSE, _LONGEST_PAUSE = 0.1, 30  # well within query_wait_timeout of templates/pooler/config.sh
_SWITCH_SECONDS = 10  # after the pause's own time: then clients go on, whatever has become of haop
_USER = "6432"  # that of compose/pgbouncer/Dockerfile


@dataclass(frozen=True, slots=True, kw_only=True)
class Pooler(Sidecar):
    """The table `[pooler]` of `haop.toml`."""

    name: ClassVar[str] = "pooler"
    logs_as_node: ClassVar[bool] = True
    runtimes: ClassVar[tuple[str, ...]] = ("compose", "local", "hosts")
    everywhere: ClassVar[bool] = True
    templates: ClassVar[tuple[str, ...]] = ("pooler.sh",)

    port: int = PORT
    size: int | None = None  # of each pool; None: see `pool_size`
    pause_timeout_seconds: float = _PAUSE_SECONDS
    image: str | None = None
    host: str | None = None

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        """The pooler, if `haop.toml` has the table."""
        if not given:
            return None
        made = cls(
            port=table.whole("port", at_least=1, at_most=65535, default=PORT),
            size=table.whole("size", at_least=1) if "size" in table.values else None,
            pause_timeout_seconds=table.duration("pause_timeout", _PAUSE_SECONDS),
        )
        if not _SHORTEST_PAUSE <= made.pause_timeout_seconds <= _LONGEST_PAUSE:
            problem = f"expected {_SHORTEST_PAUSE}s to {_LONGEST_PAUSE}s: all clients wait for so long"
            raise SpecError(table.key("pause_timeout"), problem)
        table.close()
        return made

    @property
    def longest_wait_seconds(self) -> int:
        """Of a client in a pause, also of one that logs in: its timeout for that must be longer."""
        return math.ceil(self.pause_timeout_seconds) + _SWITCH_SECONDS

    def on(self, host: str) -> Self:
        """On its loopback interface."""
        return replace(self, host=host)

    def service(self, around: Surroundings) -> Service:
        """The service; its role may only look up the verifiers of others."""
        password = derived_password(around.secrets["POSTGRES_PASSWORD"], POOLER)
        size = self.size or pool_size(around.max_connections, len(poolers(around.beside)))
        secrets = {"password": f"{password}\n", "size": f"{size}\n"}
        if around.authority:
            certificate, key = around.certify(self.name)
            secrets |= {"ca.crt": around.authority, "server.crt": certificate, "server.key": key}
        dockerfile = shipped("compose") / "pgbouncer" / "Dockerfile"
        return Service(
            name=self.name,
            image=built("haop-pgbouncer", dockerfile, base=around.image),
            build="./pgbouncer",
            arguments={"BASE": around.image},
            script="pooler.sh",
            user=_USER,
            reloads=True,
            files={"pgbouncer/Dockerfile": dockerfile},
            port=self.port,
            listens_on=PORT,
            environment={
                "HAOP_SECRETS": "/run/secrets",
                "HAOP_BINDIR": "",
                "HAOP_LISTEN": "*" if around.apart else "127.0.0.1",
                "HAOP_PORT": str(PORT if around.apart else self.port),
                "HAOP_HOSTS": " ".join(place.host for place in around.places),
                "HAOP_PORTS": " ".join(str(place.port) for place in around.places),
                "HAOP_TLS": "require" if around.require_tls else "allow",
                "HAOP_DATABASE": around.database,
                "HAOP_CLIENTS": str(_CLIENTS),
                # Another script needs a restart: then the service counts as outdated, and `haop up` asks.
                "HAOP_SCRIPT": built("pooler.sh", *sources("pooler/pooler.sh.j2")),
            },
            secrets={PurePosixPath(name): text for name, text in secrets.items()},
            stop_signal="SIGINT",
            reaps=True,
        )


def pool_size(max_connections: int, count: int) -> int:
    """The sessions of one pool, with so many poolers: a fifth of a server's connections, or less.

    Without a standby each pooler has two pools on the primary, of writes and of reads. All of them together leave a
    fifth to haop and to those who connect directly.

    >>> pool_size(100, 1), pool_size(100, 3), pool_size(200, 5), pool_size(4, 1)
    (20, 13, 16, 1)
    """
    return max(1, min(max_connections // 5, 4 * max_connections // (5 * 2 * count)))


def poolers(sidecars: Mapping[str, Sidecar]) -> Mapping[str, Pooler]:
    """Those among them, by name: over several hosts one on each."""
    return {name: sidecar for name, sidecar in sidecars.items() if isinstance(sidecar, Pooler)}


SIDECARS = (Pooler,)
