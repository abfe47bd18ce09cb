"""A second copy of the backups, in a store with the interface of Amazon S3."""

import re
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import ClassVar, Self

from haop.errors import BadConfiguration
from haop.model.containers import IMAGE
from haop.model.service import Service, Volume
from haop.model.sidecar import Sidecar, Surroundings
from haop.model.table import SpecError, Table
from haop.sidecars.backup import Archive

_STORE = re.compile(r"s3://[a-z0-9][a-z0-9.-]{1,61}[a-z0-9](/[A-Za-z0-9._-]+)*")
_URL = re.compile(r"https?://[^\s\"'$]+")
_REGION = re.compile(r"[a-z0-9-]+")
_LIMIT = re.compile(r"\d+(\.\d+)?[kMG]")
_IMAGE = "rclone/rclone:1"
# The repository belongs to the servers' user.
_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER")


@dataclass(frozen=True, slots=True, kw_only=True)
class Offsite(Sidecar):
    """The table `[offsite]` of `haop.toml`."""

    name: ClassVar[str] = "offsite"
    runtimes: ClassVar[tuple[str, ...]] = ("compose", "local", "hosts")
    logs_as_node: ClassVar[bool] = True
    keys: ClassVar[tuple[str, ...]] = ("OFFSITE_KEY_ID", "OFFSITE_KEY", "OFFSITE_PASSWORD")
    templates: ClassVar[tuple[str, ...]] = ("offsite.sh",)

    store: str  # bucket and prefix
    endpoint: str = ""  # that of Amazon
    region: str = ""
    limit: str = "0"  # bytes per second, as rclone writes them; 0: none
    port: int = 0
    image: str | None = _IMAGE

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        """The copy, if `haop.toml` has the table."""
        if not given:
            return None
        made = cls(
            store=(table.shaped("store", _STORE, "s3://BUCKET or s3://BUCKET/PREFIX") or "").removeprefix("s3://"),
            endpoint=table.shaped("endpoint", _URL, "the URL of the store") or "",
            region=table.shaped("region", _REGION, "the name of a region such as eu-central-1") or "",
            limit=table.shaped("limit", _LIMIT, "bytes per second, such as 5M") or "0",
            image=table.shaped("image", IMAGE, "the name of an image such as rclone/rclone:1") or _IMAGE,
        )
        table.close()
        if not made.store:
            raise SpecError(table.key("store"), "missing; expected s3://BUCKET or s3://BUCKET/PREFIX")
        return made

    def service(self, around: Surroundings) -> Service:
        """The service; keys and password are in files that only it can read."""
        if not isinstance(archive := around.beside.get(Archive.name), Archive):
            raise BadConfiguration(
                "[offsite] in haop.toml copies the backups, and there are none", hint="add [backup] with a repository"
            )
        secrets = {name: around.secrets[f"OFFSITE_{name.upper()}"] for name in ("key_id", "key", "password")}
        return Service(
            name=self.name, image=self.image, script="offsite.sh", port=self.port, listens_on=0, user="root",
            environment={
                "HAOP_REPOSITORY": archive.repository, "HAOP_SECRETS": "/run/secrets", "HAOP_STORE": self.store,
                "HAOP_ENDPOINT": self.endpoint, "HAOP_REGION": self.region, "HAOP_LIMIT": self.limit,
                # What the schedule removes is older.
                "HAOP_KEEP": "" if archive.keep_seconds is None else f"{archive.keep_seconds / 2:.0f}",
            },
            secrets={PurePosixPath(name): f"{text}\n" for name, text in secrets.items()},
            volume=Volume(target=archive.repository, source=archive.repository), capabilities=_CAPABILITIES,
            stop_signal="SIGTERM",
        )  # fmt: skip
