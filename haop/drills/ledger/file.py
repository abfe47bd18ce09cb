"""The file of a ledger: gzip-compressed JSON lines, from which a drill can be evaluated again."""

import gzip
import json
import zlib
from collections.abc import Iterator
from dataclasses import asdict
from io import BytesIO
from pathlib import Path
from typing import Any

from haop.core.state import mirror
from haop.drills.ledger.records import ClusterEvent, Ledger, Lists, Log, Outcome, Page, Source, WriteTarget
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
    mirror.copy_or_warn(path)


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
    """Convert the keys of the stored lists back to integers: JSON's keys are strings."""
    return {int(number): tuple(items) for number, items in document.items()}
