"""What a drill's clients have logged."""

from collections.abc import Sequence

from haop.drills.ledger import PACE_SECONDS, ClusterEvent, Ledger, Log, Outcome, Source

ACK, REFUSED, UNKNOWN = Outcome.ACKNOWLEDGED, Outcome.REFUSED, Outcome.INDETERMINATE
FAULT, END = 10.0, 13.5
PROVEN = [
    ClusterEvent(10.01, "is stopped", "db1", Source.RUNTIME),
    ClusterEvent(10.02, "stops answering", "db1", Source.OBSERVER),
]


def log(*spans: tuple[float, float, str], client: str = "writer 1", first: int = 1, step: int = 3) -> Log:
    """A client that succeeds at its pace during each span, on that node."""
    made = Log(client, first=first, step=step)
    for start, end, node in spans:
        for beat in range(round((end - start) / PACE_SECONDS)):
            begun = start + beat * PACE_SECONDS
            made.append(begun, begun + 0.001, ACK, node)
    return made


def usual(client: str = "writer 1", first: int = 1) -> Log:
    """Acknowledged by db1 until the fault, and by db2 from 0.3 s after it until the end."""
    return log((9.0, FAULT, "db1"), (10.3, END, "db2"), client=client, first=first)


def history(*writers: Log, lost: Sequence[int] = (), extra: Sequence[int] = (), **changes: object) -> Ledger:
    """Everything that was acknowledged survives, except what is named."""
    made = Ledger(
        old_primary="db1",
        target="db1",
        witnesses=[Source.RUNTIME, Source.OBSERVER],
        fault_at=FAULT,
        promoted_at=10.2,
        redundant_at=13.0,
        ended_at=END,
    )
    made.writers, made.readers, made.moments = [*writers], [log((9.0, END, "db2"), client="reader")], [*PROVEN]
    made.pinned = Log(made.pinned.client, first=3, step=3)
    made.idle = log((9.0, END, ""), client="haop itself")
    for name, value in changes.items():
        setattr(made, name, value)
    rows = {write.id for each in (*writers, made.pinned) for write in each if write.outcome is ACK}
    made.read_back(sorted((rows - set(lost)) | set(extra)))
    return made
