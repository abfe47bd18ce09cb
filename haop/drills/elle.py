"""The transactions of a drill in the form that Elle reads, a checker for the isolation of transactions.

One operation a line, in EDN. Its command line, elle-cli, calls this model `list-append`. Format:
https://github.com/ligurio/elle-cli
"""

from collections.abc import Iterator, Mapping, Sequence
from operator import itemgetter

from haop.drills.ledger import Ledger, Outcome
from haop.drills.transactions import lists_of

_TYPES: Mapping[Outcome, str] = {
    Outcome.ACKNOWLEDGED: "ok",
    Outcome.REFUSED: "fail",
    Outcome.INDETERMINATE: "info",
}


def history(ledger: Ledger) -> Iterator[str]:
    """The lines, in the order of time; at the end one more client reads all lists."""
    events: list[tuple[float, str, int, str]] = []  # when, what, by which process, its value
    for process, log in enumerate(ledger.transaction_writers):
        for each in log:
            asked = _value(each.id, dict.fromkeys(lists_of(each.id)))
            events.append((each.begun, "invoke", process, asked))
            answered = _value(each.id, ledger.read.get(each.id, {})) if each.outcome is Outcome.ACKNOWLEDGED else asked
            events.append((each.ended, _TYPES[each.outcome], process, answered))
            if each.outcome is Outcome.INDETERMINATE:  # this process may still be busy: another one goes on
                process += len(ledger.transaction_writers)  # noqa: PLW2901
    last = max((process for _, _, process, _ in events), default=0) + 1
    events.sort(key=itemgetter(0))
    events.append((ledger.ended_at, "invoke", last, _value(None, dict.fromkeys(ledger.lists))))
    events.append((ledger.ended_at, "ok", last, _value(None, ledger.lists)))
    for index, (at, kind, process, value) in enumerate(events):
        nanoseconds = round((at - ledger.begun_at) * 1e9)
        yield f"{{:index {index} :time {nanoseconds} :type :{kind} :process {process} :f :txn :value [{value}]}}"


def _value(number: int | None, lists: Mapping[int, Sequence[int] | None]) -> str:
    """Append a number to lists, if there is one, and read them. None: not known yet."""
    parts = []
    for name, items in lists.items():
        if number is not None:
            parts.append(f"[:append {name} {number}]")
        read = "nil" if items is None else f"[{' '.join(map(str, items))}]"
        parts.append(f"[:r {name} {read}]")
    return " ".join(parts)
