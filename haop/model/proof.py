"""How a client authenticates a server before it sends a password. Pure.

While a server is down, another user of the machine may listen on its port and ask for the password in clear text.
"""

from collections.abc import Mapping

REQUIRE_AUTH_SINCE = 16  # the first libpq with require_auth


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
