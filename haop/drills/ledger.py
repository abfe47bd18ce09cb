"""The ledger: every client operation and cluster event of a drill, its file format, and the transaction checks.

All times are seconds of the monotonic clock. Operations are stored in columns, not objects: ten million need 250 MB.
The ledger is saved as gzip-compressed JSON lines, so that a drill can be evaluated again.
"""

import gzip
import json
import math
import zlib
from array import array
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from enum import StrEnum
from io import BytesIO
from itertools import chain, combinations, compress, count
from operator import and_
from pathlib import Path
from typing import Any, NamedTuple
from zlib import crc32

from haop.errors import HaopError
from haop.system import state_file

SCHEMA = "haop.drill.ledger/2"
_PLAIN_FIELDS = (
    "old_primary",
    "target",
    "fails_over",
    "fault_at",
    "cut_short",
    "promoted_at",
    "redundant_at",
    "ended_at",
    "unexpected",
    "balances",
    "doubts",
)

TRANSACTION_PACE_SECONDS = 0.02
_MAX_IMBALANCE = 10**9
_IDS_PER_LIST_GROUP = 320  # ids that share three lists; longer lists would take too long to read


class Outcome(StrEnum):
    """Acknowledged: committed. Refused: certainly not committed. Indeterminate: the response was lost."""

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
        chosen = map(and_, acknowledged, self._survived) if surviving else acknowledged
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
    restoration: "Restoration | None" = None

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


def store(path: Path, ledger: Ledger) -> None:
    """Write the ledger atomically.

    The first line has everything but the operations. Each client follows with a header line and one line per
    operation: begun, ended, outcome, server, error, whether the row was read back, LSN.
    """
    packed = BytesIO()
    with gzip.GzipFile(fileobj=packed, mode="wb", compresslevel=6, mtime=0) as file:
        for line in _encode(ledger):
            file.write(json.dumps(line, separators=(",", ":")).encode() + b"\n")
    state_file.replace(path, packed.getvalue(), mode=0o600)  # contains the bodies of failed pages


def load(path: Path) -> Ledger:
    """Read a stored ledger.

    Raises:
        HaopError: the file is missing or corrupt.
    """
    try:
        with gzip.open(path, "rt", encoding="utf-8") as file:
            return _decode(map(json.loads, file))
    except (
        OSError,
        EOFError,
        zlib.error,
        ValueError,
        TypeError,
        AttributeError,
        LookupError,
        ArithmeticError,
        StopIteration,
        RecursionError,
    ) as error:
        reason = getattr(error, "strerror", None) or "it is damaged"
        raise HaopError(f"cannot read the drill's history {path}: {reason}") from error


def _encode(ledger: Ledger) -> Iterator[Any]:
    yield {
        "schema": SCHEMA,
        **{name: getattr(ledger, name) for name in _PLAIN_FIELDS},
        "witnesses": ledger.witnesses,
        "moments": [asdict(moment) for moment in ledger.moments],
        "pages": [asdict(page) for page in ledger.pages],
        "write_targets": [asdict(target) for target in ledger.write_targets],
        "lists": ledger.lists,
        "read": ledger.read,
    }
    for role, logs in _logs_by_role(ledger).items():
        for log in logs:
            yield {"client": log.client, "role": role, "ids": log.ids, "pace": log.pace}
            for each in log:
                times = round(each.begun, 6), round(each.ended, 6)
                yield [*times, each.outcome, each.node, each.error, int(each.survived), each.lsn]


def _logs_by_role(ledger: Ledger) -> dict[str, list[Log]]:
    rows = [log for log in ledger.writers if log not in ledger.transaction_writers]
    return {
        "writer": rows,
        "transaction writer": ledger.transaction_writers,
        "pinned": [ledger.pinned],
        "reader": ledger.readers,
        "idle": [ledger.idle],
        "script": ledger.scripts,
    }


