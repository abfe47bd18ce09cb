"""`[guard] service = true`: the guard as a service of the Compose stack, and the image that runs haop's code."""

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar, Self

from haop.core.state import directory
from haop.model.config.sections import GuardSpec
from haop.model.config.sidecar import SidecarContext
from haop.model.config.sidecar_roles import RunsGuard
from haop.model.config.table import Table
from haop.model.service import Service
from haop.system.clock import TIME_SCALE
from haop.system.files import built_image_tag, shipped

STOP_SECONDS = 60  # it completes its current action first
# Those that templates/guard/guard.sh.j2 keeps, and those with which it changes its user.
_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "IPC_LOCK", "KILL", "SYS_NICE", "SETGID", "SETUID")


def image_folder() -> Path:
    return shipped("compose") / "monitoring"


def image(*, with_prometheus: bool = False) -> dict[str, Any]:
    """Return the fields of a `Service` that runs haop's code."""
    files = {f"monitoring/{name}": image_folder() / name for name in ("Dockerfile", "requirements.txt")}
    return {
        "image": built_image_tag("haop-monitoring" if with_prometheus else "haop-guard", *files.values()),
        "build": "./monitoring",
        "arguments": {} if with_prometheus else {"PROMETHEUS": "no"},
        "files": files,
        "runs_haop": True,
    }


def time_scale() -> dict[str, str]:
    """Return the variable that shortens waits in tests, if it is set."""
    return {TIME_SCALE: os.environ[TIME_SCALE]} if TIME_SCALE in os.environ else {}


@dataclass(frozen=True, slots=True, kw_only=True)
class GuardService(RunsGuard):
    """Docker starts it at boot, and again if it exits."""

    name: ClassVar[str] = "guard"
    runtimes: ClassVar[tuple[str, ...]] = ("compose", "container")
    runs_on_follower: ClassVar[bool] = True
    serves_clients: ClassVar[bool] = False
    logs_as_node: ClassVar[bool] = True
    templates: ClassVar[tuple[str, ...]] = ("guard.sh",)

    port: int = 0
    image: str | None = None

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        settings = GuardSpec.from_table(table)
        return cls() if settings.enabled and settings.service else None

    def service(self, context: SidecarContext) -> Service:
        """Return the guard's service. It has no secrets: it reads the applied configuration in the state directory."""
        return Service(
            name=self.name,
            **image(),
            script="guard.sh",
            port=self.port,
            listens_on=0,
            user="0",
            environment={"HAOP_HOME": f"{directory.ROOT}/${{CLUSTER_ID}}", "HAOP_VOLUMES": "/volumes", **time_scale()},
            on_host_network=True,
            supervises=True,
            is_internal=True,
            capabilities=_CAPABILITIES,
            stop_grace=f"{STOP_SECONDS}s",
        )


SIDECARS = (GuardService,)
