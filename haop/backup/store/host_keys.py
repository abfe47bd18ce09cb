"""Asks an SFTP server for its public keys, so that the operator can compare and pin them."""

import base64
import hashlib
from urllib.parse import urlsplit

from haop.backup.store.access import HOST_KEY, STORE, StoreAccess
from haop.errors import CommandFailed, Refused
from haop.system import programs


def scan_command(url: str) -> tuple[str, ...]:
    """Return the command that prints the public keys of a store's server."""
    address = urlsplit(url)
    return ("ssh-keyscan", "-p", str(address.port or 22), str(address.hostname))


def scan(url: str) -> tuple[str, ...]:
    """Return the public keys that a store's server offers. Refuses if the server does not answer."""
    argv = scan_command(url)
    try:
        printed = programs.run(argv).stdout
    except CommandFailed as error:
        hint = f"check the host and the port, or set {HOST_KEY} to the server's public key"
        raise Refused(f"{' '.join(argv)} finds no host key: {error.reason}", hint=hint) from error
    return tuple(sorted(StoreAccess.from_variables({STORE: url, HOST_KEY: printed}).host_keys))


def fingerprint(key: str) -> str:
    """Return the kind and the fingerprint of a public key, as ssh shows it."""
    kind, content = key.split()
    digest = hashlib.sha256(base64.b64decode(content)).digest()
    return f"{kind} SHA256:{base64.b64encode(digest).decode().rstrip('=')}"
