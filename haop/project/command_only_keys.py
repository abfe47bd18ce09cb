"""The keys of `haop.toml` that only commands use. Nothing has to apply them, so they always come from the folder."""

from collections.abc import Mapping
from copy import deepcopy
from typing import Any

_TABLES = ("compatibility", "drills", "objectives")
_PAGES = ("url", "read_page", "write_page", "health_page")  # of [web]


def taken(applied: Mapping[str, Any], written: Mapping[str, Any]) -> dict[str, Any]:
    """The applied document, with these keys as they are written in the folder. That document may be invalid."""
    result = deepcopy(dict(applied))
    if not isinstance(written.get("cluster"), dict):  # an emptied file must not allow drills in production
        return result
    for table in _TABLES:
        _copy(written, result, table)
    _copy(written["cluster"], result["cluster"], "environment")
    if str(result["cluster"].get("runtime")).lower() != "compose":  # haop does not run the application
        _copy(written, result, "web")
    elif "web" in result and isinstance(written.get("web"), dict):
        for key in _PAGES:
            _copy(written["web"], result["web"], key)
    if isinstance(hosts := written.get("hosts"), list):
        for host in result.get("hosts", ()):
            _copy_login(hosts, host)
    return result


def _copy_login(written: list[Any], host: dict[str, Any]) -> None:
    """Each operator may have another way to a host's Docker. With another address, it is another machine."""
    for each in written:
        if isinstance(each, dict) and all(each.get(key) == host.get(key) for key in ("name", "address")):
            _copy(each, host, "docker")


def _copy(source: Mapping[str, Any], target: dict[str, Any], key: str) -> None:
    if key in source:
        target[key] = source[key]
    else:
        target.pop(key, None)
