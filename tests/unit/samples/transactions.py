"""A serial history of transactions."""

from collections import defaultdict

from haop.drills.ledger import Ledger, Log, Outcome, lists_of

Lists = dict[int, list[int]]


def serial(outcomes: list[Outcome]) -> tuple[Ledger, Lists]:
    """Two clients whose transactions ran one after the other; those without an answer took effect."""
    logs = [Log("writer 1 (transactions)", step=3), Log("writer 2 (transactions)", first=2, step=3)]
    ledger, lists = Ledger(transaction_writers=logs, writers=logs), defaultdict[int, list[int]](list)
    for place, outcome in enumerate(outcomes):
        log = logs[place % 2]
        if outcome is not Outcome.REFUSED:
            for name in lists_of(log.next_id):
                lists[name].append(log.next_id)
            if outcome is Outcome.ACKNOWLEDGED:
                ledger.read[log.next_id] = {name: tuple(lists[name]) for name in lists_of(log.next_id)}
        log.append(place, place + 0.5, outcome)
    return ledger, dict(lists)
