"""The tables `[web]` and `[redis]` of `haop.toml`, and the services that they become."""

import posixpath
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path, PurePosixPath
from typing import ClassVar, Self
from urllib.parse import quote

from haop.addons.pooler.config import PORT as POOLER_PORT
from haop.addons.pooler.config import Pooler
from haop.errors import BadConfiguration
from haop.model.config.drills import PagesSpec
from haop.model.config.endpoint import ProxySpec
from haop.model.config.sections import FOLDER, IMAGE
from haop.model.config.sidecar import SidecarContext
from haop.model.config.sidecar_roles import InNewCluster, RunsUserCode
from haop.model.config.table import SpecError, Table
from haop.model.service import HealthCheck, Service, Volume
from haop.system.files import built_image_tag, shipped

_VARIABLE = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_PLACEHOLDER = re.compile(r"\$(?:\{([A-Za-z_]\w*)\}|([A-Za-z_]\w*))")
_DEMO = {"read": "/", "write": "/api/beat/"}  # compose/web/inventory/urls.py
_RUN = "/run/secrets"
# Images other than haop's own may start as root.
_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "NET_BIND_SERVICE", "SETGID", "SETUID")

PORT = 6379


class Passwords(StrEnum):
    """How the application gets its URLs: in files, or in environment variables."""

    FILES = "files"
    ENV = "env"


@dataclass(frozen=True, slots=True, kw_only=True)
class Web(RunsUserCode):
    """The table `[web]` of `haop.toml`; without image and build it is haop's demo."""

    name: ClassVar[str] = "web"

    image: str | None = None
    build: str | None = None  # a folder, absolute or relative to the project's
    port: int = 8000
    listens_on: int = 8000
    command: tuple[str, ...] = ()
    passwords: Passwords = Passwords.FILES
    environment: Mapping[str, str] = field(default_factory=dict)
    pages: PagesSpec | None = None  # the pages that a drill requests

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        if not given:
            return None
        environment = table.table("environment", required=False)
        port = table.integer("port", at_least=1, at_most=65535, default=8000)
        image = table.matching("image", IMAGE, "the name of an image such as postgres:17")
        build = table.folder("build", FOLDER, "a folder relative to that of haop.toml")
        known = _DEMO if not (image or build) else {}
        made = cls(
            image=image,
            build=build,
            port=port,
            listens_on=table.integer("listens_on", at_least=1, at_most=65535, default=port),
            command=table.texts("command"),
            passwords=Passwords(table.choice("secrets", tuple(map(str, Passwords)), "files")),
            environment=_environment(environment),
            pages=PagesSpec.from_table(table, f"http://127.0.0.1:{port}", **known),
        )
        if made.image and made.build:
            raise SpecError(table.key("image"), "expected image or build, not both")
        table.close()
        return made

    @property
    def is_demo(self) -> bool:
        return not (self.image or self.build)

    @property
    def programs(self) -> Mapping[str, str | None]:
        return {"image": self.image, "build": self.build, "command": " ".join(self.command)}

    @property
    def folders(self) -> Mapping[str, str]:
        return {"build": self.build} if self.build else {}

    @property
    def variables(self) -> Mapping[str, str]:
        return self.environment

    @property
    def shows_passwords(self) -> bool:
        """Whether `secrets = "env"` puts passwords into its environment."""
        return self.passwords is Passwords.ENV

    def service(self, context: SidecarContext) -> Service:
        """Return the application's service, which gets its database URLs in files or in environment variables."""
        if missing := sorted(self._required_variables() - context.secrets.keys()):
            raise BadConfiguration(
                f".env: {missing[0]} is missing, but [web.environment] in haop.toml uses it",
                hint=f"add {missing[0]}=... to .env",
            )
        files = {PurePosixPath("ca.crt"): context.authority}
        environment = {"PORT": str(self.listens_on)}
        for variable, (scheme, user, key, rest) in _urls(context).items():
            password = context.secrets[key]
            environment[variable] = f"{scheme}://{user + '@' if user else ''}{rest}"
            if self.shows_passwords:
                if quote(password, safe="") != password:
                    raise BadConfiguration(
                        f'.env: {key} has characters that a URL cannot contain, and web.secrets is "env"',
                        hint='use only letters, digits, "-" and "_", or set web.secrets = "files" in haop.toml',
                    )
                environment[variable] = f"{scheme}://{user}:${{{key}}}@{rest}"
                continue
            path = variable.lower()
            environment[f"{variable}_FILE"] = f"{_RUN}/{path}"
            files[PurePosixPath(path)] = f"{scheme}://{user}:{quote(password, safe='')}@{rest}"
        build = posixpath.join("..", self.build) if self.build else "./web"
        demo = _demo() if self.is_demo else {}
        return Service(
            name=self.name,
            image=built_image_tag("haop-demo", *demo.values()) if demo else self.image,
            build=None if self.image else build,
            command=self.command,
            port=self.port,
            listens_on=self.listens_on,
            reaps=True,
            capabilities=_CAPABILITIES if self.image or self.build else (),
            # The application's own variables override haop's.
            environment={**environment, **self.environment},
            secrets=files,
            runs_haop=bool(demo),
            files=demo,
        )

    def _required_variables(self) -> set[str]:
        """The variables that the environment takes from `.env` without a default: `${NAME}`, `$NAME`."""
        return {a or b for value in self.environment.values() for a, b in _PLACEHOLDER.findall(value.replace("$$", ""))}


