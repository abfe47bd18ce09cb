"""Authentication: libpq's options that verify a server, its password file, and derived passwords. Pure.

While a server is down, another user of the machine may listen on its port and ask for the password in clear text.
"""

import hmac
from collections.abc import Mapping

from haop.model.service import Endpoint

REQUIRE_AUTH_SINCE = 16  # the first libpq with require_auth

POOLER = "haop_pooler"  # of PgBouncer: may only look up the verifiers of ordinary roles
EXPORTER = "haop_exporter"  # of postgres_exporter: may read statistics
METRICS = "haop_metrics"  # no role: proves to Prometheus over several hosts that the metrics are the watcher's


def asked(ca: str | None, *, pooled: bool = False) -> Mapping[str, str]:
    """The libpq parameters for that; SCRAM proves that the server knows the password without sending it.

    Args:
        ca: the certificate file of the servers' authority; None if they have no TLS.
        pooled: whether PgBouncer answers, which has no channel binding: its certificate alone proves it.

    >>> dict(asked("/ca.crt"))
    {'sslmode': 'verify-full', 'sslrootcert': '/ca.crt', 'channel_binding': 'require'}
    >>> dict(asked(None))
    {'require_auth': 'scram-sha-256'}
    """
    if ca:
        return {"sslmode": "verify-full", "sslrootcert": ca, **({} if pooled else {"channel_binding": "require"})}
    return {"require_auth": "scram-sha-256"}


def variables(ca: str | None, *, pooled: bool = False) -> Mapping[str, str]:
    """The same as environment variables, which an older libpq ignores.

    >>> dict(variables(None))
    {'PGREQUIREAUTH': 'scram-sha-256'}
    """
    return {f"PG{name.replace('_', '').upper()}": value for name, value in asked(ca, pooled=pooled).items()}


def line(place: Endpoint, user: str, password: str) -> str:
    r"""The line for one role on one server, for all databases. No wildcard host: no other server gets the password.

    >>> print(line(Endpoint("db1", 5432), "shop", "a:b\\c"))
    db1:5432:*:shop:a\:b\\c
    """
    return f"{place.host}:{place.port}:*:{_escaped(user)}:{_escaped(password)}"


def line_of_host(host: str, user: str, password: str) -> str:
    """The same for every port of a host."""
    return f"{host}:*:*:{_escaped(user)}:{_escaped(password)}"


def _escaped(word: str) -> str:
    return word.replace("\\", "\\\\").replace(":", "\\:")


def derived_password(superuser: str, role: str) -> str:
    """The password of a role, made from the superuser's, so that no operator has to store it: 64 hexadecimal digits."""
    return hmac.digest(superuser.encode(), role.encode(), "sha256").hex()
