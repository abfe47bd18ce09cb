"""Polls the role and timeline of each node during a drill, 20 times a second, over a connection of its own."""

import threading
import time
from collections.abc import Collection, Mapping
from contextlib import AbstractContextManager
from functools import partial

from haop.drills.ledger import Ledger, Moment, Source
from haop.errors import ConnectionFailed
from haop.model.server import Role
from haop.model.service import Endpoint
from haop.postgres import observe
from haop.postgres.connection import Login, connected
from haop.system import waiting

PAUSE_SECONDS = 0.05
_ABSENT_SECONDS = 0.2  # a server logs each connection that it refuses
_SILENT = "stops answering"
AS_PRIMARY = f"answers as {Role.PRIMARY}"


class Observer:
    """Records each change of a role, and each time that two nodes are primary."""

    def __init__(self, ledger: Ledger, nodes: Mapping[str, Endpoint], login: Login) -> None:
        self._ledger = ledger
        self._nodes = nodes
        self._login = login
        self._stop = threading.Event()
        self._roles: dict[str, Role | None] = {}
        self._primaries: dict[str, tuple[float, float]] = {}  # from the first such answer to the last such question

    def watching(self) -> AbstractContextManager[None]:
        """Watch for as long as the context is open."""
        return waiting.running([partial(self._watch, name) for name in self._nodes], self._stop)

    def reaches(self, names: Collection[str]) -> bool:
        """Whether each of these nodes answered last time."""
        return all(self._roles.get(name) for name in names)

    def missed(self, *, since: float) -> bool:
        """Whether any node has stopped answering since then."""
        moments = self._ledger.moments.copy()
        return any(each.event == _SILENT and each.at >= since for each in moments)

    def _watch(self, name: str) -> None:
        while not self._stop.is_set():
            try:
                with connected(self._nodes[name], self._login, answer_seconds=0.5) as connection:
                    while not self._stop.wait(PAUSE_SECONDS):
                        self.record(name, time.monotonic(), *observe.role(connection))
            except ConnectionFailed:
                self.record(name, time.monotonic(), None, 0)
                self._stop.wait(_ABSENT_SECONDS)

    def record(self, name: str, asked: float, role: Role | None, timeline: int) -> None:
        """What a node has just answered to a question of that time. Its last answer says nothing about the present."""
        if name in self._roles and self._roles[name] is not role:
            where = f" on timeline {timeline}" if timeline else ""  # a standby that does not stream yet has none
            event = _SILENT if role is None else f"answers as {role}{where}"
            self._ledger.moments.append(Moment(time.monotonic(), event, name, Source.OBSERVER))
        self._roles[name] = role
        since, _ = self._primaries.pop(name, (time.monotonic(), asked))
        if role is not Role.PRIMARY:
            return
        others = [*self._primaries.values()]
        self._primaries[name] = since, asked
        if any(since <= last and first <= asked for first, last in others):
            self._ledger.moments.append(Moment(time.monotonic(), "two nodes answer as primary", name, Source.OBSERVER))
