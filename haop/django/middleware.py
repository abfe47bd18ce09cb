"""Answers requests with a 503 during an outage, and remembers in a cookie what a client has written."""

import logging
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any

from django.conf import settings
from django.core.exceptions import SynchronousOnlyOperation
from django.db import connections
from django.db.utils import Error
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.template import Context, Engine, TemplateDoesNotExist
from django.template.loader import render_to_string
from django.urls import NoReverseMatch, get_script_prefix, reverse
from django.utils.deprecation import MiddlewareMixin

from haop.django import conf, reading, views
from haop.django.config import DEFAULT, REPLICA
from haop.django.outages import RouteDown, causes, is_outage
from haop.django.scope import UNKNOWN, Scope, begin_request

_LOG = logging.getLogger("haop.django")
_COOKIE, _SALT = "haop_written", "haop.django.written"
_COOKIE_SECONDS = 86_400


class RequestDatabase:
    """`request.database` for templates and views. Connects to an alias that this thread has not used yet."""

    def __init__(self, scope: Scope) -> None:
        self._scope = scope

    @property
    def state(self) -> str:
        """`healthy`, `degraded` (one of the aliases is down) or `unavailable`."""
        down = [_is_down(alias) for alias in (DEFAULT, REPLICA)]
        return "unavailable" if all(down) else "degraded" if any(down) else "healthy"

    @property
    def read_only(self) -> bool:
        """Whether changes cannot be saved at the moment."""
        return _is_down(DEFAULT)

    @property
    def stale(self) -> bool:
        """Whether this page may lack the last changes of its client."""
        return self._scope.stale


class HealthCheckMiddleware(MiddlewareMixin):
    """Must be first in MIDDLEWARE, to handle outages in the others, too. For WSGI and ASGI."""

    def process_request(self, request: HttpRequest) -> HttpResponse | None:
        """Answer health probes directly; else read the position of the client's writes from its cookie."""
        view = _probes(settings.ROOT_URLCONF, get_script_prefix()).get(request.path)
        if view and (view in {views.live, views.ready} or isinstance(conf.value("HAOP_HEALTH_DETAILS"), bool)):
            return view(request)  # else the answer depends on the user, which a later middleware sets
        client = begin_request(_position_in_cookie(request))
        request.haop_scope = client  # type: ignore[attr-defined]
        request.database = RequestDatabase(client)  # type: ignore[attr-defined]
        return None

    def process_exception(self, request: HttpRequest, exception: Exception) -> HttpResponse | None:
        """Answer with a 503 if a view failed because of an outage."""
        return unavailable(request, exception) if is_outage(exception) else None

    def process_response(self, request: HttpRequest, response: HttpResponse) -> HttpResponse:
        """Store the position of the client's writes in its cookie."""
        client: Scope | None = getattr(request, "haop_scope", None)
        if client is None:
            return response
        client.running = 0
        if client.failure is not None and response.status_code == 500:  # from another middleware
            response = unavailable(request, client.failure)
        if not reading.is_active():
            return response
        if client.stale or client.asks_replica:
            _keep_session(request, response)
        try:
            position = reading.written_position()
        except Error:
            position = UNKNOWN
        if position is None:
            if _COOKIE in request.COOKIES:
                response.delete_cookie(_COOKIE, **_cookie_options())
        elif position != _position_in_cookie(request):
            secure = request.is_secure() or settings.SESSION_COOKIE_SECURE
            response.set_signed_cookie(
                _COOKIE,
                position,
                salt=_SALT,
                max_age=_COOKIE_SECONDS,
                httponly=True,
                secure=secure,
                **_cookie_options(),
            )
        return response


def _cookie_options() -> dict[str, Any]:
    """The domain, path and SameSite of the session cookie."""
    return {
        "domain": settings.SESSION_COOKIE_DOMAIN,
        "path": settings.SESSION_COOKIE_PATH,
        "samesite": settings.SESSION_COOKIE_SAMESITE,
    }


