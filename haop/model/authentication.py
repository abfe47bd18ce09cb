"""Logging in: the startup message, libpq's options that verify a server, passfiles, derived passwords. Pure.

While a server is down, another user of the machine may listen on its port and ask for the password in clear text.

libpq reports a refusal in the server's language. The SQLSTATE in the response to a startup message is the same in every
language (PostgreSQL's manual, "Message Formats", StartupMessage and ErrorResponse).
"""

import hmac
import struct
from collections.abc import Mapping
from dataclasses import dataclass

from haop.model.service import Endpoint
from haop.model.status import NoAnswer

REQUIRE_AUTH_SINCE = 16  # the first libpq with require_auth

POOLER = "haop_pooler"  # PgBouncer's role: may look up the verifiers of ordinary roles, and see a fence
EXPORTER = "haop_exporter"  # postgres_exporter's role: may read statistics
# Where postgres is a role of the application, `.env` has that key, and haop logs in as this superuser.
ADMIN, ADMIN_KEY = "haop_admin", "HAOP_ADMIN_PASSWORD"

_PROTOCOL = 3 << 16
_STARTING = "57P03"  # cannot_connect_now: starting up, shutting down, or in recovery
# pg_hba.conf has no line for this client; it may have one with TLS. Only a server that accepts connections says so.
_NO_HBA_ENTRY = "28000"
# The maximum size of the response to a startup message, in bytes.
MAX_RESPONSE_BYTES = 2**14


def verification_parameters(ca: str | None, *, pooled: bool = False) -> Mapping[str, str]:
    """Return the libpq parameters that authenticate the server.

    SCRAM proves that it knows the password without sending it.

    Args:
        ca: the certificate file of the servers' authority; None if they have no TLS.
        pooled: whether the server is PgBouncer, which has no channel binding: only its certificate authenticates it.

    >>> dict(verification_parameters("/ca.crt"))
    {'sslmode': 'verify-full', 'sslrootcert': '/ca.crt', 'channel_binding': 'require'}
    >>> dict(verification_parameters(None))
    {'require_auth': 'scram-sha-256'}
    """
    if ca:
        return {"sslmode": "verify-full", "sslrootcert": ca, **({} if pooled else {"channel_binding": "require"})}
    return {"require_auth": "scram-sha-256"}


def verification_variables(ca: str | None, *, pooled: bool = False) -> Mapping[str, str]:
    """Return the environment variables with which libpq authenticates the server; an older libpq ignores them.

    >>> dict(verification_variables(None))
    {'PGREQUIREAUTH': 'scram-sha-256'}
    """
    return {
        f"PG{name.replace('_', '').upper()}": value
        for name, value in verification_parameters(ca, pooled=pooled).items()
    }


def passfile_line(endpoint: Endpoint, user: str, password: str) -> str:
    r"""Return a passfile line for one role, one server and all databases.

    No wildcard host: no other server gets the password.

    >>> print(passfile_line(Endpoint("db1", 5432), "shop", "a:b\\c"))
    db1:5432:*:shop:a\:b\\c
    """
    return f"{endpoint.host}:{endpoint.port}:*:{_escaped(user)}:{_escaped(password)}"


def passfile_host_line(host: str, user: str, password: str) -> str:
    """Return a passfile line for every port of a host."""
    return f"{host}:*:*:{_escaped(user)}:{_escaped(password)}"


def _escaped(word: str) -> str:
    return word.replace("\\", "\\\\").replace(":", "\\:")


def admin_credentials(env: Mapping[str, str]) -> tuple[str, str]:
    """Return the name and the password of the superuser that haop logs in as, from the keys of `.env`."""
    return (ADMIN, env[ADMIN_KEY]) if env.get(ADMIN_KEY) else ("postgres", env["POSTGRES_PASSWORD"])


def derived_password(superuser: str, role: str) -> str:
    """Derive a role's password, 64 hexadecimal digits, from the superuser's, so that no operator has to store it."""
    return hmac.digest(superuser.encode(), role.encode(), "sha256").hex()


@dataclass(frozen=True, slots=True)
class StartupResponse:
    """The response of a running server to a startup message."""

    code: str | None  # SQLSTATE; None: it asks the client to authenticate

    @property
    def accepts_clients(self) -> bool:
        r"""Whether the server may accept a client.

        >>> refusal = b"E\0\0\0\x22SFATAL\0C28000\0Mno pg_hba.conf entry, no encryption\0\0"
        >>> parse_startup_response(refusal).accepts_clients
        True
        """
        return self.code in {None, _NO_HBA_ENTRY}

    @property
    def kind(self) -> NoAnswer:
        """The kind of refusal: the server is starting, or refuses the connection."""
        return NoAnswer.STARTING if self.code == _STARTING else NoAnswer.DENIED


def startup_message(user: str, database: str) -> bytes:
    """Build PostgreSQL's startup message for a user and a database; it contains no secret."""
    parameters = b"".join(part.encode() + b"\0" for part in ("user", user, "database", database)) + b"\0"
    return struct.pack("!ii", len(parameters) + 8, _PROTOCOL) + parameters


def parse_startup_response(answer: bytes) -> StartupResponse | None:
    r"""Parse the response to a startup message; None if it is not PostgreSQL's protocol.

    >>> parse_startup_response(b"R\0\0\0\x08\0\0\0\x0a")
    StartupResponse(code=None)
    >>> parse_startup_response(b"E\0\0\0\x22SERROR\0C53300\0Mlo siento\0\0").kind
    <NoAnswer.DENIED: 'the server is running, but refuses the connection'>
    """
    if answer[:1] == b"R":
        return StartupResponse(None)
    if answer[:1] != b"E":
        return None
    fields = answer[5:].split(b"\0")
    code = next((field[1:].decode(errors="replace") for field in fields if field[:1] == b"C"), "XX000")
    return StartupResponse(code)
