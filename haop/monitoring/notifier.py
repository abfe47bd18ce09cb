"""The loop that sends all notifications: in the guard's monitoring process, or in a container.

Each recipient has its own queue and thread. The queues are stored, so a message survives a restart and a network
outage. The state in memory counts: a full disk, when messages matter most, only costs the copy. Over several hosts
the notifiers that do not send keep a copy of the sender's state, and continue from it.
"""

import json
import logging
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import asdict
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haop.core.state import mirror
from haop.errors import HaopError
from haop.monitoring.config import addresses_digest
from haop.monitoring.delivery import Recipient
from haop.monitoring.messages import Message
from haop.monitoring.observation import Observation
from haop.monitoring.tracker import Tracker
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK, scaled

if TYPE_CHECKING:
    from haop.monitoring.election import Election

_LOG = logging.getLogger(__name__)
_INTERVAL_SECONDS = 3.0
_FIRST_RETRY_SECONDS, _LONGEST_RETRY_SECONDS = 10.0, 120.0
_QUEUED, _RECORDED = 200, 50  # messages; the oldest are dropped
_GROUP_ATTEMPTS = 3
_RESTART_SECONDS = 30.0
_STALLED_SECONDS = 60.0  # without an observation; then another notifier takes over


class Notifier:
    """Notifies about one cluster. `file` is its state; commands read the results of deliveries from it."""

    def __init__(
        self,
        cluster: str,
        recipients: Sequence[Recipient],
        file: Path,
        since: datetime,
        election: Election | None = None,
        *,
        fails_over: bool = True,
    ) -> None:
        self._recipients = recipients
        self._file = file
        self._election = election
        self._new_tracker = partial(Tracker, cluster, since, fails_over=fails_over)
        self._tracker = self._new_tracker()
        self._queues = {each.key: deque[Message](maxlen=_QUEUED) for each in recipients}
        self._queued = {each.key: threading.Event() for each in recipients}
        self._deliveries: dict[str, dict[str, Any]] = {}  # by the id of the message
        self._lock = threading.Lock()
        self._state = self._stored = ""  # as JSON: in memory, and in the file
        self._failing: set[str] = set()  # the recipients that did not accept the last message
        self._looked_at = time.monotonic()
        with suppress(OSError, ValueError):  # there is none yet
            self._restore(file.read_text(encoding="utf-8"))
        self._deliveries = {}
        self._store()

    def _restore(self, text: str) -> None:
        """Replace the state by a stored one, as far as that is not damaged."""
        with suppress(ValueError, KeyError, TypeError):
            stored, tracker = json.loads(text), self._new_tracker()
            tracker.restore(stored["tracker"], SYSTEM_CLOCK.now())
            self._tracker = tracker
            for key, queue in self._queues.items():
                queue.clear()
                queue.extend(Message(**each) for each in stored["queues"].get(key, ()))
            self._deliveries = dict(stored["deliveries"])

    def _is_sender(self, *, ask: bool = False) -> bool:
        """Return whether this notifier is to send; first take over any state that another sender has written since."""
        if not self._election:
            return True
        is_sender = self._election.is_sender(ask=ask)
        if shared := self._election.changed_state():
            with self._lock:
                self._restore(shared)
                self._failing.clear()
                self._store()
        return is_sender

    def _is_fit(self) -> bool:
        return self.can_alert() and time.monotonic() - self._looked_at < _STALLED_SECONDS

    def _share(self) -> None:
        if self._election:
            self._election.share(self._state)

    def problems(self) -> list[str]:
        """A phrase for each recipient that an alert would not reach."""
        failing = {each.key: f"{each.name} did not accept the last message" for each in self._recipients}
        found = (each.problem or (each.key in self._failing and failing[each.key]) for each in self._recipients)
        return [problem for problem in found if problem]

    def can_alert(self) -> bool:
        """Whether an alert would reach anybody."""
        return len(self.problems()) < len(self._recipients)

    def run(self, observe: Callable[[], Observation], until: threading.Event) -> None:
        """Observe and send until the event is set. Whatever `observe` raises is an alert."""
        for recipient in self._recipients:
            threading.Thread(target=self._deliver, args=(recipient, until), daemon=True).start()
        self._looked_at = time.monotonic()
        if self._election:
            start_supervised(partial(self._election.take_part, self._is_fit))
        while not until.is_set():
            self._looked_at = time.monotonic()
            if not self._is_sender():
                until.wait(1)
                continue
            try:
                seen: Observation | str = observe()
            except HaopError as error:
                seen = error.message
            except Exception as error:  # noqa: BLE001 - a bug must not end the notifications
                _LOG.exception("cannot observe the cluster")
                seen = f"an internal error ({type(error).__name__})"
            with self._lock:
                now, clock = SYSTEM_CLOCK.now(), time.monotonic()
                if isinstance(seen, str):
                    self._enqueue(self._tracker.unobserved(seen, now, clock))
                else:
                    self._enqueue(self._tracker.observed(seen, now, clock))
                self._store()
            self._share()
            until.wait(scaled(_INTERVAL_SECONDS))

    def _enqueue(self, messages: Sequence[Message]) -> None:
        for message in messages:
            _LOG.warning("%s", message.title)
            receivers = dict.fromkeys(each.name for each in self._recipients)
            self._deliveries[message.id] = {"alert": message.alert, "status": message.status, "receivers": receivers}
            for key, queue in self._queues.items():
                queue.append(message)
                self._queued[key].set()
        self._deliveries = dict([*self._deliveries.items()][-_RECORDED:])

    def _deliver(self, recipient: Recipient, until: threading.Event) -> None:
        """Send a recipient's queued messages in order, so that a recovery never arrives before its problem.

        A new message ends the wait for a retry.
        """
        queue, queued, failures = self._queues[recipient.key], self._queued[recipient.key], 0
        while not until.is_set():
            with self._lock:
                queued.clear()
                waiting = [*queue]
            if not (waiting and self._is_sender(ask=True) and waiting[0] in [*queue]):
                queued.wait(1)
                continue
            accepted = send(recipient, waiting[0])
            failures = 0 if accepted else failures + 1
            if failures == 1:
                _LOG.warning("%s did not accept a message; haop keeps trying", recipient.name)
            with self._lock:
                # Some of a group may have got it.
                if accepted or recipient.is_group:
                    self._failing.discard(recipient.key)
                else:
                    self._failing.add(recipient.key)
                attempted = waiting[:1] if accepted else waiting
                for message in attempted:
                    if delivery := self._deliveries.get(message.id):
                        delivery["receivers"][recipient.name] = accepted
                if accepted or (recipient.is_group and failures >= _GROUP_ATTEMPTS):
                    failures = 0
                    with suppress(ValueError):  # a full queue has dropped it
                        queue.remove(waiting[0])
                self._store()
            self._share()
            if failures:
                queued.wait(scaled(min(_FIRST_RETRY_SECONDS * 2 ** min(failures - 1, 8), _LONGEST_RETRY_SECONDS)))

    def _store(self) -> None:
        queues = {key: [asdict(message) for message in queue] for key, queue in self._queues.items()}
        state = {"tracker": self._tracker.document(), "queues": queues, "deliveries": self._deliveries}
        addresses = addresses_digest(each.url for each in self._recipients)
        text = json.dumps({**state, "addresses": addresses, "problems": self.problems(), "can_alert": self.can_alert()})
        self._state = text
        if text != self._stored:
            with suppress(OSError):
                state_file.replace(self._file, text, mode=0o600)
                mirror.copy_or_warn(self._file)
                self._stored = text


def send(recipient: Recipient, message: Message) -> bool:
    """Send a message once, and return whether the recipient has accepted it. An error is only logged."""
    try:
        return recipient.send(message)
    except Exception as error:  # noqa: BLE001 - any plugin of Apprise; its text may contain the address
        _LOG.warning("%s: %s", recipient.name, type(error).__name__)
        return False


def start_supervised(work: Callable[[], object]) -> None:
    """Run `work` in a daemon thread until it returns; after an error, again."""

    def run() -> None:
        while True:
            try:
                work()
            except (HaopError, OSError) as error:
                _LOG.error("%s", error)
            except Exception:  # noqa: BLE001 - the other threads depend on none of this one's errors
                _LOG.exception("an internal error")
            else:
                return
            time.sleep(scaled(_RESTART_SECONDS))

    threading.Thread(target=run, daemon=True).start()
