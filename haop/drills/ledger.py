"""The history of a drill, as its clients saw it. Judgement comes later. All times are seconds of the monotonic clock.

A client's operations are columns instead of objects: ten million of them need 250 MB.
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
_PLAIN = (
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
_MOST = 10**9
_SPAN = 320  # ids that share three lists; longer lists would take too long to read


class Outcome(StrEnum):
    """Acknowledged: done. Refused: certainly not done. Indeterminate: the answer was lost."""

    ACKNOWLEDGED = "acknowledged"
    REFUSED = "refused"
    INDETERMINATE = "indeterminate"


_OUTCOMES = tuple(Outcome)
_IS_ACKNOWLEDGED = bytes(each == _OUTCOMES.index(Outcome.ACKNOWLEDGED) for each in range(256))
_MOST_TEXTS = 2**16
PACE_SECONDS = 0.005  # between two operations of a client


class Operation(NamedTuple):
    """One attempt to write or read a row."""

    id: int  # of the row that it writes
    begun: float
    ended: float
    outcome: Outcome
    node: str | None  # the server that answered, by its own word
    error: str | None
    survived: bool  # whether the row was read back; False for reads
    lsn: int = 0  # a position in the WAL directly after the row; 0 if unknown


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
        self._texts: list[str | None] = [None]
        self._numbers: dict[str | None, int] = {None: 0}
        self._survived = bytearray()
        self._outcomes = bytearray()

    def __len__(self) -> int:
        return len(self._outcomes)

    @property
    def begun_at(self) -> float:
        """When the first operation began."""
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
        """Add the next operation."""
        self._begun.append(begun)
        self._ended.append(ended)
        self._lsns.append(lsn)
        self._nodes.append(self._number(node))
        self._errors.append(self._number(error))
        self._survived.append(False)
        self._outcomes.append(_OUTCOMES.index(outcome))  # the last: it completes the operation for readers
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
        texts = self._texts.__getitem__
        outcomes, survived = map(_OUTCOMES.__getitem__, self._outcomes), map(bool, self._survived)
        nodes, errors = map(texts, self._nodes), map(texts, self._errors)
        columns = count(*self.ids), self._begun, self._ended, outcomes, nodes, errors, survived, self._lsns
        return map(Operation._make, zip(*columns, strict=False))  # the ids do not end

    def successes(self, *, kept: bool) -> Iterator[tuple[float, float]]:
        """When each acknowledged operation began and ended; with `kept`, only of rows that survived."""
        acknowledged = self._outcomes.translate(_IS_ACKNOWLEDGED)
        chosen = map(and_, acknowledged, self._survived) if kept else acknowledged
        return compress(zip(self._begun, self._ended, strict=False), chosen)

    def _number(self, text: str | None) -> int:
        """A number for a text; a server that sends ever new ones gets the same for the rest."""
        if text not in self._numbers:
            if len(self._texts) == _MOST_TEXTS:
                return _MOST_TEXTS - 1
            self._texts.append(text)
            self._numbers[text] = len(self._numbers)
        return self._numbers[text]


class Source(StrEnum):
    """Who says that something happened."""

    DRILL = "drill"  # haop, which did it
    RUNTIME = "runtime"
    SERVER = "server"
    GUARD = "guard"
    NETWORK = "network"  # between the clients of the drill and the servers
    OBSERVER = "observer"  # connects to each server, and asks for its role


@dataclass(frozen=True, slots=True)
class Moment:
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
        """Whether the request succeeded."""
        return self.status is not None and 200 <= self.status < 400


@dataclass(frozen=True, slots=True)
class WriteTarget:
    """The node that the application reports to write to."""

    at: float
    address: str  # host and port, as the application has them


Lists = Mapping[int, Sequence[int]]  # the ids of transactions, in lists that have numbers


@dataclass(slots=True)
class Ledger:
    """The history of one drill; appending to a list is safe from any thread.

    Attributes:
        old_primary: the primary before the drill.
        target: the node that the drill breaks; mostly the same.
        fails_over: whether another node was to replace the primary.
        witnesses: who must have noticed the fault.
        doubts: why it is not certain that the fault happened as intended.
        cut_short: why the drill was ended before the cluster had reacted; empty: it was not.
        fault_at: when the fault began.
        promoted_at: when another node became primary; None if none did.
        redundant_at: when every standby streamed again; None if they did not.
        ended_at: when the clients were told to stop. What has not succeeded by then has failed until then.
        writers: clients that write to whichever server is the primary.
        transaction_writers: those of them whose writes are transactions; see `transactions`.
        read: what each acknowledged transaction read, by its id.
        lists: the lists that transactions append to, as read back.
        balances: those of the two accounts that transactions change, as read back.
        pinned: the client that writes only to the old primary, if that accepts writes.
        scripts: clients that run statements of the operator; nobody knows which rows they write.
        readers: clients that read from any server.
        idle: a client that asks no server: its pauses are those of haop itself.
        unexpected: rows that were read back, and that no client wrote.
        restoration: what a restore has shown, if the drill is one.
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
    moments: list[Moment] = field(default_factory=list)
    pages: list[Page] = field(default_factory=list)
    write_targets: list[WriteTarget] = field(default_factory=list)
    restoration: "Restoration | None" = None

    @property
    def begun_at(self) -> float:
        """When the first client began."""
        return min((log.begun_at for log in self.writers if len(log)), default=self.fault_at)

    def acknowledged(self, *, except_by: str | None = None) -> int:
        """How many writes any server, or any but one, has acknowledged so far."""
        answers = [dict(log.answers) for log in self.writers]
        return sum(count for each in answers for node, count in each.items() if not except_by or node != except_by)

    def read_back(self, rows: Iterable[int], lists: Lists | None = None, balances: tuple[int, int] = (0, 0)) -> None:
        """Keep what exists on the new primary once it has replayed all WAL."""
        logs, self.lists, self.balances = [*self.writers, self.pinned], lists or {}, balances
        found = {*rows, *chain.from_iterable(self.lists.values())}
        self.unexpected.extend(row for row in sorted(found) if not any(log.read_back(row) for log in logs))


