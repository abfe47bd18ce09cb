"""The environment variables that a guard gets from the command that starts or installs it."""

import os
from pathlib import Path

# Not the whole environment: the guard outlives the shell, and has no use for that shell's other secrets.
_PREFIXES = ("HAOP_", "DOCKER_")
_REGISTRY_CREDENTIALS = "DOCKER_AUTH_CONFIG"  # the guard pulls no image
_PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY")
_NAMES = frozenset(
    {
        "PATH",
        "LD_LIBRARY_PATH",
        "PYTHONPATH",
        "TZ",
        "TMPDIR",
        "HOME",
        "XDG_CONFIG_HOME",
        "XDG_RUNTIME_DIR",  # Docker's current context and plugins; rootless Docker
        "SSH_AUTH_SOCK",
        *_PROXIES,
        *map(str.lower, _PROXIES),
    }
)
# Each names one file or folder. The guard's working directory is not that of the command.
_PATHS = frozenset(
    {
        "HAOP_PG_BINDIR",
        "DOCKER_CONFIG",
        "DOCKER_CERT_PATH",
        "SSL_CERT_FILE",
        "REQUESTS_CA_BUNDLE",
        "CURL_CA_BUNDLE",
    }
)
_INHERITED = _NAMES | _PATHS | {"SSL_CERT_DIR"}


def inherited() -> dict[str, str]:
    """Those that this process has; values may be secret, as the password in the address of a proxy."""
    return {
        name: str(Path(value).absolute()) if value and name in _PATHS else value
        for name, value in sorted(os.environ.items())
        if (name in _INHERITED or name.startswith(_PREFIXES)) and name != _REGISTRY_CREDENTIALS
    }
