"""The records of operations: the command lock, the operation in progress, the audit trail, and their other results."""

from dataclasses import dataclass
from typing import Any

from haop.core.state.record import Deleted, Entry, Kind, Location, Record
from haop.model.hint import Hint, only_up

TRENDS = Record(
    "trends.json",
    list[dict[str, Any]],
    about="Recent samples of disks and counters, for the findings that need a rate.",
    deleted=Deleted.WITH_DATA,
    durable=False,
)
UPGRADE_BEGUN = Record(
    "upgrade-begun",
    bytes,
    about="Over hosts: a marker that this folder has begun the upgrade that excludes the other operators.",
    location=Location.PROJECT,
)
DRILLS = Entry("drills", about="The results of drills.", kind=Kind.FOLDER, deleted=Deleted.BY_USER, linked=True)
SALVAGE = Entry(
    "salvage",
    about="WAL that a rewind or a rebuild has discarded; see `haop salvage list`.",
    kind=Kind.TREE,
    deleted=Deleted.BY_USER,
    secret=True,
    linked=True,
)
SALVAGE_LOCK = Entry(
    "collecting", about="A command or the guard holds it while it collects discarded WAL from a node.", kind=Kind.LOCK
)
EVENTS = Entry("events.jsonl", about="The audit trail; see `haop events`.", deleted=Deleted.BY_USER, linked=True)
ROTATED_EVENTS = Entry("events.jsonl.1", about="The audit trail before its last rotation.")
PERMANENT_EVENTS = Entry("events.jsonl.2", about="The older events that explain an incident.", deleted=Deleted.BY_USER)
COMMAND_LOCK = Entry("lock", about="The command that changes the cluster holds it.", kind=Kind.LOCK)

UNKNOWN = "unknown"
ALERT_DRILL = "drill alert"  # the prefix of an alert drill's action


@dataclass(frozen=True, slots=True, kw_only=True)
class Intent:
    """An operation in progress."""

    action: str  # "drill failover kill", "switchover"
    node: str  # the affected primary
    at: str  # ISO 8601, UTC
    fault: str | None = None  # the fault that a drill injects; None before the injection
    pid: int | None = None  # of the process that began it
    process: str | None = None  # its `pids.identity`

    @property
    def summary(self) -> str:
        """The operation, its node and its start time, for a message."""
        if self.node == UNKNOWN:
            return self.action
        # An alert drill may affect another node.
        target = "" if self.action.startswith(ALERT_DRILL) else f" of {self.node}"
        when = self.at.replace("T", " ").partition(".")[0]
        return f"{self.action}{target}, started at {when}" + (" UTC" if when != self.at else "")

    @property
    def remedy(self) -> str:
        """The command that completes or undoes the operation."""
        return Hint("haop drill heal", "drill") if self.is_drill else only_up()

    @property
    def is_drill(self) -> bool:
        return self.action.startswith("drill")


INTENT = Record(
    "open.json",
    Intent,
    about="The switchover, failover or drill that has begun, until redundancy is restored.",
    deleted=Deleted.WITH_DATA,
    repair=only_up("repair the cluster"),
    reserved=True,
    indented=True,
)
