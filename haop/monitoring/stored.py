"""Reads what the running notifier has stored, from its container or from the guard's records."""

import json
from contextlib import suppress
from typing import Any

from haop.core.cluster import Cluster
from haop.errors import HaopError
from haop.model.config.sections import NOTIFY_URLS
from haop.model.service import Service, State
from haop.monitoring.config import USER, addresses_digest, notifiers
from haop.monitoring.records import NOTIFIER_STATE


def notifier(cluster: Cluster) -> str | None:
    """The container of the notifier; over several hosts the first one that runs, for each has the sender's state."""
    names = notifiers(cluster.project.spec)
    running = (name for name in names if cluster.runtime.state(name).state is State.RUNNING)
    return next(running, names[0]) if len(names) > 1 else next(iter(names), None)


def state(cluster: Cluster) -> Any:
    """Return the notifier's stored state; empty if it cannot be read."""
    with suppress(HaopError, OSError, ValueError):  # `haop doctor` reports a notifier without a state
        if name := notifier(cluster):
            return json.loads(
                cluster.runtime.run_script(
                    Service(name=name, script="monitoring.sh", user=USER, port=0, listens_on=0), "state"
                )
            )
        return json.loads(NOTIFIER_STATE.path(cluster.project).read_text(encoding="utf-8"))
    return {}


def current_state(cluster: Cluster) -> Any:
    """Return the notifier's stored state; empty if it is unreadable, or was not made with the addresses of `.env`."""
    found, urls = state(cluster), cluster.secrets.values.get(NOTIFY_URLS, "").split()
    return found if found.get("addresses") == addresses_digest(urls) else {}
