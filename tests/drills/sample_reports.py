"""Reports of drills with made-up measurements."""

from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from haop.drills.measure import Measurement, Result, Verdict
from haop.drills.report import NOTES, Application, Event, Promoter, Report

MEASURED = Measurement(
    write_recovery_seconds=0.25,
    longest_write_gap_seconds=0.3,
    read_recovery_seconds=0.0,
    redundancy_seconds=2.5,
    acknowledged_before_fault=400,
    acknowledged_writes=1200,
    indeterminate_writes=2,
    refused_writes=7,
    lost=(),
    recovered=(401,),
    unexpected=(),
    old_primary=(),
)
SETTINGS = {
    "postgres": "18.6",
    "engine": "streaming",
    "runtime": "local",
    "durability": "async",
    "objectives": {"write_recovery_seconds": 5.0, "read_recovery_seconds": 1.0, "lost_writes": 0},
}


def report(minute: int = 15, **changes: Any) -> Report:
    values: dict[str, Any] = {
        "id": f"20260131T09{minute:02}00-failover-kill",
        "at": datetime(2026, 1, 31, 9, minute, tzinfo=UTC),
        "cluster": "shop",
        "fault": "kill",
        "old_primary": "db1",
        "new_primary": "db2",
        "measured": MEASURED,
        "verdict": Verdict(Result.PASSED),
        "events": (Event(0.0, "kill", "db1"), Event(0.25, "first surviving write")),
        "buckets": (0, 3, 5),
        "bucket_span": (-1.0, 2.0),
        "settings": SETTINGS,
        "promoted_by": Promoter.DRILL,
        "note": NOTES[Promoter.DRILL],
    }
    return Report(**{**values, **changes})


LOSSY = report(
    20,
    measured=replace(MEASURED, lost=(1, 2, 3), write_recovery_seconds=None, redundancy_seconds=None),
    verdict=Verdict(Result.MISSED, ("3 acknowledged writes lost; the objective is 0",)),
    new_primary=None,
)
SEEN = Application(
    reads=500,
    failed_reads=0,
    read_recovery_seconds=0.0,
    writes=400,
    failed_writes=9,
    write_recovery_seconds=1.75,
    longest_write_gap_seconds=1.8,
    slowest_seconds=0.5,
    cause="unknown",
)
