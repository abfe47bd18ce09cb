"""Finds transactions that were applied twice, in part, or out of order. Pure."""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import combinations
from zlib import crc32

from haop.drills.ledger.records import Ledger, Lists, Operation, Outcome

_MAX_IMBALANCE = 10**9
_IDS_PER_LIST_GROUP = 320  # ids that share three lists; longer lists would take too long to read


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
