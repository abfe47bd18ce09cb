"""The Compose keys with which the endpoint runs as the adopted service of the application's project.

It needs an image of PostgreSQL, and one volume with HAProxy, scripts, secrets and settings. So the keys name no file
of the host, and hardly ever change.
"""

import shlex
from collections.abc import Mapping
from typing import Any

VOLUME = "haop-files"  # in that project
SETTINGS = "io.haop.settings"  # a label; the containers of 0.3.0 and older lack it
_FOLDER = "/etc/haop/endpoint"
_SECRETS = "/dev/shm/haop-secrets"  # noqa: S108 - in its container

KEYS: Mapping[str, Any] = {
    "entrypoint": ["sh", f"{_FOLDER}/endpoint.sh"],
    "command": ["serve"],
    "user": "0",  # it reads its secrets, then runs HAProxy as an ordinary user
    "cap_add": ["CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "SETGID", "SETUID"],
    "init": True,
    "cpu_shares": 4096,  # as the nodes: their clients wait for it
    "restart": "unless-stopped",
    "stop_signal": "SIGINT",
    "stop_grace_period": "5m",  # with stop_with_stack it waits for the nodes' shutdown
    "read_only": False,
    "dns_opt": ["timeout:1", "attempts:1"],  # a stopped node has no name in DNS: fail quickly
}
# A restart by such a tool disconnects all clients, and with stop_with_stack it stops the nodes, even in a failover.
LEAVE_ALONE = {"com.centurylinklabs.watchtower.enable": "false", "wud.watch": "false", "autoheal": "False"}
MOUNT = f"{VOLUME}:{_FOLDER}:ro"
VARIABLES = {"PGPASSFILE": f"{_SECRETS}/passfile"}  # for psql and pg_dump in its container


def labels(cluster: str, settings: str) -> dict[str, str]:
    """Return the labels of the adopted service's container.

    `settings` is a checksum: Compose replaces the container when it changes.
    """
    return {"io.haop.guest": cluster, SETTINGS: settings, **LEAVE_ALONE}


def settings(environment: Mapping[str, str]) -> str:
    """Return the shell file with the environment variables that endpoint.sh reads at its start.

    A variable of the container takes precedence.
    """
    own = {"HAOP_PRIVATE": f"{_FOLDER}/private", "HAOP_SECRETS": _SECRETS, "HAOP_SOCKET": "/var/run/postgresql"}
    values = {**environment, **own}
    return "".join(f'[ "${{{name}+set}}" ] || export {name}={shlex.quote(text)}\n' for name, text in values.items())
