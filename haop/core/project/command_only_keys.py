"""The keys of `haop.toml` that only commands read, and that therefore take effect without `haop up`.

No running service depends on these keys, so their values always come from the desired configuration in the project
folder. All other keys come from the applied configuration.
"""

from collections.abc import Mapping
from copy import deepcopy
from typing import Any

_COMMAND_ONLY_TABLES = ("drills", "objectives")
_COMMAND_ONLY_WEB_KEYS = ("url", "read_page", "write_page", "health_page")


def merge_into_applied(applied: Mapping[str, Any], desired: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of `applied` with the values of `desired` for the keys of `haop.toml` that no service reads.

    Both arguments are parsed TOML. `desired` is not validated, so the result may be invalid. A command-only key that
    `desired` lacks is removed.
    """
    merged = deepcopy(dict(applied))
    if not isinstance(desired.get("cluster"), dict):  # an emptied file must not allow drills in production
        return merged
    for table in _COMMAND_ONLY_TABLES:
        _copy_or_remove_key(desired, merged, table)
    _copy_or_remove_key(desired["cluster"], merged["cluster"], "environment")
    if str(merged["cluster"].get("runtime")).lower() != "compose":  # haop does not run the application
        _copy_or_remove_key(desired, merged, "web")
    elif "web" in merged and isinstance(desired.get("web"), dict):
        for key in _COMMAND_ONLY_WEB_KEYS:
            _copy_or_remove_key(desired["web"], merged["web"], key)
    if isinstance(desired_hosts := desired.get("hosts"), list):
        for applied_host in merged.get("hosts", ()):
            _copy_docker_url(desired_hosts, applied_host)
    return merged


def _copy_docker_url(desired_hosts: list[Any], applied_host: dict[str, Any]) -> None:
    """Set the `docker` key of an applied host from the desired host with the same name and address.

    Each operator may reach a host's Docker in another way. A host with another address is another machine.
    """
    for desired_host in desired_hosts:
        if isinstance(desired_host, dict) and all(
            desired_host.get(key) == applied_host.get(key) for key in ("name", "address")
        ):
            _copy_or_remove_key(desired_host, applied_host, "docker")


def _copy_or_remove_key(source: Mapping[str, Any], target: dict[str, Any], key: str) -> None:
    """Set `key` in `target` to its value in `source`, or remove it from `target` if `source` lacks it."""
    if key in source:
        target[key] = source[key]
    else:
        target.pop(key, None)
