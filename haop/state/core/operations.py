"""The records of commands: their lock, the audit trail, and the operation in progress."""

from typing import Any

from haop.state.record import Deleted, Entry, Kind, Location, Record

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
    about="WAL that a rewind or a rebuild has discarded; see `haop salvage`.",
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
