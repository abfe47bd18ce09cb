"""The record of promotions, and the fences that must hold before each.

The current primary is observed, never recorded. Recorded are

- the highest timeline of all promotions. PostgreSQL numbers a new timeline after the last one whose history file it
  has, counting from its own without a gap (timeline.c, "findNewestTimeLine"). A standby that missed a promotion lacks
  that file, and would use the same number again. pg_rewind and standbys compare numbers only, and would mistake the two
  timelines for one;
- the node that was to be promoted to that timeline, until it is known whether it was;
- the last primary: its data may be gone, and with them the last writes.
"""

import logging
from collections.abc import Sequence
from concurrent.futures import Future, wait
from contextlib import suppress
from dataclasses import dataclass
from pathlib import PurePosixPath

from haop.core.engines.base import EventCallback
from haop.core.project import Project
from haop.core.runtimes.base import Data
from haop.core.state.record import Record
from haop.core.state.records.failover import LAST_PRIMARY, LAST_PROMOTION
from haop.errors import HaopError
from haop.model.config.spec import ClusterSpec
from haop.model.hint import Hint
from haop.model.status import ClusterStatus

_LOG = logging.getLogger(__name__)
_WAL = PurePosixPath("pg_wal")
_WITHDRAWN = "withdrawn"

_PROBE_SECONDS = 0.01  # between two probes of a node that is being fenced


@dataclass(frozen=True, slots=True)
class _Promotion:
    timeline: int = 0
    node: str | None = None  # the node to promote to it; None once that is done
    withdrawn: bool = False  # the promotion was abandoned: the former primary accepts writes again

    def __str__(self) -> str:
        words = [str(self.timeline)]
        if self.node:
            words.append(self.node)
        if self.withdrawn:
            words.append(_WITHDRAWN)
        return " ".join(words)


class Promotions:
    """The record of one cluster, in `.haop/guard/timeline` and `.haop/guard/last`.

    A full disk must not prevent a promotion: if the record cannot be written, that is logged, and the old record stays.
    """

    def __init__(self, project: Project, data: Data, nodes: Sequence[str]) -> None:
        self._project = project
        self._data = data
        self._nodes = nodes

    def highest_timeline(self, status: ClusterStatus) -> int:
        """Return the highest timeline in the record, on the servers that answer, and on the disks that are readable."""
        highest = max([self.timeline, *(node.server.timeline for node in status.reachable)])
        for name in self._nodes:
            try:
                while self._has_history(name, highest + 1):
                    highest += 1
            except (HaopError, OSError) as error:  # the record has the number
                _LOG.info("cannot read the timelines of %s: %s", name, error)
        return highest

    def begin(self, node: str, timeline: int) -> None:
        """Record, before a promotion, which node will be promoted to which timeline. Durable."""
        self._write(LAST_PROMOTION, str(_Promotion(timeline, node)))

    def settle(self, primary: str) -> None:
        """Record that this node is primary: a pending promotion is complete, or withdrawn."""
        record = self._read()
        if record.node and not record.withdrawn:
            withdrawn = record.node != primary
            node = record.node if withdrawn else None
            self._write(LAST_PROMOTION, str(_Promotion(record.timeline, node, withdrawn=withdrawn)))
        if self._last_primary() != primary:
            self._write(LAST_PRIMARY, primary)

    def reserve(self) -> None:
        """Reserve disk space for the records of timeline and last primary: the disk may be full at a promotion.

        Raises:
            OSError: there is no space.
        """
        LAST_PROMOTION.reserve(self._project)
        LAST_PRIMARY.reserve(self._project)

    def forget(self) -> None:
        """Remove the records of the highest timeline and of the last primary."""
        LAST_PROMOTION.remove(self._project)
        LAST_PRIMARY.remove(self._project)

    @property
    def timeline(self) -> int:
        """The timeline of the last promotion that was begun."""
        return max(1, self._read().timeline)

    @property
    def pending(self) -> str | None:
        """The node that was to be promoted, if it is unknown whether it was."""
        record = self._read()
        return record.node if record.node in self._nodes and not record.withdrawn else None

    @property
    def last_primaries(self) -> frozenset[str]:
        """The last primary, and the node that may have been promoted after it. `haop.toml` may have lost the first."""
        return frozenset(filter(None, (self._last_primary(), self.pending)))

    def was_not_promoted(self, node: str) -> bool:
        """Return whether a node was to be promoted but has not begun its new timeline, and so accepted no writes."""
        record = self._read()
        return record.node == node and not self._has_history(node, record.timeline)

    def _has_history(self, node: str, timeline: int) -> bool:
        return self._data.has_file(node, _WAL / f"{timeline:08X}.history")

    def _last_primary(self) -> str | None:
        return self._text(LAST_PRIMARY)

    def _read(self) -> _Promotion:
        try:
            number, *words = (self._text(LAST_PROMOTION) or "").split()
            return _Promotion(int(number), words[0] if words else None, _WITHDRAWN in words[1:])
        except ValueError:
            return _Promotion()

    def _text(self, record: Record[str]) -> str | None:
        return record.read_if_intact(self._project)

    def _write(self, record: Record[str], content: str) -> None:
        try:
            record.write(self._project, content)
        except OSError as error:
            _LOG.warning("cannot write %s: %s", record.path(self._project), error.strerror)


def await_fence(data: Data, name: str, fence: Future[None], note: EventCallback, *, dead: bool = False) -> None:
    """Wait until a node can no longer accept writes. Its runtime may complete the fence later.

    Args:
        data: of the nodes.
        name: of the node.
        fence: the fence operation in progress.
        note: called with "fenced", and with any later error.
        dead: `Data.fence_dead` has already succeeded.

    Raises:
        HaopError: the node is not fenced: promote no standby.
    """

    def report_error(fence: Future[None]) -> None:
        if error := fence.exception():
            note(f"is fenced, but its container could not be changed: {error}", name)

    while not fence.done():
        with suppress(HaopError):  # the fence operation will raise the same error
            if dead or data.fence_dead(name):
                fence.add_done_callback(report_error)
                break
        wait([fence], timeout=_PROBE_SECONDS)
    else:
        fence.result()
    note("fenced", name)


def enforce_fences(data: Data, spec: ClusterSpec, candidate: str) -> None:
    """Kill every server that runs on the data of a fenced node.

    Raises:
        HaopError: such a server was running: it may have accepted writes, so the candidate must not be promoted.
    """
    for node in spec.nodes:
        if node.name != candidate and (server := data.enforce(node.name)):
            raise HaopError(
                f"no standby promoted: {node.name} is fenced, but was started again ({server}, now killed)",
                hint=Hint("run it again: haop failover", "failover"),
            )
