"""The table `[container]` of `haop.toml`: the user's own PostgreSQL container, which `haop protect` backs up."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

from haop.model.config.table import SpecError, Table

TABLE = "container"
NODE = "db"  # the container's name in findings, logs and metrics
IMAGE_PREFIX = "haop-protected-"

_NAME = re.compile(r"[a-zA-Z0-9_.-]+")
# The tables, or their keys, that only mean something for nodes that haop runs.
OF_CLUSTERS = (
    "nodes", "databases", "roles", "postgres", "compose", "endpoint", "pooler", "redis", "web", "follow",
    "cluster.engine", "cluster.durability", "cluster.sync_strict", "database.extensions", "database.require_tls",
    "backup.zero_loss", "monitoring.exporter",
)  # fmt: skip


@dataclass(frozen=True, slots=True, kw_only=True)
class ContainerSpec:
    """How haop finds the container: as a service of a Compose project, or by its name."""

    project: str | None = None
    service: str | None = None
    name: str | None = None

    @classmethod
    def from_table(cls, table: Table) -> Self:
        parsed = cls(**{key: table.matching(key, _NAME, "a name in Docker") for key in ("project", "service", "name")})
        table.close()
        if not (bool(parsed.project) == bool(parsed.service) != bool(parsed.name)):
            raise SpecError(TABLE, "expected either project and service, or name")
        return parsed

    def __str__(self) -> str:
        return f"the container {self.name}" if self.name else f"the service {self.service} of {self.project}"

    @property
    def adopt_command(self) -> str:
        return f"haop adopt {self.service or self.name}"

    def needs_cluster(self, subject: str) -> str:
        """Return the sentence that refuses a command or an option which only a cluster has."""
        return f"{subject} needs a cluster; to make one of {self}: {self.adopt_command}"

    @property
    def start_command(self) -> str:
        return f"docker start {self.name}" if self.name else "docker compose up --detach"


def image_name(cluster: str, postgres: int) -> str:
    """Return haop's own name for the container's image. The user's tag may move to another major version."""
    return f"{IMAGE_PREFIX}{cluster}:{postgres}"


def refuse_cluster_keys(document: Mapping[str, Any]) -> None:
    """Raise `SpecError` if the `haop.toml` of a protected container asks for something that needs a cluster."""
    for path in OF_CLUSTERS:
        table, _, key = path.partition(".")
        if table in document and (not key or (isinstance(document[table], dict) and document[table].get(key))):
            raise SpecError(path, "that needs a cluster; remove it, or first run: haop adopt")
    if "backup" not in document or (isinstance(backup := document["backup"], dict) and backup.get("enabled") is False):
        raise SpecError("backup", "missing; to end the backups of a protected container: haop protect --undo")
    if isinstance(guard := document.get("guard"), dict) and guard.get("enabled") is False:
        raise SpecError("guard.enabled", "only the guard finds the container after a restart; remove this key")
