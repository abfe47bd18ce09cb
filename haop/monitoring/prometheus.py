"""Asks the Prometheus that `[monitoring]` runs, in its container: nobody else reaches it over several hosts."""

import json
import urllib.parse
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from haop.cluster import Cluster
from haop.errors import HaopError
from haop.monitoring.config import Monitoring

TEST, GUARD_ABSENT = "test", "guard-absent"  # the alerts that `drilled` alone provokes


def ask(cluster: Cluster, expression: str) -> Sequence[dict[str, Any]]:
    """The series of an expression, as its API returns them (its manual, "Instant queries").

    Raises:
        HaopError: it does not answer.
    """
    return list(_get(cluster, f"query?{urllib.parse.urlencode({'query': expression})}")["result"])


def firing(cluster: Cluster) -> frozenset[str]:
    """The alerts of this moment, by name; a series would remember those from before a restart.

    Raises:
        HaopError: it does not answer.
    """
    alerts = _get(cluster, "alerts")["alerts"]
    return frozenset(alert["labels"]["alertname"] for alert in alerts if alert["state"] == "firing")


@contextmanager
def drilled(cluster: Cluster, drill: str, *alerts: str) -> Iterator[None]:
    """Let these alerts say while the context is open that a drill provokes them; if haop is killed, for five minutes.

    Raises:
        HaopError: its container does not run.
    """
    _run(cluster, "drill", drill, *alerts)
    try:
        yield
    finally:
        with suppress(HaopError):  # it forgets it anyway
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
