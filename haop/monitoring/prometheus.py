"""Queries the Prometheus of `[monitoring]` from inside its container: over several hosts there is no other route."""

import json
import urllib.parse
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from haop.cluster import Cluster
from haop.errors import HaopError
from haop.monitoring.config import Monitoring

TEST, GUARD_ABSENT = "test", "guard-absent"  # the alerts that `marked_as_drill` fires by itself


def query(cluster: Cluster, expression: str) -> Sequence[dict[str, Any]]:
    """The series of a PromQL expression, as the HTTP API returns them (Prometheus' manual, "Instant queries").

    Raises:
        HaopError: Prometheus does not answer.
    """
    return list(_get(cluster, f"query?{urllib.parse.urlencode({'query': expression})}")["result"])


def firing(cluster: Cluster) -> frozenset[str]:
    """The names of the firing alerts. The ALERTS series would also include alerts from before a restart.

    Raises:
        HaopError: Prometheus does not answer.
    """
    alerts = _get(cluster, "alerts")["alerts"]
    return frozenset(alert["labels"]["alertname"] for alert in alerts if alert["state"] == "firing")


@contextmanager
def marked_as_drill(cluster: Cluster, drill: str, *alerts: str) -> Iterator[None]:
    """Mark these alerts as caused by a drill while the context is open; for five minutes if haop is killed.

    Raises:
        HaopError: the container is not running.
    """
    _run(cluster, "drill", drill, *alerts)
    try:
        yield
    finally:
        with suppress(HaopError):  # the mark expires anyway
            _run(cluster, "drill")


def _get(cluster: Cluster, path: str) -> Any:
    try:
        return json.loads(_run(cluster, "ask", path))["data"]
    except (ValueError, KeyError) as error:
        hint = f"haop logs --node {Monitoring.name}"
        raise HaopError(f"an unusable answer from Prometheus: {error}", hint=hint) from error


def _run(cluster: Cluster, *arguments: str) -> str:
    try:
        return cluster.runtime.run_script(cluster.services()[Monitoring.name], *arguments)
    except HaopError as error:
        raise HaopError("Prometheus does not answer", hint=f"haop logs --node {Monitoring.name}") from error