def _decode(lines: Iterator[Any]) -> Ledger:
    first = next(lines)
    if first["schema"] != SCHEMA:
        raise ValueError(first["schema"])
    for name in ("fault_at", "ended_at"):
        float(first[name])
    ledger = Ledger(
        witnesses=[Source(each) for each in first["witnesses"]],
        **{name: first[name] for name in _PLAIN_FIELDS},
        moments=[ClusterEvent(**{**moment, "source": Source(moment["source"])}) for moment in first["moments"]],
        pages=[Page(**page) for page in first["pages"]],
        write_targets=[WriteTarget(**target) for target in first["write_targets"]],
        lists=_lists(first["lists"]),
        read={int(number): _lists(lists) for number, lists in first["read"].items()},
    )
    logs: dict[str, list[Log]] = {role: [] for role in _logs_by_role(ledger)}
    for line in lines:
        if isinstance(line, dict):
            log = Log(line["client"], first=line["ids"][0], step=line["ids"][1], pace=line["pace"])
            logs[line["role"]].append(log)
            continue
        begun, ended, outcome, node, error, survived, lsn = line
        row = log.next_id
        log.append(begun, ended, Outcome(outcome), node, error, lsn=lsn)
        if survived:
            log.read_back(row)
    ledger.transaction_writers, ledger.readers = logs["transaction writer"], logs["reader"]
    ledger.writers, ledger.scripts = [*logs["writer"], *ledger.transaction_writers], logs["script"]
    [ledger.pinned], [ledger.idle] = logs["pinned"], logs["idle"]
    return ledger


def _lists(document: dict[str, list[int]]) -> Lists:
    """JSON object keys are strings; convert them back to integers."""
    return {int(number): tuple(items) for number, items in document.items()}


@dataclass(frozen=True, slots=True)
class Effects:
    """Transaction anomalies: the ids of the affected transactions."""

    duplicate: tuple[int, ...] = ()  # twice in a list
    torn: tuple[int, ...] = ()  # in one list, and not in the other
    reordered: tuple[int, ...] = ()  # moved since its client read it, or ahead of one that committed before it began
    unbalanced: int = 0  # difference between the number of transfers and of transactions


def lists_of(number: int) -> tuple[int, int]:
    """The two lists that a transaction appends to, in the order in which it locks them."""
    first = number // _IDS_PER_LIST_GROUP * 3
    pairs = tuple(combinations(range(first, first + 3), 2))
    return pairs[crc32(number.to_bytes(8)) % 3]  # hashed, since a client's ids have a fixed stride


def effects(ledger: Ledger) -> Effects:
    """Find anomalies: compare the lists and balances read back with the results that the clients received.

    Each transaction appends its id to two lists, and transfers 1 from one account to another. Lists keep their order,
    so they reveal more than rows do: a transaction that was applied twice, in part, or out of order.
    """
    occurrences: defaultdict[int, Counter[int]] = defaultdict(Counter)
    for name, items in ledger.lists.items():
        for item in items:
            occurrences[item][name] += 1
    known = {each.id: each for log in ledger.transaction_writers for each in log if each.id in occurrences}
    reordered = {item for name, items in ledger.lists.items() for item in _reordered(name, items, known, ledger.read)}
    duplicate = {item for item, found in occurrences.items() if max(found.values()) > 1}
    debit, credit = ledger.balances
    return Effects(
        duplicate=tuple(sorted(duplicate)),
        torn=tuple(sorted(item for item, found in occurrences.items() if found.keys() != {*lists_of(item)})),
        reordered=tuple(sorted(reordered - duplicate)),
        unbalanced=min(max(abs(debit + credit), abs(credit - len(occurrences))), _MAX_IMBALANCE),
    )


def _reordered(name: int, items: Iterable[int], known: dict[int, Operation], read: dict[int, Lists]) -> Iterable[int]:
    items = tuple(items)
    earliest = math.inf  # the earliest acknowledgement among the later entries
    for index in reversed(range(len(items))):
        if not (each := known.get(items[index])):
            continue
        seen = read.get(each.id, {}).get(name)
        if earliest < each.begun or (seen is not None and tuple(seen) != items[: index + 1]):
            yield each.id
        if each.outcome is Outcome.ACKNOWLEDGED:
            earliest = min(earliest, each.ended)
