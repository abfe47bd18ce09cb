"""The Django kit: an application keeps working during a failover.

    INSTALLED_APPS += ["haop.django"]
    DATABASES = haop.django.databases()
    MIDDLEWARE = ["haop.django.HealthCheckMiddleware", *MIDDLEWARE]

The kit imports only haop's model, not the command line. Begin with `config.py` (the settings), `routes.py` (the circuit
breaker) and `postgresql/base.py` (the backend).
"""

from importlib import import_module
from typing import TYPE_CHECKING

from haop.django.config import databases
from haop.django.scope import reads_from_replica, task, use_replica

if TYPE_CHECKING:
    from haop.django.middleware import HealthCheckMiddleware
    from haop.django.outages import is_outage
    from haop.django.reading import from_replica
    from haop.django.routers import DatabaseFailoverRouter

__all__ = ["DatabaseFailoverRouter", "HealthCheckMiddleware", "databases", "from_replica", "is_outage",
           "reads_from_replica", "task", "use_replica"]  # fmt: skip

# Modules that need Django's settings are imported later: settings.py imports this package.
_LAZY = {
    "DatabaseFailoverRouter": "routers",
    "HealthCheckMiddleware": "middleware",
    "from_replica": "reading",
    "is_outage": "outages",
}


def __getattr__(name: str) -> object:
    if module := _LAZY.get(name):
        return getattr(import_module(f"haop.django.{module}"), name)
    raise AttributeError(f"module 'haop.django' has no attribute {name!r}")
