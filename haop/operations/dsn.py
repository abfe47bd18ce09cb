"""`haop dsn`: connection strings for each kind of driver, with which clients follow a failover without a proxy.

Each format contains all nodes, requests the primary (or prefers a standby), and has a short timeout for nodes that do
not answer. Without a password it works if the driver has one from elsewhere: PGPASSWORD, PGPASSFILE.
"""

import json
import shlex
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from urllib.parse import quote, urlencode

from haop.errors import Refused
from haop.model import proof
from haop.model.endpoint import Endpoint
from haop.operations.cluster import Cluster
from haop.runtimes.base import Unattended
from haop.sidecars.pooler import PORT, READS, Pooler, poolers

CONNECT_SECONDS = 3
# A dead server is detected after 5 s without data and three unanswered probes, or 10 s after unacknowledged data.
_KEEPALIVE = {"keepalives_idle": 5, "keepalives_interval": 2, "keepalives_count": 3, "tcp_user_timeout": 10_000}
_PLACEHOLDER = "<password>"
# Where stack/compose.yaml mounts the certificate of the cluster's authority for the application.
_MOUNTED = "/run/secrets/ca.crt"


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """What an application connects to."""

    hosts: tuple[Endpoint, ...]
    database: str
    user: str
    password: str | None = field(repr=False)  # None: not shown
    read: bool
    ca: str | None  # the path of the authority's certificate for the application; None: no TLS
    pooled: bool = False  # the pooler knows the primary
    connect_seconds: int = CONNECT_SECONDS

    @property
    def session(self) -> str:
        """The value of libpq's `target_session_attrs`."""
        if self.pooled:
            return "any"
        return "prefer-standby" if self.read else "read-write"

    @property
    def places(self) -> str:
        """All hosts with their ports, as in a URI."""
        return ",".join(map(str, self.hosts))

    def parameters(self) -> dict[str, str | int]:
        """The other parameters, by their names in libpq and compatible drivers."""
        tls = {"sslmode": "verify-full", "sslrootcert": self.ca} if self.ca else {}
        return {"target_session_attrs": self.session, "connect_timeout": self.connect_seconds, **tls}

    def libpq_parameters(self) -> dict[str, str | int]:
        """The same, with those that only libpq has."""
        return {**self.parameters(), **proof.asked(self.ca, pooled=self.pooled), **_KEEPALIVE}


def target(cluster: Cluster, *, read: bool, network: bool, show_password: bool) -> Target:
    """The addresses for the application: published ports on the host, or service names inside the stack.

    Raises:
        Refused: this runtime has no network of its own.
    """
    spec, runtime = cluster.project.spec, cluster.runtime
    if network and not isinstance(runtime, Unattended):
        raise Refused(f"the {spec.runtime} runtime has no network of its own: its nodes listen on this machine",
                      hint="use --from host")  # fmt: skip
    authority = cluster.project.tls / "ca.crt"
    ca = _MOUNTED if network else str(authority)
    return Target(
        hosts=tuple(Endpoint(node.name, 5432) if network else runtime.endpoint(node.name) for node in spec.nodes),
        database=spec.database,
        user=spec.owner,
        password=cluster.secrets.database_password if show_password else None,
        read=read,
        ca=ca if authority.exists() or runtime.tls else None,
    )


def through_pooler(cluster: Cluster, *, read: bool, network: bool, show_password: bool) -> Target:
    """The address of PgBouncer, which leads to the primary; for reads, another name leads to a standby.

    Raises:
        Refused: the cluster has none.
    """
    spec, direct = cluster.project.spec, target(cluster, read=False, network=network, show_password=show_password)
    if not (pooler := next(iter(poolers(spec.sidecars).values()), None)):
        raise Refused("this cluster has no pooler", hint="add to haop.toml: [pooler] and port = 6432; then: haop up")
    place = Endpoint(Pooler.name, PORT) if network else Endpoint("127.0.0.1", pooler.port)
    return replace(
        direct, hosts=(place,), database=f"{spec.database}{READS if read else ''}", pooled=True,
        connect_seconds=pooler.longest_wait_seconds + CONNECT_SECONDS,
    )  # fmt: skip


def libpq(to: Target) -> str:
    """A URI for psql, pg_dump, psycopg and everything else that uses libpq (its documentation, 34.1.1.3).

    >>> libpq(_EXAMPLE)
    'postgresql://shop@db1:1,db2:2/shop?target_session_attrs=read-write&connect_timeout=3&require_auth=scram-sha-256&keepalives_idle=5&keepalives_interval=2&keepalives_count=3&tcp_user_timeout=10000'
    """
    return f"postgresql://{_login(to)}@{to.places}/{to.database}?{_query(to.libpq_parameters())}"