@dataclass(frozen=True, slots=True, kw_only=True)
class Restoration:
    """A restore during a drill, to a position in the middle of the clients' writes."""

    backup: str
    expected: int  # rows that were acknowledged before that position
    missing: int  # of these
    surplus: int  # rows that were begun after it
    damage: str = ""  # of the backup, or of the copy's indexes
    archive_lag_seconds: float = 0.0  # how much of the newest writes a loss of all nodes would have cost

    @property
    def problems(self) -> Iterator[str]:
        """Why backups do not keep what they promise."""
        if self.damage:
            yield self.damage
        if self.missing:
            yield f"the restored copy lacks {self.missing} of {self.expected} writes from before the target"
        if self.surplus:
            yield f"the restored copy has {self.surplus} writes from after the target"


# Stores the whole history of a drill, so that it can be judged again: JSON lines, compressed with gzip.
#
# The first line has everything but the operations. Then follows each client, and after it a line for each operation:
# begun, ended, outcome, server, error, whether the row was read back, position in the WAL.


def store(path: Path, ledger: Ledger) -> None:
    """Write the history atomically."""
    packed = BytesIO()
    with gzip.GzipFile(fileobj=packed, mode="wb", compresslevel=6, mtime=0) as file:
        for line in _lines(ledger):
            file.write(json.dumps(line, separators=(",", ":")).encode() + b"\n")
    state_file.replace(path, packed.getvalue(), mode=0o600)  # it has the texts of failed pages


def load(path: Path) -> Ledger:
    """The stored history.

    Raises:
        HaopError: there is none, or it is damaged.
    """
    try:
        with gzip.open(path, "rt", encoding="utf-8") as file:
            return _ledger(map(json.loads, file))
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


def _lines(ledger: Ledger) -> Iterator[Any]:
    yield {
        "schema": SCHEMA,
        **{name: getattr(ledger, name) for name in _PLAIN},
        "witnesses": ledger.witnesses,
        "moments": [asdict(moment) for moment in ledger.moments],
        "pages": [asdict(page) for page in ledger.pages],
        "write_targets": [asdict(target) for target in ledger.write_targets],
        "lists": ledger.lists,
        "read": ledger.read,
    }
    for role, logs in _roles(ledger).items():
        for log in logs:
            yield {"client": log.client, "role": role, "ids": log.ids, "pace": log.pace}
            for each in log:
                times = round(each.begun, 6), round(each.ended, 6)
                yield [*times, each.outcome, each.node, each.error, int(each.survived), each.lsn]


