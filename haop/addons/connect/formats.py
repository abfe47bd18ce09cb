"""Connection strings in the format of each driver. Pure.

Drivers differ in what they do with a parameter that they do not know: some ignore it, some refuse it, and some send it
to the server, which refuses it. So each format has only what its driver knows. Without a password it works if the
driver has one from elsewhere: PGPASSWORD, PGPASSFILE.
"""

import json
import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Literal
from urllib.parse import quote, urlencode

from haop.errors import Refused
from haop.model import authentication
from haop.model.service import Endpoint

type Route = Literal["direct", "endpoint", "pooler"]
type Parameters = dict[str, str | int]

CONNECT_SECONDS = 3
# A dead server is detected after 5 s without data and three unanswered probes, or 10 s after unacknowledged data.
_KEEPALIVE = {"keepalives_idle": 5, "keepalives_interval": 2, "keepalives_count": 3, "tcp_user_timeout": 10_000}
# With `fast_failover` a client must give up on a silent host about as soon as the standbys do.
FAST_CONNECT_SECONDS = 2  # libpq's minimum
_FAST_KEEPALIVE = {"keepalives_idle": 1, "keepalives_interval": 1, "keepalives_count": 2, "tcp_user_timeout": 2000}
_PLACEHOLDER = "<password>"


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """The hosts, database and credentials of a connection string."""

    hosts: tuple[Endpoint, ...]
    database: str
    user: str
    password: str | None = field(repr=False)  # None: not shown
    read: bool
    ca: str | None  # the path of the CA certificate for the application; None: no TLS
    route: Route = "direct"
    connect_seconds: int = CONNECT_SECONDS
    fast_failover: bool = False

    @property
    def keepalive(self) -> Mapping[str, int]:
        """The parameters with which libpq detects a dead server."""
        return _FAST_KEEPALIVE if self.fast_failover and self.direct else _KEEPALIVE

    @property
    def direct(self) -> bool:
        """Whether the driver chooses the node; the endpoint and the pooler choose for it."""
        return self.route == "direct"

    @property
    def pooled(self) -> bool:
        """Whether the connection goes through PgBouncer."""
        return self.route == "pooler"

    @property
    def session(self) -> str:
        """The value of libpq's `target_session_attrs`."""
        if not self.direct:
            return "any"
        return "prefer-standby" if self.read else "read-write"

    @property
    def addresses(self) -> str:
        """All hosts with their ports, as in a URI."""
        return ",".join(map(str, self.hosts))

    @property
    def host_list(self) -> str:
        """The value of libpq's `host`."""
        return ",".join(host.host for host in self.hosts)

    @property
    def port_list(self) -> str:
        """The value of libpq's `port`."""
        return ",".join(str(host.port) for host in self.hosts)

    def tls(self) -> Parameters:
        """The parameters that verify the server's certificate."""
        return {"sslmode": "verify-full", "sslrootcert": self.ca} if self.ca else {}

    def parameters(self) -> Parameters:
        """The other parameters, by their names in libpq and compatible drivers."""
        return {"target_session_attrs": self.session, "connect_timeout": self.connect_seconds, **self.tls()}

    def libpq_parameters(self) -> Parameters:
        """`parameters()`, plus the parameters that only libpq has."""
        return {
            **self.parameters(),
            **authentication.verification_parameters(self.ca, pooled=self.pooled),
            **self.keepalive,
        }


def libpq(target: Target) -> str:
    """A URI for psql, pg_dump, psycopg and everything else that uses libpq (its documentation, 34.1.1.3).

    The endpoint limits its own wait and ends sessions with a former primary, so its URI only verifies the server.

    >>> libpq(_EXAMPLE)
    'postgresql://shop@db1:1,db2:2/shop?target_session_attrs=read-write&connect_timeout=3&require_auth=scram-sha-256&keepalives_idle=5&keepalives_interval=2&keepalives_count=3&tcp_user_timeout=10000'
    """
    if target.route == "endpoint":
        return _uri(target, target.tls() or authentication.verification_parameters(None))
    return _uri(target, target.libpq_parameters())


