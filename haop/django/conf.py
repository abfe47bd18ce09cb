"""The kit's settings. All are optional.

DATABASE_FAILOVER    False: reads do not fall back to a standby (also as an environment variable)
HAOP_REPLICA_APPS    labels of apps that always read from a standby, for example reports
HAOP_RETRY_AFTER     seconds in the header Retry-After of a 503
HAOP_HEALTH_DETAILS  which clients see host names in /api/health/: True, False, or the path of a function of the request
HAOP_HEALTH_SECONDS  time limit for /api/health/
HAOP_IN_TESTS        True: the kit is also active under Django's test runner
"""

import os
from typing import Any

from django.conf import settings

_DEFAULTS: dict[str, Any] = {
    "HAOP_REPLICA_APPS": (),
    "HAOP_RETRY_AFTER": 2,
    "HAOP_HEALTH_DETAILS": False,
    "HAOP_HEALTH_SECONDS": 2.0,
    "HAOP_IN_TESTS": False,
}
_NO = {"0", "false", "no", "off"}


def value(name: str) -> Any:
    """The value in the project's settings, else the default."""
    return getattr(settings, name, _DEFAULTS[name])


def falls_back() -> bool:
    """Whether reads use a standby while there is no primary."""
    enabled = getattr(settings, "DATABASE_FAILOVER", None)
    if enabled is None:
        enabled = os.environ.get("DATABASE_FAILOVER", "true")
    return str(enabled).strip().lower() not in _NO
