"""Converts the keys of `haop.toml` that earlier releases had. Pure, and part of the Django kit."""

from typing import Any

_LOWEST_PORT, _HIGHEST_PORT = 1024, 65535


def convert(document: dict[str, Any]) -> list[str]:
    """Change a parsed `haop.toml` in place to today's keys, and return a phrase for each change.

    What no release has accepted stays, so that the validation refuses it.

    >>> convert(document := {"patroni": {"proxy": 5000}})
    ['patroni.proxy has become [endpoint]']
    >>> document
    {'patroni': {}, 'endpoint': {'port': 5000, 'replica_port': 0}}
    """
    return [*_convert_proxy(document), *_drop_compatibility(document), *_drop_adaptive(document)]


def _convert_proxy(document: dict[str, Any]) -> list[str]:
    patroni, endpoint = document.get("patroni"), document.get("endpoint", {"enabled": False})
    if not (isinstance(patroni, dict) and type(port := patroni.get("proxy")) is int):
        return []
    if port == 0:
        del patroni["proxy"]
        return ["patroni.proxy = 0 was dropped, because it has no effect"]
    if not (_LOWEST_PORT <= port <= _HIGHEST_PORT and isinstance(endpoint, dict) and endpoint.get("enabled") is False):
        return []
    del patroni["proxy"]
    document["endpoint"] = {"port": port, "replica_port": 0}
    return ["patroni.proxy has become [endpoint]"]


def _drop_compatibility(document: dict[str, Any]) -> list[str]:
    if not isinstance(document.get("compatibility"), dict):
        return []
    del document["compatibility"]
    return ["[compatibility] was dropped, so scripts need haop psql --superuser and today's names of events"]


def _drop_adaptive(document: dict[str, Any]) -> list[str]:
    if not (isinstance(backup := document.get("backup"), dict) and "adaptive" in backup):
        return []
    del backup["adaptive"]
    return ["backup.adaptive was dropped, because every schedule is adaptive"]