def go(target: Target) -> str:
    """A URI for pgx, alone or with database/sql. It sends unknown parameters to the server, which would refuse them."""
    return _uri(target, target.parameters())


def go_pq(target: Target) -> str:
    """A URI for lib/pq, which requires TLS by default.

    With `binary_parameters` it prepares and executes in one round trip, so a pooler cannot separate the two.
    """
    _require_one_host(target, "lib/pq")
    pooled = {"binary_parameters": "yes"} if target.pooled else {}
    return _uri(
        target, {"connect_timeout": target.connect_seconds, **(target.tls() or {"sslmode": "disable"}), **pooled}
    )


def asyncpg(target: Target) -> str:
    """A URI for asyncpg 0.28 or newer; its time limit is an argument of `connect`."""
    return _uri(target, {**({"target_session_attrs": target.session} if target.direct else {}), **target.tls()})


def node(target: Target) -> str:
    """A URI for postgres.js 4. With `read-write` it would accept a standby, and it refuses `any`."""
    role = {"target_session_attrs": "prefer-standby" if target.read else "primary"} if target.direct else {}
    pooled = {"prepare": "false"} if target.pooled else {}
    return _uri(
        target,
        {
            **role,
            "connect_timeout": target.connect_seconds,
            **authentication.verification_parameters(target.ca, pooled=target.pooled),
            **pooled,
        },
    )


def node_postgres(target: Target) -> str:
    """A URI for node-postgres and the libraries that use it, such as knex."""
    _require_one_host(target, "node-postgres")
    return _uri(target, target.tls())


def prisma(target: Target) -> str:
    """A URL for both of Prisma's drivers: node-postgres, and the engine in Rust (migrations; the client before 7).

    Each ignores the parameters of the other. The engine takes the CA file as `sslcert`, and ignores `verify-full`, too:
    it keeps the first `sslmode`, and node-postgres takes the last.
    """
    _require_one_host(target, "Prisma")
    engine: Parameters = {"connect_timeout": target.connect_seconds}
    engine |= {"pgbouncer": "true"} if target.pooled else {}
    if not target.ca:
        return _uri(target, engine)
    engine |= {"sslmode": "require", "sslaccept": "strict", "sslcert": target.ca}
    return f"{_uri(target, engine)}&{_query(target.tls())}"


def rails(target: Target) -> str:
    """An entry of `config/database.yml`: Rails cannot read several hosts from a URL.

    Active Record drops the parameters that its libpq does not know. Its migrations take an advisory lock of the
    session, which a pooler does not keep.
    """
    settings: Parameters = {
        "adapter": "postgresql",
        "host": target.host_list,
        "port": target.port_list,
        "database": target.database,
        "username": target.user,
        **({} if target.password is None else {"password": target.password}),
        **target.libpq_parameters(),
    }
    lines = [f"{key}: {_quote_yaml(value) if isinstance(value, str) else value}" for key, value in settings.items()]
    lines += ["prepared_statements: false", "advisory_locks: false"] if target.pooled else []
    return "\n  ".join(("production:", *lines))


def pdo(target: Target) -> str:
    """A data source name for PHP's PDO.

    It has no `connect_timeout`, which PDO overrides, and no `require_auth`, which libpq 15 refuses.

    Raises:
        Refused: a value has a semicolon, which PDO replaces by a space, also between quotes.
    """
    parameters: Parameters = {
        "host": target.host_list,
        "port": target.port_list,
        "dbname": target.database,
        "user": target.user,
        **({} if target.password is None else {"password": target.password}),
        **target.libpq_parameters(),
    }
    texts = {key: str(value) for key, value in parameters.items() if key not in {"connect_timeout", "require_auth"}}
    if key := next((key for key, text in texts.items() if ";" in text), None):
        hint = "omit --show-password, and pass the password to new PDO()" if key == "password" else "use --format env"
        raise Refused(f"PDO cannot read the semicolon in the value of {key}", hint=hint)
    return "pgsql:" + ";".join(f"{key}={_quote_libpq(text)}" for key, text in texts.items())