def _is_down(alias: str) -> bool:
    if not reading.is_active():
        return False
    wrapper: Any = connections[alias]
    with suppress(Error, SynchronousOnlyOperation):  # a coroutine cannot connect: use the known state
        wrapper.ensure_connection()
    return wrapper.route.down is not None


def unavailable(request: HttpRequest, exception: BaseException) -> HttpResponse:
    """A 503 with Retry-After, as a page or as JSON."""
    client: Scope | None = getattr(request, "haop_scope", None)
    wrote = client is not None and client.wrote
    may_have_written = wrote or (client is not None and client.called_function) or _uses_other_databases()
    unsent = any(isinstance(error, RouteDown) for error in causes(exception)) and not may_have_written
    safe = request.method in {"GET", "HEAD", "OPTIONS"} and not wrote
    seconds = int(conf.value("HAOP_RETRY_AFTER"))
    outcome = "nothing was sent" if safe else "not saved" if unsent else "unknown"
    _LOG.info("%s %s: 503, database unavailable (%s)", request.method, request.path, outcome)
    details = {"error": "database unavailable", "outcome": outcome, "retry_after": seconds}
    if _wants_json(request):
        response: HttpResponse = JsonResponse(details, status=503)
    else:
        response = HttpResponse(_page(details), status=503)
    response["Retry-After"] = str(seconds)
    response["Cache-Control"] = "no-store"
    # Django would log each 5xx as an error, and mail it; the outage was logged once, when it began.
    response._has_been_logged = True  # type: ignore[attr-defined]  # noqa: SLF001 - Django's own flag
    return response


def _uses_other_databases() -> bool:
    """Whether this thread is connected to databases that do not belong to the kit."""
    used = (wrapper for wrapper in connections.all(initialized_only=True) if wrapper.connection is not None)
    return any(not hasattr(type(wrapper), "route") for wrapper in used)


def _page(details: Mapping[str, Any]) -> str:
    """The project's template, else the kit's, which works without the project's settings."""
    name = "haop/unavailable.html"
    try:
        return render_to_string(name, {**details})
    except TemplateDoesNotExist:
        engine = Engine(dirs=[str(Path(__file__).parent / "templates")])
        return str(engine.get_template(name).render(Context(details)))


@cache
def _probes(urlconf: str, prefix: str) -> Mapping[str, Callable[[HttpRequest], HttpResponse]]:  # noqa: ARG001 - keys of the cache
    """The paths and views of the health endpoint, if the project includes it.

    This middleware answers them itself. Otherwise a required login, a redirect to HTTPS or a transaction for each view
    could make a healthy process look unhealthy.
    """
    probes = {}
    for name in ("health", "live", "ready", "metrics"):
        with suppress(NoReverseMatch):
            probes[reverse(f"haop:{name}")] = getattr(views, name)
    return probes


def _keep_session(request: HttpRequest, response: HttpResponse) -> None:
    """Do not log out a user because a standby has not replayed the session yet."""
    name, session = settings.SESSION_COOKIE_NAME, getattr(request, "session", None)
    ended = name in response.cookies and not response.cookies[name].value
    if ended and session is not None and not session.modified:
        del response.cookies[name]


def _wants_json(request: HttpRequest) -> bool:
    accepts = request.META.get("HTTP_ACCEPT", "")
    return "json" in (request.content_type or "") or ("json" in accepts and "html" not in accepts)


def _position_in_cookie(request: HttpRequest) -> str | None:
    if _COOKIE not in request.COOKIES:
        return None
    position: str | None = request.get_signed_cookie(_COOKIE, default=None, salt=_SALT, max_age=_COOKIE_SECONDS)
    return position


def record_outage(request: HttpRequest | None = None, **_: Any) -> None:
    """Receiver of Django's `got_request_exception`: remember an outage in another middleware."""
    error = sys.exc_info()[1]
    client: Scope | None = getattr(request, "haop_scope", None)
    if client is not None and error is not None and is_outage(error):
        client.failure = error
