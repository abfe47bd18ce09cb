"""The defaults of `haop.toml` that depend on its other keys, or on the machine. Pure.

A missing key means the safe value, unless that cannot work.
"""

from collections.abc import Collection, Mapping
from typing import Any

from haop.model.config.deployment import COMPOSE, Deployment

GUARD_SERVICE, STOP_WITH_STACK = "guard.service", "endpoint.stop_with_stack"


def with_defaults(document: Mapping[str, Any], deployment: Deployment, left_off: Collection[str]) -> dict[str, Any]:
    """Return a parsed `haop.toml` in which these keys are on, if they are missing, can work, and are not `left_off`.

    >>> with_defaults({"endpoint": {"service": "db"}, "guard": {"service": False}}, COMPOSE, ())
    {'endpoint': {'stop_with_stack': True, 'service': 'db'}, 'guard': {'service': False}}
    """
    paths = [GUARD_SERVICE] if deployment.has_service_network else []
    has_guard = written(document, "guard.enabled") is not False
    if deployment is COMPOSE and has_guard and written(document, "endpoint.service"):
        paths.append(STOP_WITH_STACK)
    completed = dict(document)
    for path in paths:
        table, _, key = path.partition(".")
        values = completed.get(table, {})
        if path not in left_off and isinstance(values, dict):  # The validation refuses what is no table.
            completed[table] = {key: True, **values}
    return completed


def written(document: Mapping[str, Any], path: str) -> Any:
    """Return the value of a key such as `guard.service` in a parsed `haop.toml`; None if it is missing."""
    table, _, key = path.partition(".")
    return values.get(key) if isinstance(values := document.get(table), dict) else None
