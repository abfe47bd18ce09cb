"""The tables `[backup]` and `[offsite]` of `haop.toml`, and the services that they become."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path, PurePosixPath
from typing import ClassVar, Self

from haop.backup import store_program
from haop.backup.layout import HISTORY_FILES
from haop.backup.sftp_address import SSH_PORT, SftpAddress
from haop.errors import BadConfiguration
from haop.model import authentication
from haop.model.authentication import ADMIN, ADMIN_KEY
from haop.model.config.sections import IMAGE
from haop.model.config.sidecar import Sidecar, SidecarContext
from haop.model.config.sidecar_roles import ChoosesHost, HasStandbys, ReceivesWal, StoresConfiguration, WorksInGuard
from haop.model.config.table import SpecError, Table
from haop.model.service import HealthCheck, Service, Volume
from haop.model.settings import ARCHIVE
from haop.model.values import minutes_or_months

FOLDER = re.compile(r"/[^\n\"'\\$:%]+")
A_FOLDER = "the absolute path of a folder, without quotes and without \\ $ : %"
TURN_ON_BACKUPS = 'set enabled = true and repository = "FOLDER" under [backup]'
SYSTEM_REPOSITORIES = Path("/var/lib/haop-backups")  # has the default folders of root, and those on several hosts
OFFSITE_DELAY_MINUTES = 15  # for so long the store may lack a complete copy before that is a failure
_HOST = re.compile(r"[a-z][a-z0-9-]*")
_SECRETS = "/dev/shm/haop"  # noqa: S108 - the container's own memory; its script makes the folder
_DAY = 24 * 3600.0
_WEEKLY, _MONTHLY = 4, 3
# To change the owner of the repository's folder, and to switch to the servers' user, to whom init passes signals.
_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "KILL", "SETGID", "SETUID")

_STORE = re.compile(r"s3://[a-z0-9][a-z0-9.-]{1,61}[a-z0-9](/[A-Za-z0-9._-]+)*")
_SFTP = re.compile(
    r"sftp://(?P<user>[A-Za-z0-9_][A-Za-z0-9._-]*)@(?P<host>[A-Za-z0-9][A-Za-z0-9.-]*)(:(?P<port>\d{1,5}))?"
    r"(?P<path>(/~)?(/[A-Za-z0-9._-]+)+)"
)
_HOST_KEY = re.compile(r"(?:\S+ )?((?:ssh-ed25519|ssh-rsa|ecdsa-sha2-nistp\d+) AAAA[A-Za-z0-9+/]+=*)(?: .*)?")
_EXPECTED = "s3://BUCKET, s3://BUCKET/PREFIX or sftp://USER@HOST:PORT/FOLDER"
_URL = re.compile(r"https?://[^\s\"'$]+")
_REGION = re.compile(r"[a-z0-9-]+")
_RCLONE_SIZE = re.compile(r"\d+(\.\d+)?[kMG]")
_IMAGE = "rclone/rclone:1"
# The repository belongs to the servers' user.
_OFFSITE_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER")


@dataclass(frozen=True, slots=True, kw_only=True)
class Archive(ReceivesWal, HasStandbys, WorksInGuard):
    """The table `[backup]` of `haop.toml`."""

    name: ClassVar[str] = "backup"
    runtimes: ClassVar[tuple[str, ...]] = ("compose", "local", "hosts", "container")
    slots: ClassVar[tuple[str, ...]] = (ARCHIVE,)  # on every node
    logs_as_node: ClassVar[bool] = True
    templates: ClassVar[tuple[str, ...]] = ("backup.sh", "backup_health.sh")

    repository: str  # a folder of this machine, best on another disk
    host: str | None = None  # the host that has that folder
    second_host: str | None = None  # another one, with a repository of its own at that path
    times: tuple[str, ...] = ("03:00",)  # times of day, UTC
    full_seconds: float = 7 * _DAY
    keep_seconds: float | None = 30 * _DAY  # None: nothing is pruned
    ambiguous_keep: str | None = None  # the 6 of `keep = "6m"`
    keep_weekly: int = _WEEKLY  # backups beyond `keep_seconds`
    keep_monthly: int = _MONTHLY
    minimum: int = 2
    try_seconds: float = 7 * _DAY
    zero_loss: bool = False
    accept_same_disk: bool = False  # the repository may share the database's disk
    files: bool | None = None  # of the application: see `haop.backup.files`; None: see `haop.backup.defaults`
    files_seconds: float = 3600.0
    exclude: tuple[str, ...] = ()  # mounts, or paths in them
    before_snapshot: Mapping[str, str] = field(default_factory=dict)  # a shell command by the service that runs it
    port: int = 0  # the service does not listen
    image: str | None = None  # None: the nodes' image

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        """Parse `[backup]` of `haop.toml`; None unless `given` and enabled. Raises `SpecError` if it is invalid."""
        if not given:
            return None
        is_enabled = table.flag("enabled", default=True)
        ambiguous_keep = minutes_or_months(str(table.values.get("keep")))
        keep_seconds = table.duration("keep", 30 * _DAY)
        files = table.flag("files", default=True)
        commands = table.table("before_snapshot", required=False)
        made = cls(
            repository=table.folder("repository", FOLDER, A_FOLDER, on_host=True) or "",
            host=table.matching("host", _HOST, "the name of a host"),
            second_host=table.matching("second_host", _HOST, "the name of a host"),
            times=table.times_of_day("times", "03:00"),
            full_seconds=table.duration("full_every", 7 * _DAY),
            keep_seconds=None if ambiguous_keep else keep_seconds,
            ambiguous_keep=ambiguous_keep,
            keep_weekly=table.integer("keep_weekly", at_least=0, default=_WEEKLY),
            keep_monthly=table.integer("keep_monthly", at_least=0, default=_MONTHLY),
            minimum=table.integer("minimum", at_least=1, default=2),
            try_seconds=table.duration("test_every", 7 * _DAY),
            zero_loss=table.flag("zero_loss", default=False),
            accept_same_disk=table.flag("accept_same_disk", default=False),
            files=files if "files" in table.values else None,
            files_seconds=table.duration("files_every", 3600.0),
            exclude=tuple(each.rstrip("/") for each in table.texts("exclude")),
            before_snapshot={service: commands.text(service, None) or "" for service in commands.values},
        )
        table.close()
        if not is_enabled:
            return None
        if made.files_seconds < 1:
            raise SpecError(
                table.key("files_every"), 'expected a time such as "1h"; for no snapshots, set files = false'
            )
        if not all(each and each.isprintable() for each in made.exclude):
            raise SpecError(table.key("exclude"), 'expected names of volumes and folders, such as ["cache", "./logs"]')
        if not made.repository:
            raise SpecError(
                table.key("repository"), "missing; expected the absolute path of a folder, best on another disk"
            )
        if made.second_host and not table.over_hosts:
            raise SpecError(table.key("second_host"), 'only with runtime = "hosts"; remove it')
        return made

    def standbys(self, hosts: Sequence[str]) -> Mapping[str, Sidecar]:
        """Return the backup service of `second_host` by its name, if that is set; it must be one of `hosts`."""
        if not self.second_host:
            return {}
        if self.second_host not in hosts:
            problem = f"expected another host than that of the first repository: {', '.join(hosts) or 'there is none'}"
            raise SpecError(f"{self.name}.second_host", problem)
        return {f"{self.name}-{self.second_host}": SecondArchive(**{**asdict(self), "host": self.second_host})}

    @property
    def template_values(self) -> Mapping[str, object]:
        return {"ambiguous_keep": self.ambiguous_keep, "history_files": HISTORY_FILES}

    @property
    def has_guard_threads(self) -> bool:
        return bool(self.files)

    @property
    def skipped_seconds(self) -> float:
        """For how long after a backup the schedule may leave out its times."""
        return self.full_seconds if self.times else 0

    @property
    def undeletable_seconds(self) -> float | None:
        """The age below which the offsite store keeps every object, whatever the repository says; None: any age.

        That is half of `keep`, and the backup from which a restore of that period starts. No younger object expires.
        """
        return self.keep_seconds and min(self.keep_seconds, self.keep_seconds / 2 + self.skipped_seconds)

    @property
    def wal(self) -> PurePosixPath:
        """The folder of the archived WAL."""
        return PurePosixPath(self.repository, "wal")

    def service(self, context: SidecarContext) -> Service:
        """Return the definition of the service that archives WAL and takes backups.

        The repository is mounted at its host path, so that paths in the container match `haop.toml`.
        """
        users = {key: context.secrets[f"{key}_USER"] for key in ("REPLICATION", "MONITOR")}
        lines = [
            authentication.passfile_line(endpoint, user, context.secrets[f"{key}_PASSWORD"])
            if context.manages_nodes
            else authentication.passfile_host_line(endpoint.host, user, context.secrets[f"{key}_PASSWORD"])
            for endpoint in context.endpoints
            for key, user in users.items()
        ]
        secrets = {"passfile": "\n".join(lines) + "\n", **({"ca.crt": context.authority} if context.authority else {})}
        has_store = Offsite.name in context.sidecars and not isinstance(self, SecondArchive)
        return Service(
            name=self.name,
            image=context.image,
            script="backup.sh",
            port=self.port,
            listens_on=0,
            environment={
                "HAOP_REPOSITORY": self.repository,
                "HAOP_BINDIR": "",
                "HAOP_SECRETS": _SECRETS,
                **({"HAOP_ADMIN": ADMIN} if context.secrets.get(ADMIN_KEY) else {}),
                "HAOP_REPLICATION_USER": users["REPLICATION"],
                "HAOP_MONITOR_USER": users["MONITOR"],
                "HAOP_HOSTS": " ".join(endpoint.host for endpoint in context.endpoints),
                "HAOP_PORTS": " ".join(str(endpoint.port) for endpoint in context.endpoints),
                "HAOP_TIMES": " ".join(self.times),
                "HAOP_FULL": f"{self.full_seconds:.0f}",
                "HAOP_KEEP": "" if self.keep_seconds is None else f"{self.keep_seconds:.0f}",
                **({"HAOP_KEEP_WEEKLY": str(self.keep_weekly)} if self.keep_weekly else {}),
                **({"HAOP_KEEP_MONTHLY": str(self.keep_monthly)} if self.keep_monthly else {}),
                "HAOP_MINIMUM": str(self.minimum),
                "HAOP_TRY": f"{self.try_seconds:.0f}",
                "HAOP_ZERO_LOSS": "yes" if self.zero_loss else "",
                **({"HAOP_SLOT": self.slots[0]} if self.slots != Archive.slots else {}),
            },
            secrets={PurePosixPath(name): text for name, text in secrets.items()},
            volume=Volume(
                target=self.repository,
                source=self.repository,
                is_created=Path(self.repository).parent == SYSTEM_REPOSITORIES,
            ),
            health=HealthCheck(
                script="backup_health.sh",
                arguments=(str(OFFSITE_DELAY_MINUTES),) if has_store else (),
                interval="60s",
                timeout="30s",
                retries=2,
            ),
            has_cluster_folder=True,
            has_queue=True,
            on_host_network=not context.manages_nodes,  # in the user's network it would hinder `docker compose down`
            capabilities=_CAPABILITIES,
            reaps=True,
            stop_signal="SIGTERM",
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class SecondArchive(Archive, ChoosesHost):
    """The backup service on `backup.second_host`, with a repository of its own.

    It receives the WAL and takes its backups by itself, so it needs nothing of the first one's host.
    """

    slots: ClassVar[tuple[str, ...]] = (f"{ARCHIVE}_2",)


def archives(sidecars: Mapping[str, Sidecar]) -> dict[str, Archive]:
    """Return the backup services among the sidecars, by name."""
    return {name: sidecar for name, sidecar in sidecars.items() if isinstance(sidecar, Archive)}


def archive_with_files(sidecars: Mapping[str, Sidecar]) -> Archive | None:
    """Return the table `[backup]` if it turns on the backup of the application's files."""
    archive = sidecars.get(Archive.name)
    return archive if isinstance(archive, Archive) and archive.files else None


