"""The ledger of a drill: `records` has what happened, `file` stores it, `anomalies` checks its transactions."""

from haop.drills.ledger.anomalies import Effects, effects, lists_of
from haop.drills.ledger.file import load, store
from haop.drills.ledger.records import (
    PACE_SECONDS,
    TRANSACTION_PACE_SECONDS,
    ClusterEvent,
    Ledger,
    Log,
    Operation,
    Outcome,
    Page,
    Restoration,
    Source,
    WriteTarget,
)

__all__ = [
    "PACE_SECONDS",
    "TRANSACTION_PACE_SECONDS",
    "ClusterEvent",
    "Effects",
    "Ledger",
    "Log",
    "Operation",
    "Outcome",
    "Page",
    "Restoration",
    "Source",
    "WriteTarget",
    "effects",
    "lists_of",
    "load",
    "store",
]
