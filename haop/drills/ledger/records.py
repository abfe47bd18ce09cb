"""What a drill records: every operation of its clients, and the events of the cluster.

All times are seconds of the monotonic clock. Operations are stored in columns, not objects: ten million need 250 MB.
"""

from array import array
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import chain, compress, count
from operator import and_
from typing import NamedTuple

TRANSACTION_PACE_SECONDS = 0.02


class Outcome(StrEnum):
    """The outcome of a client's operation.

    Acknowledged: committed. Refused: certainly not committed. Indeterminate: the response was lost.
    """

    ACKNOWLEDGED = "acknowledged"
    REFUSED = "refused"
    INDETERMINATE = "indeterminate"


_OUTCOMES = tuple(Outcome)
_IS_ACKNOWLEDGED = bytes(each == _OUTCOMES.index(Outcome.ACKNOWLEDGED) for each in range(256))
_MAX_STRINGS = 2**16
PACE_SECONDS = 0.005  # between two operations of a client


class Operation(NamedTuple):
    """One attempt to write or read a row."""

    id: int  # of the row that it writes
    begun: float
    ended: float
    outcome: Outcome
    node: str | None  # the name that the responding server reported
    error: str | None
    survived: bool  # whether the row was read back; False for reads
    lsn: int = 0  # a WAL position directly after the row; 0 if unknown


class Log:
    """The operations of one client, oldest first. One thread appends; others may read meanwhile.

    The client's rows have the ids `first`, `first + step`, …: no two clients write the same one.
    """

    def __init__(self, client: str, *, first: int = 1, step: int = 1, pace: float = PACE_SECONDS) -> None:
        self.client = client
        self.pace = pace  # seconds between two operations, if the servers answer in time
        self.ids = (first, step)
        self.answers: Counter[str | None] = Counter()  # acknowledged operations of each server
        self.acknowledged_at = 0.0  # when the last of them ended
        self._begun, self._ended, self._lsns = array("d"), array("d"), array("Q")
        self._nodes, self._errors = array("H"), array("H")
        self._strings: list[str | None] = [None]
        self._indexes: dict[str | None, int] = {None: 0}
        self._survived = bytearray()
        self._outcomes = bytearray()

    def __len__(self) -> int:
        return len(self._outcomes)

    @property
    def begun_at(self) -> float:
        return self._begun[0]

    @property
    def next_id(self) -> int:
        """The id of the row that the next operation writes."""
        return self.ids[0] + len(self) * self.ids[1]

    def append(
        self,
        begun: float,
        ended: float,
        outcome: Outcome,
        node: str | None = None,
        error: str | None = None,
        *,
        lsn: int = 0,
    ) -> None:
        self._begun.append(begun)
        self._ended.append(ended)
        self._lsns.append(lsn)
        self._nodes.append(self._intern(node))
        self._errors.append(self._intern(error))
        self._survived.append(False)
        self._outcomes.append(_OUTCOMES.index(outcome))  # last, because concurrent readers take the length from it
        if outcome is Outcome.ACKNOWLEDGED:
            self.answers[node] += 1
            self.acknowledged_at = ended

    def read_back(self, row: int) -> bool:
        """Mark a row as found; returns whether one of the client's operations could have written it."""
        number, rest = divmod(row - self.ids[0], self.ids[1])
        if rest or not 0 <= number < len(self):
            return False
        self._survived[number] = True
        return True

    def __iter__(self) -> Iterator[Operation]:
        texts = self._strings.__getitem__
        outcomes, survived = map(_OUTCOMES.__getitem__, self._outcomes), map(bool, self._survived)
        nodes, errors = map(texts, self._nodes), map(texts, self._errors)
        columns = count(*self.ids), self._begun, self._ended, outcomes, nodes, errors, survived, self._lsns
        return map(Operation._make, zip(*columns, strict=False))  # the ids do not end

    def successes(self, *, surviving: bool) -> Iterator[tuple[float, float]]:
        """When each acknowledged operation began and ended; with `surviving`, only for rows that survived."""
        acknowledged = self._outcomes.translate(_IS_ACKNOWLEDGED)
        chosen = map(and_, acknowledged, self._survived, strict=False) if surviving else acknowledged
        return compress(zip(self._begun, self._ended, strict=False), chosen)

    def _intern(self, text: str | None) -> int:
        """Intern a string. Once the table is full, all new strings share its last index."""
        if text not in self._indexes:
            if len(self._strings) == _MAX_STRINGS:
                return _MAX_STRINGS - 1
            self._strings.append(text)
            self._indexes[text] = len(self._indexes)
        return self._indexes[text]


class Source(StrEnum):
    """The component that reported an event."""

    DRILL = "drill"  # haop itself caused the event
    RUNTIME = "runtime"
    SERVER = "server"
    GUARD = "guard"
    NETWORK = "network"  # between the clients of the drill and the servers
    OBSERVER = "observer"  # connects to each server, and asks for its role


