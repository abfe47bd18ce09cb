"""The health endpoint: the databases' health, and probes for a load balancer, a container runtime and Prometheus."""

import time
from collections.abc import Callable
from typing import Any

from django.contrib.auth.decorators import login_not_required
from django.db import connections
from django.db.transaction import non_atomic_requests
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.utils.module_loading import import_string
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from haop.django import conf, reading
from haop.django.config import DEFAULT, REPLICA
from haop.django.probing import PROBER
from haop.django.routes import host_and_port

_CODES = {"healthy": 200, "degraded": 200, "unavailable": 503}


def _probe[V: Callable[[HttpRequest], HttpResponse]](view: V) -> V:
    """Decorator: a probe needs no login, and opens no transaction."""
    probe: V = login_not_required(require_safe(never_cache(view)))
    for alias in (DEFAULT, REPLICA):
        probe = non_atomic_requests(using=alias)(probe)
    return probe


@_probe
def health(request: HttpRequest) -> HttpResponse:
    """The databases' health; 503 only if no database can be used."""
    current = PROBER.health()
    detailed = _may_see_details(request) and reading.is_active()
    routes = {alias: _route(alias) for alias in (DEFAULT, REPLICA)} if detailed else None
    return JsonResponse(current.document(routes), status=_CODES[current.status])


@_probe
def live(request: HttpRequest) -> HttpResponse:  # noqa: ARG001 - Django's signature
    """Liveness probe. It does not check the databases: a restart of the application would not repair them."""
    return JsonResponse({"status": "alive"})


@_probe
def ready(request: HttpRequest) -> HttpResponse:  # noqa: ARG001
    """Readiness probe: whether this process can at least serve reads."""
    ready = PROBER.health().status != "unavailable"
    return JsonResponse({"status": "ready" if ready else "not ready"}, status=200 if ready else 503)


@_probe
def metrics(request: HttpRequest) -> HttpResponse:
    """Prometheus' text format, if its client is installed. Servers are named only for clients that may see details."""
    try:
        from haop.django import metrics as exporter  # noqa: PLC0415 - its library is optional
    except ImportError:
        return JsonResponse({"error": "prometheus_client is not installed"}, status=404)
    text, content_type = exporter.text(PROBER.health(), names=_may_see_details(request))
    return HttpResponse(text, content_type=content_type)


def _may_see_details(request: HttpRequest) -> bool:
    setting = conf.value("HAOP_HEALTH_DETAILS")
    return bool(import_string(setting)(request) if isinstance(setting, str) else setting)


def _route(alias: str) -> dict[str, Any]:
    """The connection of this process for an alias, and the state of its hosts."""
    wrapper: Any = connections[alias]
    route = wrapper.route
    return {
        "connected_to": host_and_port(wrapper.connection.address) if wrapper.connection is not None else None,
        "down_for_seconds": round(time.monotonic() - route.down.since, 3) if route.down else None,
        "shunned": [host_and_port(route.hosts[index]) for index in sorted(route.unreachable)],
    }