def sqlalchemy(target: Target) -> str:
    """A URL for SQLAlchemy 2 with psycopg 3, with one parameter for each host (its dialect, "fallback hosts")."""
    hosts = "&".join(f"host={host}" for host in target.hosts)
    rest = _query(target.libpq_parameters())
    return f"postgresql+psycopg://{_login(target)}@/{target.database}?{hosts}&{rest}"


def django(target: Target) -> str:
    """`DATABASES` for a settings module; the password comes from the environment unless it is shown."""
    has_password = target.password is not None
    settings = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": target.database,
        "USER": target.user,
        "PASSWORD": target.password if has_password else _PLACEHOLDER,
        "HOST": target.host_list,
        "PORT": target.port_list,
        "OPTIONS": target.libpq_parameters(),
    }
    text = f"DATABASES = {json.dumps({'default': settings}, indent=4, ensure_ascii=False)}"
    if target.pooled:  # such a cursor outlives its transaction
        text += '\nDATABASES["default"]["DISABLE_SERVER_SIDE_CURSORS"] = True'
    if has_password:
        return text
    return "import os\n\n" + text.replace(f'"{_PLACEHOLDER}"', 'os.environ["DATABASE_PASSWORD"]')


def jdbc(target: Target) -> str:
    """A URL for pgJDBC 42.2 or newer. By default it remembers the role of each node for 10 s."""
    parameters: Parameters = {"user": target.user}
    if target.password is not None:
        parameters["password"] = target.password
    parameters |= {
        "targetServerType": "any" if not target.direct else "preferSecondary" if target.read else "primary",
        "hostRecheckSeconds": 2,
        "connectTimeout": target.connect_seconds,
        "tcpKeepAlive": "true",
    }
    parameters |= target.tls()
    parameters |= {"prepareThreshold": 0} if target.pooled else {}
    return f"jdbc:postgresql://{target.addresses}/{quote(target.database, safe='')}?{_query(parameters)}"


def npgsql(target: Target) -> str:
    """A connection string for Npgsql 6 or newer.

    Before Npgsql 10, NpgsqlDataSourceBuilder needs the session attributes separately:
    `BuildMultiHost().WithTargetSessionAttributes(...)`.
    """
    parameters = {"Host": target.addresses, "Database": target.database, "Username": target.user}
    parameters |= {} if target.password is None else {"Password": target.password}
    parameters |= {
        "Target Session Attributes": target.session,
        "Host Recheck Seconds": "2",
        "Timeout": str(target.connect_seconds),
        "Tcp Keepalive": "true",
        "Tcp Keepalive Time": str(target.keepalive["keepalives_idle"]),
        "Tcp Keepalive Interval": str(target.keepalive["keepalives_interval"]),
    }
    parameters |= {"SSL Mode": "VerifyFull", "Root Certificate": target.ca} if target.ca else {}
    return ";".join(f"{key}={_quote_net(value)}" for key, value in parameters.items())


def env(target: Target) -> str:
    """Environment variables for libpq, one per line, in shell syntax."""
    variables = {
        "PGHOST": target.host_list,
        "PGPORT": target.port_list,
        "PGDATABASE": target.database,
        "PGUSER": target.user,
        **({} if target.password is None else {"PGPASSWORD": target.password}),
        "PGTARGETSESSIONATTRS": target.session,
        "PGCONNECT_TIMEOUT": str(target.connect_seconds),
        **authentication.verification_variables(target.ca, pooled=target.pooled),
    }
    return "\n".join(f"{name}={shlex.quote(value)}" for name, value in variables.items())


