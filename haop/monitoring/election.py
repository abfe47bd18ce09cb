"""Over several hosts: chooses the notifier that sends, by a lease in etcd, and keeps its state there for the next one.

Without a majority of etcd each notifier sends: a duplicate is better than silence.
"""

import math
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from haop.clients.etcd import client
from haop.errors import ConnectionFailed
from haop.model.service import Endpoint

_LEASE_SECONDS, _RENEWAL_SECONDS = 8, 2.0


class Election:
    """One notifier's part in the election of the sender.

    Its keys are not below Patroni's prefix, whose keys every Patroni holds in memory.
    """

    def __init__(self, members: Sequence[Endpoint], tls: Path, cluster: str, name: str) -> None:
        self._members, self._tls, self._name = members, tls, name
        self._sender_key, self._state_key = (f"/haop-notifier/{cluster}/{each}" for each in ("sender", "state"))
        self._answered_at = math.inf  # until it takes part
        self._was_sender = False
        self._holder: str | None = ""  # None: nobody; "": not known yet
        self._known: str | None = None  # the shared state, as this notifier has last read or written it
        self._lock = threading.Lock()

    def take_part(self, is_fit: Callable[[], bool]) -> None:
        """Claim or renew the lease, for ever. A notifier that is not fit lets it end, so that another one can try."""
        self._answered_at = time.monotonic()
        while True:
            self._ask(claims=is_fit())
            time.sleep(_RENEWAL_SECONDS)

    def is_sender(self, *, ask: bool = False) -> bool:
        """Whether this notifier is to send. With `ask`, by an answer of this moment: its host may have been cut off."""
        if ask:
            self._ask(claims=False)
        is_sender = self._is_alone() or self._holder in {self._name, None}
        if self._was_sender and not is_sender:
            self._known = None  # what it has found meanwhile does not count
        self._was_sender = is_sender
        return is_sender

    def changed_state(self) -> str | None:
        """The shared state, if another notifier has written it since this one last saw it."""
        if self._is_alone():
            return None
        with self._lock, suppress(ConnectionFailed):
            found = client.get(self._members, self._tls, self._state_key)
            if found != self._known:
                self._known = found
                return found
        return None

    def share(self, state: str) -> None:
        """Write the state, if this notifier has the lease at that moment: it may just have returned."""
        if self._is_alone():
            return
        with self._lock, suppress(ConnectionFailed):
            holds_lease = self._sender_key, self._name
            if state != self._known and client.put_if(self._members, self._tls, self._state_key, state, holds_lease):
                self._known = state

    def _is_alone(self) -> bool:
        """Whether etcd is out of reach. A request then costs a timeout for each member, and would delay the alerts."""
        return time.monotonic() - self._answered_at > _LEASE_SECONDS

    def _ask(self, *, claims: bool) -> None:
        with suppress(ConnectionFailed):
            if claims and self._holder in {self._name, None}:
                client.claim(self._members, self._tls, self._sender_key, self._name, _LEASE_SECONDS, renew=True)
            self._holder = client.get(self._members, self._tls, self._sender_key)
            self._answered_at = time.monotonic()
