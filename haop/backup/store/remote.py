"""How rclone reaches an offsite store. The database's backups and the application's files both use this."""

import os
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

from haop.backup.sftp_address import SftpAddress
from haop.errors import Refused

PRIVATE_KEY = "-----BEGIN"  # Any other key of an SFTP server is a password.
_GENERAL = {"CONFIG": "/notfound", "RETRIES": "1", "CONTIMEOUT": "10s", "TIMEOUT": "60s"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Store:
    """The address and the secrets of an offsite store; see `Offsite`."""

    path: str
    sftp: SftpAddress | None
    host_keys: tuple[str, ...]
    endpoint: str
    region: str
    upload_kibibytes: int  # per second; 0: no limit
    key_id: str = field(repr=False)
    key: str = field(repr=False)
    password: str = field(repr=False)
    as_of: str = ""  # RFC 3339: read the objects' versions of this time

    @property
    def known_hosts(self) -> str:
        """The text of OpenSSH's file of that name, with the pinned keys of an SFTP server."""
        return "".join(f"{self.sftp.known_host} {key}\n" for key in self.host_keys) if self.sftp else ""

    @property
    def has_private_key(self) -> bool:
        return any(line.startswith(PRIVATE_KEY) for line in self.key.splitlines())


def kibibytes(limit: str) -> int:
    """Convert a size as rclone writes it.

    >>> kibibytes("1.5M"), kibibytes("0")
    (1536, 0)
    """
    return round(float(limit.rstrip("kMG")) * {"k": 1, "M": 2**10, "G": 2**20}.get(limit[-1], 0))


def rclone_variables(store: Store, *, key_file: Path, known_hosts: Path) -> dict[str, str]:
    """Return the variables that define rclone's remote "store". For an SFTP server, write the file `known_hosts`.

    `key_file` must have the store's key, if that is a private key.
    """
    if server := store.sftp:
        known_hosts.write_text(store.known_hosts, encoding="utf-8")
        remote = {"TYPE": "sftp", "USER": server.user, "HOST": server.host, "PORT": str(server.port)}
        remote |= {"KNOWN_HOSTS_FILE": str(known_hosts), "HOST_KEY_ALGORITHMS": _algorithms(store.host_keys)}
        remote |= {"SHELL_TYPE": "none", "DISABLE_HASHCHECK": "true"}  # A storage box has no shell.
        remote |= {"KEY_FILE": str(key_file)} if store.has_private_key else {"PASS": obscured(store.key)}
    else:
        remote = {"TYPE": "s3", "PROVIDER": "Other" if store.endpoint else "AWS", "NO_CHECK_BUCKET": "true"}
        remote |= {"ENDPOINT": store.endpoint, "REGION": store.region, "VERSION_AT": store.as_of}
        remote |= {"ACCESS_KEY_ID": store.key_id, "SECRET_ACCESS_KEY": store.key}
    # The store checks each upload's Content-MD5, and decryption checks each download. An ETag may be no checksum.
    variables = {"RCLONE_IGNORE_CHECKSUM": "true"} | {f"RCLONE_{name}": value for name, value in _GENERAL.items()}
    if store.upload_kibibytes:
        variables["RCLONE_BWLIMIT"] = f"{store.upload_kibibytes}k:off"
    return variables | {f"RCLONE_CONFIG_STORE_{name}": value for name, value in remote.items() if value}


def obscured(secret: str) -> str:
    """Return a password in the form that rclone's configuration needs."""
    argv, environment = ("rclone", "--config", "/notfound", "obscure", "-"), {"HOME": "/", **os.environ}
    try:
        done = subprocess.run(argv, input=f"{secret}\n".encode(), env=environment, capture_output=True, check=True)
    except FileNotFoundError:
        raise Refused("rclone is missing: install its package") from None
    except subprocess.CalledProcessError as error:
        raise Refused(f"rclone does not run: {error.stderr.decode(errors='replace').strip()}") from None
    return done.stdout.decode().strip()


def _algorithms(host_keys: tuple[str, ...]) -> str:
    """Without this list the server may choose a kind of key that is not pinned. rclone has the option since 1.63."""
    kinds = (key.partition(" ")[0] for key in host_keys)
    return " ".join("rsa-sha2-512 rsa-sha2-256 ssh-rsa" if kind == "ssh-rsa" else kind for kind in kinds)