@dataclass(frozen=True, slots=True, kw_only=True)
class Offsite(StoresConfiguration, WorksInGuard):
    """The table `[offsite]` of `haop.toml`."""

    name: ClassVar[str] = "offsite"
    runtimes: ClassVar[tuple[str, ...]] = ("compose", "local", "hosts", "container")
    serves_clients: ClassVar[bool] = False
    logs_as_node: ClassVar[bool] = True
    keys: ClassVar[tuple[str, ...]] = ("OFFSITE_KEY_ID", "OFFSITE_KEY", "OFFSITE_PASSWORD")
    templates: ClassVar[tuple[str, ...]] = ("offsite.sh",)

    store: str  # bucket and prefix; or a path
    sftp: SftpAddress | None = None  # None: the store is a bucket
    host_keys: tuple[str, ...] = ()
    endpoint: str = ""  # "": Amazon S3
    region: str = ""
    limit: str = "0"  # bytes per second, as rclone writes them; 0: none
    include_configuration: bool = True
    drill_seconds: float | None = None  # between two scheduled drills; 0: never; None: see `haop.backup.defaults`
    port: int = 0
    image: str | None = _IMAGE

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        """Parse `[offsite]` of `haop.toml`; None unless the table is `given`. Raises `SpecError` if it is invalid."""
        if not given:
            return None
        if re.match(r"\w+://[^/@]*:[^/@]*@", str(table.values.get("store"))):  # the usual error would print it
            raise SpecError(table.key("store"), "has a password; that belongs into .env, as OFFSITE_KEY")
        store = table.matching("store", re.compile(f"{_STORE.pattern}|{_SFTP.pattern}"), _EXPECTED) or ""
        url = _SFTP.fullmatch(store)
        sftp = SftpAddress(user=url["user"], host=url["host"], port=int(url["port"] or SSH_PORT)) if url else None
        if sftp and not 0 < sftp.port < 2**16:
            raise SpecError(table.key("store"), f"expected a port from 1 to 65535, not {sftp.port}")
        is_drill_chosen, drill_seconds = "drill_every" in table.values, table.duration("drill_every", 0.0)
        if 0 < drill_seconds < 3600:  # "3m" may be meant as months, and each drill pays for its downloads
            raise SpecError(table.key("drill_every"), 'expected at least "1h", such as "30d"; or "0s" for never')
        is_one = isinstance(table.values.get("host_key"), str)
        pinned = (table.text("host_key", None) or "",) if is_one else table.texts("host_key")
        made = cls(
            store=url["path"].removeprefix("/~/") if url else store.removeprefix("s3://"),
            sftp=sftp,
            host_keys=_host_keys(pinned, sftp) if sftp else (),
            endpoint=table.matching("endpoint", _URL, "an address that begins with https:// or http://") or "",
            region=table.matching("region", _REGION, "the name of a region such as eu-central-1") or "",
            limit=table.size_text("limit", _RCLONE_SIZE, per_second=True) or "0",
            include_configuration=table.flag("include_configuration", default=True),
            drill_seconds=drill_seconds if is_drill_chosen else None,
            image=table.matching("image", IMAGE, "the name of an image such as rclone/rclone:1") or _IMAGE,
        )
        table.close()
        if not made.store:
            raise SpecError(table.key("store"), f"missing; expected {_EXPECTED}")
        return made

    @property
    def has_guard_threads(self) -> bool:
        return bool(self.drill_seconds)

    @property
    def required_keys(self) -> tuple[str, ...]:
        """The variables of `.env` that must have a value of one line.

        With SFTP the user is in `haop.toml`, and OFFSITE_KEY may be a private key, which has line breaks.
        """
        return ("OFFSITE_PASSWORD",) if self.sftp else self.keys

    @property
    def rclone_image(self) -> str:
        """The image from which the service's own image takes rclone."""
        return self.image or _IMAGE

    @property
    def store_environment(self) -> dict[str, str]:
        """The variables with which the store's program finds the store."""
        variables = {
            "HAOP_STORE": self.store,
            "HAOP_ENDPOINT": self.endpoint,
            "HAOP_REGION": self.region,
            "HAOP_LIMIT": self.limit,
        }
        if server := self.sftp:
            variables["HAOP_SFTP"] = f"{server.user} {server.host} {server.port}"
            variables["HAOP_HOST_KEYS"] = ",".join(self.host_keys)
        return variables

    def service(self, context: SidecarContext) -> Service:
        """Return the definition of the service that uploads the backups to the offsite store.

        The keys and the password are in files that only the service can read.
        """
        if not isinstance(archive := context.sidecars.get(Archive.name), Archive):
            raise BadConfiguration(
                "[offsite] in haop.toml copies the backups, and there are none", hint=TURN_ON_BACKUPS
            )
        secrets = {name: context.secrets.get(f"OFFSITE_{name.upper()}", "") for name in ("key_id", "key", "password")}
        if not secrets["key"]:
            hint = "add OFFSITE_KEY=... to .env: the user's password, or a private key in double quotes"
            raise BadConfiguration(".env: OFFSITE_KEY is missing or empty", hint=hint)
        return Service(
            name=self.name,
            image=store_program.image(self.rclone_image),
            build="./offsite",
            arguments=store_program.build_arguments(self.rclone_image),
            files={"offsite/Dockerfile": store_program.dockerfile()},
            script="offsite.sh",
            port=self.port,
            listens_on=0,
            user="root",
            environment={
                "HAOP_REPOSITORY": archive.repository,
                "HAOP_SECRETS": "/run/secrets",
                **self.store_environment,
                **({"HAOP_REHEARSAL": "yes"} if context.rehearsal else {}),
                "HAOP_KEEP": "" if archive.keep_seconds is None else f"{archive.undeletable_seconds:.0f}",
            },
            secrets={
                PurePosixPath(name): f"{text}\n"
                for name, text in {**secrets, store_program.FILE: store_program.text()}.items()
            },
            volume=Volume(target=archive.repository, source=archive.repository),
            on_default_network=not context.manages_nodes,  # By default Docker has room for only 31 networks.
            capabilities=_OFFSITE_CAPABILITIES,
            reaps=True,
            stop_signal="SIGTERM",
        )


def _host_keys(texts: Sequence[str], server: SftpAddress) -> tuple[str, ...]:
    """Return the pinned SSH host keys from lines as ssh-keyscan prints them, with or without the host's name."""
    how = f"the host's public keys, as this prints them: ssh-keyscan -p {server.port} {server.host}"
    keys = [_HOST_KEY.fullmatch(text.strip()) for text in texts]
    if not keys or not all(keys):
        raise SpecError("offsite.host_key", f"{'expected' if keys else 'missing; expected'} a list of {how}")
    return tuple(key[1] for key in keys if key)


SIDECARS = (Archive, Offsite)