def go(to: Target) -> str:
    """A URI for pgx, alone or with database/sql. It sends unknown parameters to the server, which would refuse them."""
    return f"postgresql://{_login(to)}@{to.places}/{to.database}?{_query(to.parameters())}"


def sqlalchemy(to: Target) -> str:
    """A URL for SQLAlchemy 2 with psycopg 3, with one parameter for each host (its dialect, "fallback hosts")."""
    hosts = "&".join(f"host={host}" for host in to.hosts)
    rest = _query(to.libpq_parameters())
    return f"postgresql+psycopg://{_login(to)}@/{to.database}?{hosts}&{rest}"


def django(to: Target) -> str:
    """`DATABASES` for a settings module; the password comes from the environment unless it is shown."""
    has_password = to.password is not None
    settings = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": to.database,
        "USER": to.user,
        "PASSWORD": to.password if has_password else _PLACEHOLDER,
        "HOST": ",".join(host.host for host in to.hosts),
        "PORT": ",".join(str(host.port) for host in to.hosts),
        "OPTIONS": to.libpq_parameters(),
    }
    text = f"DATABASES = {json.dumps({'default': settings}, indent=4, ensure_ascii=False)}"
    if has_password:
        return text
    return "import os\n\n" + text.replace(f'"{_PLACEHOLDER}"', 'os.environ["DATABASE_PASSWORD"]')


def jdbc(to: Target) -> str:
    """A URL for pgJDBC 42.2 or newer. By default it remembers the role of each node for 10 s."""
    parameters: dict[str, str | int] = {"user": to.user}
    if to.password is not None:
        parameters["password"] = to.password
    parameters |= {
        "targetServerType": "any" if to.pooled else "preferSecondary" if to.read else "primary",
        "hostRecheckSeconds": 2,
        "connectTimeout": to.connect_seconds,
        "tcpKeepAlive": "true",
    }
    parameters |= {"sslmode": "verify-full", "sslrootcert": to.ca} if to.ca else {}
    return f"jdbc:postgresql://{to.places}/{to.database}?{_query(parameters)}"


def npgsql(to: Target) -> str:
    """A connection string for Npgsql 6 or newer.

    Before Npgsql 10, NpgsqlDataSourceBuilder needs the session attributes separately:
    `BuildMultiHost().WithTargetSessionAttributes(...)`.
    """
    parameters = {"Host": to.places, "Database": to.database, "Username": to.user}
    parameters |= {} if to.password is None else {"Password": to.password}
    parameters |= {
        "Target Session Attributes": to.session,
        "Host Recheck Seconds": "2",
        "Timeout": str(to.connect_seconds),
        "Tcp Keepalive": "true",
        "Tcp Keepalive Time": str(_KEEPALIVE["keepalives_idle"]),
        "Tcp Keepalive Interval": str(_KEEPALIVE["keepalives_interval"]),
    }
    parameters |= {"SSL Mode": "VerifyFull", "Root Certificate": to.ca} if to.ca else {}
    return ";".join(f"{key}={_quote_net(value)}" for key, value in parameters.items())


def env(to: Target) -> str:
    """Environment variables for libpq, one per line, in shell syntax."""
    variables = {
        "PGHOST": ",".join(host.host for host in to.hosts),
        "PGPORT": ",".join(str(host.port) for host in to.hosts),
        "PGDATABASE": to.database,
        "PGUSER": to.user,
        **({} if to.password is None else {"PGPASSWORD": to.password}),
        "PGTARGETSESSIONATTRS": to.session,
        "PGCONNECT_TIMEOUT": str(to.connect_seconds),
        **proof.variables(to.ca, pooled=to.pooled),
    }
    return "\n".join(f"{name}={shlex.quote(value)}" for name, value in variables.items())


FORMATS: Mapping[str, Callable[[Target], str]] = {
    "libpq": libpq, "django": django, "sqlalchemy": sqlalchemy, "jdbc": jdbc, "npgsql": npgsql, "go": go, "env": env,
}  # fmt: skip


def _login(to: Target) -> str:
    return quote(to.user, safe="") + ("" if to.password is None else f":{quote(to.password, safe='')}")


def _query(parameters: Mapping[str, str | int]) -> str:
    """Percent-encodes spaces, too: some drivers read "+" as a space, others do not."""
    return urlencode(parameters, quote_via=quote, safe="")


def _quote_net(value: str) -> str:
    """A value of a .NET connection string, quoted if it has special characters.

    >>> _quote_net("plain"), _quote_net('a;b"c')
    ('plain', '"a;b""c"')
    """
    plain = value and not set(value) & set(";='\" \t{}") and value.isprintable()
    return value if plain else '"' + value.replace('"', '""') + '"'


_EXAMPLE = Target(
    hosts=(Endpoint("db1", 1), Endpoint("db2", 2)), database="shop", user="shop", password=None, read=False, ca=None
)