@dataclass(frozen=True, slots=True)
class ClusterEvent:
    """An event in the cluster during the drill."""

    at: float
    event: str
    node: str | None = None
    source: Source = Source.DRILL


@dataclass(frozen=True, slots=True)
class Page:
    """One request for a page of the application."""

    begun: float
    ended: float
    write: bool
    status: int | None  # None: no answer
    error: str = ""  # the beginning of a failed page, or the exception

    @property
    def served(self) -> bool:
        return self.status is not None and 200 <= self.status < 400


@dataclass(frozen=True, slots=True)
class WriteTarget:
    """A sample of the address that the application writes to, from its health page."""

    at: float
    address: str  # host and port, as the application reports them


Lists = Mapping[int, Sequence[int]]  # list number -> the transaction ids appended to that list


@dataclass(slots=True)
class Ledger:
    """The history of one drill; appending to a list is safe from any thread.

    Attributes:
        old_primary: the primary before the drill.
        target: the node that gets the fault; usually the old primary.
        fails_over: whether another node was to replace the primary.
        witnesses: the sources that must have observed the fault.
        doubts: reasons why the fault may not have happened as intended.
        cut_short: why the drill was aborted before the cluster had reacted; empty if it was not.
        fault_at: when the fault began.
        promoted_at: when another node became primary; None if none did.
        redundant_at: when every standby streamed again; None if they did not.
        ended_at: when the clients were stopped. An outage that has not ended by then is counted up to this time.
        writers: clients that write to whichever server is the primary.
        transaction_writers: the writers that run multi-statement transactions; see `effects`.
        read: what each acknowledged transaction read, by its id.
        lists: the lists that transactions append to, as read back.
        balances: the balances of the two accounts that transactions change, as read back.
        pinned: the client that writes only to the old primary, if that accepts writes.
        scripts: clients that run the operator's SQL; haop does not know which rows they write.
        readers: clients that read from any server.
        idle: a client without a connection: its gaps measure stalls of haop itself.
        unexpected: rows that were read back, and that no client wrote.
        restoration: the result of the restore, in a restore drill.
    """

    old_primary: str = ""
    target: str = ""
    fails_over: bool = True
    witnesses: list[Source] = field(default_factory=list)
    doubts: list[str] = field(default_factory=list)
    cut_short: str = ""
    fault_at: float = 0.0
    promoted_at: float | None = None
    redundant_at: float | None = None
    ended_at: float = 0.0
    writers: list[Log] = field(default_factory=list)
    transaction_writers: list[Log] = field(default_factory=list)
    read: dict[int, Lists] = field(default_factory=dict)
    lists: Lists = field(default_factory=dict)
    balances: tuple[int, int] = (0, 0)
    pinned: Log = field(default_factory=lambda: Log("writer of the old primary"))
    scripts: list[Log] = field(default_factory=list)
    readers: list[Log] = field(default_factory=list)
    idle: Log = field(default_factory=lambda: Log("idle client"))
    unexpected: list[int] = field(default_factory=list)
    moments: list[ClusterEvent] = field(default_factory=list)
    pages: list[Page] = field(default_factory=list)
    write_targets: list[WriteTarget] = field(default_factory=list)
    restoration: Restoration | None = None

    @property
    def begun_at(self) -> float:
        return min((log.begun_at for log in self.writers if len(log)), default=self.fault_at)

    def acknowledged(self, *, except_by: str | None = None) -> int:
        """How many writes any server, or any but one, has acknowledged so far."""
        answers = [dict(log.answers) for log in self.writers]
        return sum(count for each in answers for node, count in each.items() if not except_by or node != except_by)

    def read_back(self, rows: Iterable[int], lists: Lists | None = None, balances: tuple[int, int] = (0, 0)) -> None:
        """Record the rows, lists and balances found on the new primary after it has replayed all WAL."""
        logs, self.lists, self.balances = [*self.writers, self.pinned], lists or {}, balances
        found = {*rows, *chain.from_iterable(self.lists.values())}
        self.unexpected.extend(row for row in sorted(found) if not any(log.read_back(row) for log in logs))


@dataclass(frozen=True, slots=True, kw_only=True)
class Restoration:
    """The result of a point-in-time restore to an LSN in the middle of the clients' writes."""

    backup: str
    expected: int  # rows that were acknowledged before that position
    missing: int  # expected rows that the restored copy lacks
    surplus: int  # restored rows whose write began after that position
    damage: str = ""  # corruption of the backup or of the restored indexes
    archive_lag_seconds: float = 0.0  # the span of writes that a loss of all nodes would have cost

    @property
    def problems(self) -> Iterator[str]:
        """The reasons why the restore failed verification."""
        if self.damage:
            yield self.damage
        if self.missing:
            yield f"the restored copy lacks {self.missing} of {self.expected} writes from before the target"
        if self.surplus:
            yield f"the restored copy has {self.surplus} writes from after the target"
