"""The end of `haop guard pause --for`: a lease in etcd, so no clock counts. The watchers resume Patroni after it."""

import math
from contextlib import suppress

from haop.agent.pause_timer import FLAG, KEY
from haop.clients.etcd import client
from haop.core.engines.patroni.control import PatroniNodes
from haop.errors import HaopError, Refused
from haop.model.config.hosts import WATCHER
from haop.model.hint import Hint
from haop.model.service import State

__all__ = ["FLAG", "start"]

_LONGEST_SECONDS = 365 * 24 * 3600


def start(nodes: PatroniNodes, seconds: float) -> None:
    """Start the timer in etcd that ends Patroni's pause, in place of an earlier one.

    Raises:
        Refused: the time is too long, or no watcher would end the pause.
    """
    if seconds > _LONGEST_SECONDS:
        raise Refused("--for is too long", hint="omit --for to pause until haop guard resume")
    if not any(_can_resume(nodes, f"{WATCHER}{host}") for host in nodes.spec.watched_hosts):
        hint = Hint("omit --for; or set watch = true under [patroni], and run: haop up", "up")
        raise Refused("no watcher of this version of haop runs, so nothing would end the pause", hint=hint)
    client.put(nodes.voters(), nodes.project.tls, nodes.key(KEY), "", seconds=math.ceil(seconds))


def _can_resume(nodes: PatroniNodes, watcher: str) -> bool:
    with suppress(HaopError):  # one watcher is enough; without any the pause is refused
        return nodes.runtime.state(watcher).state is State.RUNNING and nodes.hosts.has_current_code(watcher)
    return False
