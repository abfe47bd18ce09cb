"""The kit as a Django app: installs its router, signal receivers and system checks."""

import sys
from importlib import import_module
from typing import Any

from django.apps import AppConfig
from django.conf import settings
from django.core import checks
from django.core.handlers.asgi import ASGIHandler
from django.core.signals import got_request_exception, request_finished, request_started
from django.db import connections, router

from haop.django.scope import reset, task_begins, task_ends

_ROUTER = "haop.django.DatabaseFailoverRouter"
# The signals that task queues send before and after each task.
_TASK_SIGNALS = (
    ("celery.signals", "task_prerun", "task_postrun"),
    ("django_q.signals", "pre_execute", "post_execute_in_worker"),
    ("django.tasks.signals", "task_started", "task_finished"),
)


class HaopConfig(AppConfig):
    name = "haop.django"
    label = "haop"
    verbose_name = "haop"

    def ready(self) -> None:
        """Put the kit's router last: it answers for nearly every model, and the project's own routers take priority."""
        from haop.django import checks as kit_checks  # noqa: PLC0415 - needs Django's settings
        from haop.django.middleware import record_outage  # noqa: PLC0415

        settings.DATABASE_ROUTERS = [*(name for name in settings.DATABASE_ROUTERS if name != _ROUTER), _ROUTER]
        vars(router).pop("routers", None)  # a cached list, if a model was used before
        got_request_exception.connect(record_outage, dispatch_uid="haop.django")
        request_started.connect(reset, dispatch_uid="haop.django")
        request_finished.connect(_close_under_asgi, dispatch_uid="haop.django")
        for module, before, after in _TASK_SIGNALS:
            if module.removesuffix(".signals") in sys.modules:  # else the project does not use this queue
                signals = import_module(module)
                getattr(signals, before).connect(task_begins, dispatch_uid="haop.django")
                getattr(signals, after).connect(task_ends, dispatch_uid="haop.django")
        checks.register(kit_checks.check_settings)
        checks.register(kit_checks.check_databases, checks.Tags.database)


def _close_under_asgi(sender: Any = None, **_: Any) -> None:
    """Close the connections of a request: under ASGI each request has its own thread, so no other one can use them."""
    if isinstance(sender, type) and issubclass(sender, ASGIHandler):
        for connection in connections.all(initialized_only=True):
            if hasattr(type(connection), "route") and not connection.in_atomic_block:
                connection.close()
