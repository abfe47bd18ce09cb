"""The Redis sidecar, for caches and queues."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import ClassVar, Self

from haop.model.config.sections import IMAGE
from haop.model.config.sidecar import Sidecar, Surroundings
from haop.model.config.table import Table
from haop.model.service import HealthCheck, Service, Volume

PORT = 6379


@dataclass(frozen=True, slots=True, kw_only=True)
class Redis(Sidecar):
    """The table `[redis]` of `haop.toml`."""

    name: ClassVar[str] = "redis"
    keeps_data: ClassVar[bool] = True
    keys: ClassVar[tuple[str, ...]] = ("REDIS_PASSWORD",)
    templates: ClassVar[tuple[str, ...]] = ("redis.sh",)

    image: str = "redis:7"
    port: int = PORT

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:  # noqa: ARG003 - enabled by default
        """The sidecar, unless `enabled = false`."""
        enabled = table.flag("enabled", default=True)
        made = cls(
            image=table.shaped("image", IMAGE, "the name of an image such as postgres:17") or "redis:7",
            port=table.whole("port", at_least=1, at_most=65535, default=PORT),
        )
        table.close()
        return made if enabled else None

    @classmethod
    def of_new_cluster(cls, free_port: Callable[[int], int]) -> Self:
        """With Redis's default port, or the next free one."""
        return cls(port=free_port(PORT))

    def service(self, around: Surroundings) -> Service:
        """The service; its password is in a file that only Redis can read."""
        return Service(
            name=self.name,
            image=self.image,
            user="redis",
            script="redis.sh",
            port=self.port,
            listens_on=PORT,
            secrets={PurePosixPath("password"): f"{around.secrets['REDIS_PASSWORD']}\n"},
            volume=Volume(target="/data"),
            health=HealthCheck(script="redis.sh", arguments=("health",), timeout="3s"),
        )