def demo_folder() -> Path:
    """The folder of the demo application."""
    return shipped("compose") / "web"


def _demo() -> dict[str, Path]:
    """The files for the demo's image."""
    files = {f"web/{path.relative_to(demo_folder())}": path for path in demo_folder().rglob("*")}
    return {name: path for name, path in sorted(files.items()) if path.is_file() and path.suffix != ".pyc"}


def _environment(table: Table) -> dict[str, str]:
    for key, value in table.values.items():
        if not _VARIABLE.fullmatch(key) or not isinstance(value, str | int | float):
            raise SpecError(table.key(key), "expected a variable with a string, a number, true or false")
    return {key: str(value).lower() if isinstance(value, bool) else str(value) for key, value in table.values.items()}


def _urls(context: SidecarContext) -> Mapping[str, tuple[str, str, str, str]]:
    """Each URL variable with scheme, user, key of the password, and the rest. Clients find the primary themselves."""
    hosts = ",".join(f"{node}:5432" for node in context.nodes)

    def url(addresses: str, session_attrs: str, extra_timeout: int = 0) -> tuple[str, str, str, str]:
        tls = f"sslmode=verify-full&sslrootcert={_RUN}/ca.crt"
        options = f"connect_timeout={3 + extra_timeout}&{tls}&target_session_attrs={session_attrs}"
        rest = f"{addresses}/{context.database}?{options}"
        return "postgresql", context.owner, "DATABASE_PASSWORD", rest

    urls = {"DATABASE_URL": url(hosts, "read-write"), "DATABASE_READ_URL": url(hosts, "prefer-standby")}
    if isinstance(pooler := context.sidecars.get(Pooler.name), Pooler):
        urls["DATABASE_URL"] = url(f"{Pooler.name}:{POOLER_PORT}", "any", pooler.longest_wait_seconds)
    return urls | (
        {"REDIS_URL": ("redis", "", "REDIS_PASSWORD", "redis:6379/0")} if "redis" in context.sidecars else {}
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Redis(InNewCluster):
    """The table `[redis]` of `haop.toml`."""

    name: ClassVar[str] = "redis"
    keeps_data: ClassVar[bool] = True
    keys: ClassVar[tuple[str, ...]] = ("REDIS_PASSWORD",)
    templates: ClassVar[tuple[str, ...]] = ("redis.sh",)

    image: str = "redis:7"
    port: int = PORT

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        """The sidecar, unless `enabled = false`."""
        enabled = table.flag("enabled", default=True)
        made = cls(
            image=table.matching("image", IMAGE, "the name of an image such as postgres:17") or "redis:7",
            port=table.integer("port", at_least=1, at_most=65535, default=PORT),
        )
        table.close()
        return made if enabled else None

    @classmethod
    def default_for_new_cluster(cls, free_port: Callable[[int], int], endpoint: ProxySpec | None) -> Self:
        """Return the table for a new cluster, with Redis's default port or the next free port."""
        return cls(port=free_port(PORT))

    def service(self, context: SidecarContext) -> Service:
        """Return the Redis service, whose password is in a file that only Redis can read."""
        return Service(
            name=self.name,
            image=self.image,
            user="redis",
            reaps=True,
            script="redis.sh",
            port=self.port,
            listens_on=PORT,
            secrets={PurePosixPath("password"): f"{context.secrets['REDIS_PASSWORD']}\n"},
            volume=Volume(target="/data"),
            health=HealthCheck(script="redis.sh", arguments=("health",), interval="10s", timeout="30s", retries=2),
        )


SIDECARS = (Redis, Web)
