"""The smallest sidecar: a process that waits."""

from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar, Self

from haop.model.config.sidecar import Sidecar, SidecarContext
from haop.model.config.table import Table
from haop.model.service import Service


@dataclass(frozen=True, slots=True, kw_only=True)
class Echo(Sidecar):
    """The `[echo]` table."""

    name: ClassVar[str] = "echo"
    runtimes: ClassVar[tuple[str, ...]] = ("compose", "local")
    port: int
    image: str = "debian:trixie-slim"

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        return cls(port=table.integer("port", at_least=1)) if given else None

    def service(self, context: SidecarContext) -> Service:
        script = {"echo.sh": Path(__file__).with_name("echo.sh")}
        return Service(
            name=self.name,
            image=self.image,
            script="echo.sh",
            files=script,
            port=self.port,
            listens_on=7,
            environment={"NODES": ",".join(context.nodes)},
        )


SIDECARS = (Echo,)
