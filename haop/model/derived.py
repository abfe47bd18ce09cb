"""Passwords of roles that only haop's own services use."""

import hmac

POOLER = "haop_pooler"  # of PgBouncer: may only look up the verifiers of ordinary roles
EXPORTER = "haop_exporter"  # of postgres_exporter: may read statistics
METRICS = "haop_metrics"  # no role: proves to Prometheus over several hosts that the metrics are the watcher's


def derived_password(superuser: str, role: str) -> str:
    """The password of a role, made from the superuser's, so that no operator has to store it: 64 hexadecimal digits."""
    return hmac.digest(superuser.encode(), role.encode(), "sha256").hex()