FORMATS: Mapping[str, Callable[[Target], str]] = {
    "libpq": libpq,
    "django": django,
    "sqlalchemy": sqlalchemy,
    "jdbc": jdbc,
    "npgsql": npgsql,
    "go": go,
    "env": env,
    "asyncpg": asyncpg,
    "node": node,
    "node-postgres": node_postgres,
    "prisma": prisma,
    "rails": rails,
    "pdo": pdo,
    "go-pq": go_pq,
}
# How to disable prepared statements where the connection string cannot. Each version of pgx rejects the other's option.
DISABLE_PREPARE = {
    "libpq": "psycopg's prepare_threshold=None",
    "env": "psycopg's prepare_threshold=None",
    "sqlalchemy": "psycopg's prepare_threshold=None",
    "asyncpg": "statement_cache_size=0",
    "pdo": "PDO::PGSQL_ATTR_DISABLE_PREPARES",
    "go": "default_query_exec_mode=exec (pgx 5) or prefer_simple_protocol=true (pgx 4)",
}


def script(text: str, path: str, certificate: str) -> str:
    """A shell script that writes the CA certificate to `path`, then prints a connection string.

    `printf` is built into the shell, so a password appears in no command line.
    """
    file, folder = shlex.quote(path), shlex.quote(str(PurePosixPath(path).parent))
    return "\n".join(
        (
            "set -e",
            "umask 022",
            f"mkdir -p {folder}",
            f"printf %s {shlex.quote(certificate)} >{file}",
            f"printf '%s\\n' {shlex.quote(text)}",
        )
    )


def remarks(target: Target, form: str) -> Iterator[str]:
    """Caveats of that format which the connection string cannot express."""
    if target.direct and form in {"libpq", "node"}:
        yield "node-postgres, Prisma and lib/pq cannot read a list of hosts: use --route endpoint and their --format"
    if target.direct and form == "pdo":
        yield f"set PDO::ATTR_TIMEOUT to {target.connect_seconds}: by default PDO waits 30 s for a node that hangs"
    if target.pooled and form in DISABLE_PREPARE:
        yield f"with PgBouncer older than 1.21, turn prepared statements off: {DISABLE_PREPARE[form]}"
    if target.ca or form == "node":
        return
    # Another process can take the port of a stopped node, and ask for the password.
    if form in {"libpq", "django", "sqlalchemy", "env", "rails"}:
        yield (
            "require_auth protects the password from a process that takes the port of a stopped node; it needs "
            "libpq 16 or newer"
        )
    else:
        yield "without TLS, this driver sends its password to any process that takes the port of a stopped node"


def _require_one_host(target: Target, driver: str) -> None:
    if target.direct:
        raise Refused(f"{driver} takes one host, so it cannot follow a failover by itself", hint="add --route endpoint")


def _uri(target: Target, parameters: Mapping[str, str | int]) -> str:
    address = f"postgresql://{_login(target)}@{target.addresses}/{quote(target.database, safe='')}"
    return f"{address}?{_query(parameters)}" if parameters else address


def _login(target: Target) -> str:
    return quote(target.user, safe="") + ("" if target.password is None else f":{quote(target.password, safe='')}")


def _query(parameters: Mapping[str, str | int]) -> str:
    """Percent-encodes spaces, too: some drivers read "+" as a space, others do not."""
    return urlencode(parameters, quote_via=quote, safe="")


def _quote_yaml(value: str) -> str:
    r"""A quoted YAML string. Rails passes the file through ERB first, which would run what follows "<%".

    >>> print(_quote_yaml('a"<%'))
    "a\u0022\u003c%"
    """
    return '"' + "".join(c if c.isprintable() and c not in '"\\<' else _escape_yaml(ord(c)) for c in value) + '"'


def _escape_yaml(code: int) -> str:
    return f"\\u{code:04x}" if code <= 0xFFFF else f"\\U{code:08x}"


def _quote_libpq(value: str) -> str:
    r"""A value of libpq's keyword/value strings.

    >>> print(_quote_libpq("db1,db2"), _quote_libpq("it's"))
    db1,db2 'it\'s'
    """
    return value if re.fullmatch(r"[\w,./-]+", value, re.ASCII) else "'" + re.sub(r"['\\]", r"\\\g<0>", value) + "'"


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
