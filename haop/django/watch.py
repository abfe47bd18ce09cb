"""Reports each change of a database's state once: as a log line and as a signal."""

import logging
import time
from collections.abc import Callable
from functools import partial

from haop.django.routes import Down, Route, Watcher
from haop.django.signals import database_state_changed

_LOG = logging.getLogger("haop.django")


def report_changes(alias: str, route: Route, when_down: Callable[[], None]) -> None:
    """Report the changes of that route under the name of an alias; call `when_down` each time it goes down."""

    def changed(now: Down | None, before: Down | None) -> None:
        if now:
            when_down()
        _report(alias, now, before)

    route.watchers[alias] = Watcher(changed, partial(_report_denial, alias))


def _report_denial(alias: str, reason: str | None) -> None:
    """Log refused connections as an error, not as an outage: the problem does not resolve itself."""
    if reason:
        _LOG.error("database '%s' refuses connections: %s", alias, reason)
    else:
        _LOG.warning("database '%s' accepts connections again", alias)


def _report(alias: str, now: Down | None, before: Down | None) -> None:
    up, seconds, down = now is None, None, now or before
    assert down, "the state has changed, so one of the two is set"
    if up:
        seconds = time.monotonic() - down.since
        text = f"database '{alias}' is available again after {seconds:.2f} s"
    else:
        text = f"database '{alias}' is unavailable: {down.reason}"
    details = {"alias": alias, "up": up, "reason": down.reason, "seconds": seconds}
    # The end is a warning, too: at Django's usual level, the log would show only the beginning.
    _LOG.warning("%s", text, extra=details)
    database_state_changed.send_robust(sender=Route, **details)
