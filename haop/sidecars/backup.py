"""The archive: receives the cluster's WAL, and takes its base backups."""

import re
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import ClassVar, Self

from haop.model import authentication
from haop.model.config.sidecar import Sidecar, Surroundings
from haop.model.config.table import SpecError, Table, minutes_or_months
from haop.model.service import Service, Volume
from haop.model.sync_standby_names import ARCHIVE

_FOLDER = re.compile(r"/[^\n\"'\\$:%]+")
_HOST = re.compile(r"[a-z][a-z0-9-]*")
_TIME = re.compile(r"([01]\d|2[0-3]):[0-5]\d")
_SECRETS = "/dev/shm/haop"  # noqa: S108 - the container's own memory; its script makes the folder
_DAY = 24 * 3600.0
# To change the owner of the repository's folder, and to switch to the servers' user.
_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "SETGID", "SETUID")


@dataclass(frozen=True, slots=True, kw_only=True)
class Archive(Sidecar):
    """The table `[backup]` of `haop.toml`."""

    name: ClassVar[str] = "backup"
    runtimes: ClassVar[tuple[str, ...]] = ("compose", "local", "hosts")
    slots: ClassVar[tuple[str, ...]] = (ARCHIVE,)  # on every node
    logs_as_node: ClassVar[bool] = True
    templates: ClassVar[tuple[str, ...]] = ("backup.sh",)

    repository: str  # a folder of this machine, best on another disk
    host: str | None = None  # with that folder
    times: tuple[str, ...] = ("03:00",)  # of the day, UTC
    full_seconds: float = 7 * _DAY
    keep_seconds: float | None = 30 * _DAY  # None: nothing is pruned
    ambiguous_keep: str | None = None  # the 6 of `keep = "6m"`
    minimum: int = 2
    try_seconds: float = 7 * _DAY
    zero_loss: bool = False
    accept_same_disk: bool = False  # as that of the database
    port: int = 0  # it listens on none
    image: str | None = None  # that of the nodes

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        """The archive, if `haop.toml` has the table."""
        if not given:
            return None
        ambiguous_keep = minutes_or_months(str(table.values.get("keep")))
        keep_seconds = table.duration("keep", 30 * _DAY)
        made = cls(
            repository=table.shaped("repository", _FOLDER, "the absolute path of a folder") or "",
            host=table.shaped("host", _HOST, "the name of a host"),
            times=table.texts("times") if "times" in table.values else ("03:00",),
            full_seconds=table.duration("full_every", 7 * _DAY),
            keep_seconds=None if ambiguous_keep else keep_seconds,
            ambiguous_keep=ambiguous_keep,
            minimum=table.whole("minimum", at_least=1, default=2),
            try_seconds=table.duration("test_every", 7 * _DAY),
            zero_loss=table.flag("zero_loss", default=False),
            accept_same_disk=table.flag("accept_same_disk", default=False),
        )
        table.close()
        if not made.repository:
            raise SpecError(
                table.key("repository"), "missing; expected the absolute path of a folder, best on another disk"
            )
        if wrong := next((time for time in made.times if not _TIME.fullmatch(time)), None):
            raise SpecError(table.key("times"), f"expected times of the day in UTC, such as 03:00, not {wrong!r}")
        return made

    @property
    def wal(self) -> PurePosixPath:
        """See `backup.sh`."""
        return PurePosixPath(self.repository, "wal")

    def service(self, around: Surroundings) -> Service:
        """The service; the repository has the same path inside it, so that a backup is where `haop.toml` says."""
        users = {key: around.secrets[f"{key}_USER"] for key in ("REPLICATION", "MONITOR")}
        lines = [
            authentication.line(place, user, around.secrets[f"{key}_PASSWORD"])
            for place in around.places
            for key, user in users.items()
        ]
        secrets = {"passfile": "\n".join(lines) + "\n", **({"ca.crt": around.authority} if around.authority else {})}
        return Service(
            name=self.name,
            image=around.image,
            script="backup.sh",
            port=self.port,
            listens_on=0,
            environment={
                "HAOP_REPOSITORY": self.repository,
                "HAOP_BINDIR": "",
                "HAOP_SECRETS": _SECRETS,
                "HAOP_REPLICATION_USER": users["REPLICATION"],
                "HAOP_MONITOR_USER": users["MONITOR"],
                "HAOP_HOSTS": " ".join(place.host for place in around.places),
                "HAOP_PORTS": " ".join(str(place.port) for place in around.places),
                "HAOP_TIMES": " ".join(self.times),
                "HAOP_FULL": f"{self.full_seconds:.0f}",
                "HAOP_KEEP": "" if self.keep_seconds is None else f"{self.keep_seconds:.0f}",
                "HAOP_MINIMUM": str(self.minimum),
                "HAOP_TRY": f"{self.try_seconds:.0f}",
                "HAOP_ZERO_LOSS": "yes" if self.zero_loss else "",
            },
            secrets={PurePosixPath(name): text for name, text in secrets.items()},
            volume=Volume(target=self.repository, source=self.repository),
            capabilities=_CAPABILITIES,
            stop_signal="SIGTERM",
        )