def _roles(ledger: Ledger) -> dict[str, list[Log]]:
    rows = [log for log in ledger.writers if log not in ledger.transaction_writers]
    return {
        "writer": rows,
        "transaction writer": ledger.transaction_writers,
        "pinned": [ledger.pinned],
        "reader": ledger.readers,
        "idle": [ledger.idle],
        "script": ledger.scripts,
    }


def _ledger(lines: Iterator[Any]) -> Ledger:
    first = next(lines)
    if first["schema"] != SCHEMA:
        raise ValueError(first["schema"])
    for name in ("fault_at", "ended_at"):
        float(first[name])
    ledger = Ledger(
        witnesses=[Source(each) for each in first["witnesses"]],
        **{name: first[name] for name in _PLAIN},
        moments=[Moment(**{**moment, "source": Source(moment["source"])}) for moment in first["moments"]],
        pages=[Page(**page) for page in first["pages"]],
        write_targets=[WriteTarget(**target) for target in first["write_targets"]],
        lists=_lists(first["lists"]),
        read={int(number): _lists(lists) for number, lists in first["read"].items()},
    )
    logs: dict[str, list[Log]] = {role: [] for role in _roles(ledger)}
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
    """JSON has only texts as keys."""
    return {int(number): tuple(items) for number, items in document.items()}


# Transactions of a drill's clients, and whether their effects are those of transactions. Pure.
#
# Each transaction appends its id to two lists, and transfers 1 from one account to another. Lists keep the order, so
# they show more than rows do: a transaction that was applied twice, in part, or out of order.


class Effects(NamedTuple):
    """The ids of transactions with wrong effects."""

    duplicate: tuple[int, ...] = ()  # twice in a list
    torn: tuple[int, ...] = ()  # in one list, and not in the other
    reordered: tuple[int, ...] = ()  # not where its client saw it, or before one that had ended when it began
    unbalanced: int = 0  # how many transfers there are more, or fewer, than transactions


def lists_of(number: int) -> tuple[int, int]:
    """The two lists that a transaction appends to, in the order in which it locks them."""
    first = number // _SPAN * 3
    pairs = tuple(combinations(range(first, first + 3), 2))
    return pairs[crc32(number.to_bytes(8)) % 3]  # clients have ids at equal distances, and each shall use all pairs


def effects(ledger: Ledger) -> Effects:
    """Compare what was read back with what the clients were told."""
    places: defaultdict[int, Counter[int]] = defaultdict(Counter)
    for name, items in ledger.lists.items():
        for item in items:
            places[item][name] += 1
    known = {each.id: each for log in ledger.transaction_writers for each in log if each.id in places}
    moved = {item for name, items in ledger.lists.items() for item in _moved(name, items, known, ledger.read)}
    duplicate = {item for item, found in places.items() if max(found.values()) > 1}
    debit, credit = ledger.balances
    return Effects(
        duplicate=tuple(sorted(duplicate)),
        torn=tuple(sorted(item for item, found in places.items() if found.keys() != {*lists_of(item)})),
        reordered=tuple(sorted(moved - duplicate)),
        unbalanced=min(max(abs(debit + credit), abs(credit - len(places))), _MOST),
    )


def _moved(name: int, items: Iterable[int], known: dict[int, Operation], read: dict[int, Lists]) -> Iterable[int]:
    items = tuple(items)
    earliest = math.inf  # when the first of the later ones was acknowledged
    for place in reversed(range(len(items))):
        if not (each := known.get(items[place])):
            continue
        seen = read.get(each.id, {}).get(name)
        if earliest < each.begun or (seen is not None and tuple(seen) != items[: place + 1]):
            yield each.id
        if each.outcome is Outcome.ACKNOWLEDGED:
            earliest = min(earliest, each.ended)
