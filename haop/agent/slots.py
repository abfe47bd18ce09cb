"""Makes logical replication slots follow the primary, and records those that did not.

PostgreSQL 17 copies a slot to the standbys, but only if its consumer asked for that, and only while several settings
agree with the roles of the nodes. `SlotSync` sees to both. The guard, the watcher of each host and some commands run
it; several may do so at once.

The record of the slots is the comment on the replication role: so a promoted standby has it, for every operator.
"""

import json
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Self, TypedDict, TypeVar

import psycopg
from psycopg import sql
from psycopg.abc import PQGen
from psycopg.rows import TupleRow

from haop.agent import maintenance

T = TypeVar("T")

INTERVAL_SECONDS = 1.0
WAIT_SETTING = "synchronized_standby_slots"
# What commits wait for in strict mode while no standby is known: with Patroni 5, and until its restart with Patroni 4.
_NO_STANDBY = ("__patroni_strict_sync_replica_placeholder__", "*")
_ANSWER_SECONDS = 3.0
# A standby looks for slots only every 30 s while none changes. It is woken for so many syncs.
_WAKING_SYNCS = 30
# Writing the record takes a transaction ID. A standby that has replayed it cannot copy a new slot until the consumer
# has read further; so the copy gets a head start.
_HEAD_START_SYNCS = 4

STAYED = "stayed behind on the former primary"
AHEAD = "may have sent changes that the promoted standby never had"

# Temporary slots end with their session, and those of a subscription's first copy with that copy.
_SERVER = r"""
SELECT jsonb_build_object(
    'standby', pg_is_in_recovery(),
    'system', (SELECT system_identifier::text FROM pg_control_system()),
    'timeline', timeline,
    'history', pg_read_file('pg_wal/' || timeline || '.history', 0, 1048576, true),
    'waits_for', current_setting('synchronized_standby_slots', true),
    'commits_wait_for', current_setting('synchronous_standby_names'),
    'record', (SELECT shobj_description(oid, 'pg_authid') FROM pg_roles WHERE rolname = %s),
    'streaming', array(
        SELECT slot_name FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid
        WHERE slot_type = 'physical' AND state = 'streaming'),
    'slots', array(
        SELECT to_jsonb(slot) || jsonb_build_object('sent', greatest(confirmed_flush_lsn, sent_lsn))
        FROM pg_replication_slots AS slot LEFT JOIN pg_stat_replication ON pid = active_pid
        WHERE slot_type = 'logical' AND NOT temporary AND confirmed_flush_lsn IS NOT NULL
            AND slot_name !~ '^pg_\d+_sync_\d+_\d+$'
        ORDER BY slot_name))
FROM (SELECT CASE WHEN NOT pg_is_in_recovery() THEN left(pg_walfile_name(pg_current_wal_insert_lsn()), 8) END)
    AS own (timeline)
"""


class Node(TypedDict):
    """A node of the cluster."""

    slot: str  # its physical slot on the primary
    login: dict[str, Any]  # libpq's parameters for a superuser


class Settings(TypedDict):
    """What a `SlotSync` needs to know; a part of watch.json."""

    nodes: dict[str, Node]
    role: str  # the replication role
    sets_waiting: bool  # false if haop.toml has its own synchronized_standby_slots


@dataclass(frozen=True, slots=True, kw_only=True)
class Slot:
    """A logical slot."""

    reader: int | None = None  # the process that uses it
    failover: bool = False  # standbys are to copy it
    synced: bool = False  # it is, or once was, such a copy
    valid: bool = True
    sent: int = 0  # the WAL position up to which its consumer has got changes


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """The slots that the primary of a timeline has, and the losses that no operator has acknowledged."""

    timeline: str = ""
    slots: list[str] = field(default_factory=list)
    lost: dict[str, str] = field(default_factory=dict)  # what has happened to each slot

    @classmethod
    def parse(cls, comment: str | None) -> Self:
        try:
            return cls(**json.loads(comment or "")["haop"])
        except (ValueError, TypeError, KeyError):
            return cls()


@dataclass(frozen=True, slots=True, kw_only=True)
class Server:
    """What a node says about its logical slots."""

    name: str
    standby: bool = False
    timeline: str = ""  # of a primary: the system identifier and the number
    forks: Mapping[str, int] = field(default_factory=dict)  # where each earlier timeline ended
    slots: Mapping[str, Slot] = field(default_factory=dict)
    streaming: frozenset[str] = frozenset()  # the physical slots whose standbys have caught up
    waits_for: frozenset[str] | None = None  # the physical slots for which consumers wait; None before PostgreSQL 17
    commits_wait_for: frozenset[str] = frozenset()  # the words of synchronous_standby_names
    record: Record = field(default_factory=Record)

    @property
    def valid_slots(self) -> list[str]:
        return [name for name, slot in self.slots.items() if slot.valid]

    def has_copy(self, name: str) -> bool:
        """Return whether the node has a synchronized copy of the slot that outlasts a promotion."""
        return name in self.slots and self.slots[name].synced and self.slots[name].valid


def only_primary(servers: Mapping[str, Server]) -> Server | None:
    primaries = [server for server in servers.values() if not server.standby]
    return primaries[0] if len(primaries) == 1 else None


def next_record(primary: Server, before: Server | None = None, own_slot: str = "") -> Record:
    """Return the record that the primary should store: its valid slots, and the slots lost in promotions.

    Args:
        primary: the current primary.
        before: the primary as it was last seen, which may be another node.
        own_slot: the physical slot that the current primary had as a standby.
    """
    record, lost = primary.record, dict(primary.record.lost)
    if record.timeline != primary.timeline:
        # A slot of the same name that is no copy was made anew, and lacks the changes in between.
        lost |= {name: STAYED for name in record.slots if not primary.has_copy(name)}
    if before and (fork := primary.forks.get(before.timeline)) is not None:
        has_waited = own_slot in (before.waits_for or ())
        for name in before.valid_slots:
            slot = before.slots[name]
            if not primary.has_copy(name):
                lost[name] = STAYED
            elif slot.sent > fork or (slot.reader and not has_waited):
                lost[name] = AHEAD
    slots = primary.valid_slots
    return Record(timeline=primary.timeline, slots=slots, lost=lost) if slots or lost else Record()


def standbys_to_wait_for(server: Server, slots: Mapping[str, str]) -> frozenset[str]:
    """The physical slots for which consumers should wait; `slots` has that of each node.

    A consumer must get no change that a failover could undo. But it waits for every slot that is named, so a standby
    that does not stream is left out; unless commits wait, too: then the primary may be the one that is cut off.
    """
    if server.standby or not server.slots:
        return frozenset()
    streaming = server.streaming & {*slots.values()}
    if not streaming and server.commits_wait_for & {*slots, *_NO_STANDBY}:
        others = frozenset(slots.values()) - {slots[server.name]}
        return others & (server.waits_for or frozenset()) or others
    return streaming


def stale_slots(standby: Server) -> list[str]:
    """The slots that a standby has from its time as primary. They retain WAL, and no copy can take their names."""
    known = {*standby.record.slots, *standby.record.lost}  # since 16, consumers may have others on a standby
    return [
        name
        for name, slot in standby.slots.items()
        if not slot.synced and (slot.failover or (name in known and not slot.reader))
    ]


def advances(primary: Server, standbys: list[Server]) -> dict[str, int]:
    """Idle slots of a promoted standby whose consumers have confirmed more, as another node knows; and how far.

    That node copies no slot at all until the primary's has caught up.
    """
    known = {
        name: max((standby.slots[name].sent for standby in standbys if standby.has_copy(name)), default=0)
        for name, slot in primary.slots.items()
        if primary.has_copy(name) and not slot.reader
    }
    return {name: position for name, position in known.items() if position > primary.slots[name].sent}


class _Connection(psycopg.Connection[TupleRow]):
    """A connection whose waits time out.

    A frozen server keeps its sockets open: only the client can end the wait.
    """

    def wait(self, gen: PQGen[T], interval: float = 0.1, timeout: float | None = None) -> T:
        try:
            return super().wait(gen, interval, timeout=timeout or _ANSWER_SECONDS)
        except psycopg.OperationalError as error:
            if not error.sqlstate:
                self.pgconn.finish()
            raise


class SlotSync:
    """Synchronizes the logical slots over a session on each node.

    A node that does not answer, or a statement that fails, is left to the next sync.
    """

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self._slots = {name: node["slot"] for name, node in settings["nodes"].items()}
        self._sessions: dict[str, _Connection] = {}
        self._primary: Server | None = None  # as last seen
        self._syncs: Counter[tuple[str, str, int | None]] = Counter()  # without a copy: standby, slot, its reader

    def close(self) -> None:
        while self._sessions:
            self._sessions.popitem()[1].close()

    def observe(self, only: list[str] | None = None) -> dict[str, Server]:
        """Return the slots of each node that answers. Changes nothing."""
        servers = {}
        names = self._slots if only is None else only
        for name in names:
            with suppress(psycopg.Error):
                row = self._session(name).execute(_SERVER, [self.settings["role"]]).fetchone()
                assert row
                servers[name] = _server(name, row[0])
        return servers

    def sync(self, *, record_now: bool = False) -> dict[str, Server]:
        """Synchronize the slots once, and return the nodes as they were before the sync."""
        servers = self.observe()
        if not (primary := only_primary(servers)):
            return servers
        standbys = [server for server in servers.values() if server.standby]
        for standby in standbys:
            self._set_waiting(standby)
            for name in stale_slots(standby):
                self._end_reader(standby, name)
                self._run(standby.name, "SELECT pg_drop_replication_slot({})", name)
        primary = self._set_waiting(primary)
        is_copying = primary.waits_for is not None and self._copy(primary, standbys)
        record = next_record(primary, self._primary, self._slots[primary.name])
        can_wait = is_copying and not record_now and record.lost == primary.record.lost
        can_wait = can_wait and primary.record.timeline in {"", primary.timeline}
        if record == primary.record or can_wait or self.write(primary.name, record):
            self._primary = primary
        return servers

    def write(self, primary: str, record: Record) -> bool:
        """Store the record. Returns whether that worked."""
        comment = json.dumps({"haop": asdict(record)}) if record != Record() else None
        statement = "SET synchronous_commit = local; COMMENT ON ROLE {} IS {}"
        return self._run(primary, statement, sql.Identifier(self.settings["role"]), comment)

    def wake(self, standby: str) -> None:
        """Make a standby update its copies now."""
        self._run(standby, "SELECT pg_reload_conf()")

    def disconnect_consumers(self, primary: str) -> None:
        self._run(
            primary, "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_type = 'logical'"
        )

    def _set_waiting(self, server: Server) -> Server:
        wanted = standbys_to_wait_for(server, self._slots)
        if server.waits_for in {None, wanted} or not self.settings["sets_waiting"]:
            return server
        change = "SET {} = {}" if wanted else "RESET {}"
        if not self._run(server.name, f"ALTER SYSTEM {change}", sql.Identifier(WAIT_SETTING), ",".join(sorted(wanted))):
            return server
        self._run(server.name, "SELECT pg_reload_conf()")
        return replace(server, waits_for=wanted)

    def _copy(self, primary: Server, standbys: list[Server]) -> bool:
        """Make the standbys synchronize the slots that they lack; return whether such a copy has only just begun."""
        for name in primary.valid_slots:
            if not primary.slots[name].failover:
                self._enable_failover(primary, name)
        following = [standby for standby in standbys if self._slots[standby.name] in primary.streaming]
        for name, position in advances(primary, following).items():
            self._run(primary.name, "SELECT pg_replication_slot_advance({}, '0/0'::pg_lsn + {})", name, position)
        missing = list(_missing_copies(primary, standbys))
        self._syncs = Counter({key: self._syncs[key] + 1 for key in missing})
        if waking := {standby for (standby, _, _), syncs in self._syncs.items() if syncs <= _WAKING_SYNCS}:
            # A copy becomes permanent once the consumer has confirmed such a record; an idle server writes few.
            self._run(primary.name, "SELECT pg_log_standby_snapshot()")
        for standby in waking:
            self.wake(standby)
        return any(syncs <= _HEAD_START_SYNCS for syncs in self._syncs.values())

    def _enable_failover(self, primary: Server, name: str) -> None:
        """Set the option `failover` of a slot.

        Only a slot that is not in use can be altered, so its consumer has to reconnect once.
        """
        with suppress(psycopg.Error), self._connect(primary.name, replication="database") as connection:
            self._end_reader(primary, name)
            connection.execute(sql.SQL("ALTER_REPLICATION_SLOT {} (FAILOVER true)").format(sql.Identifier(name)))

    def _end_reader(self, server: Server, name: str) -> None:
        """End the process that read the slot when it was observed: another `SlotSync` may be using the slot by now."""
        statement = (
            "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = {} AND active_pid = {}"
        )
        if reader := server.slots[name].reader:
            self._run(server.name, statement, name, reader)

    def _run(self, node: str, statement: str, *values: object) -> bool:
        try:
            self._session(node).execute(sql.SQL(statement).format(*values))
        except psycopg.Error:
            return False
        return True

    def _session(self, node: str) -> _Connection:
        if node not in self._sessions or self._sessions[node].closed:
            self._sessions[node] = self._connect(node)
        return self._sessions[node]

    def _connect(self, node: str, **more: Any) -> _Connection:
        login = self.settings["nodes"][node]["login"]
        own: dict[str, Any] = {"application_name": "haop_slots", "connect_timeout": 2, "gssencmode": "disable"}
        return maintenance.connect(_Connection.connect, autocommit=True, prepare_threshold=None, **login, **own, **more)


def _missing_copies(primary: Server, standbys: list[Server]) -> Iterator[tuple[str, str, int | None]]:
    for standby in standbys:
        for name in primary.valid_slots:
            if not standby.has_copy(name):
                yield standby.name, name, primary.slots[name].reader


def _server(name: str, found: Mapping[str, Any]) -> Server:
    system, waits_for = found["system"], found["waits_for"]
    forks = re.findall(r"(?m)^(\d+)\s+(\w+/\w+)", found["history"] or "")
    return Server(
        name=name,
        standby=found["standby"],
        timeline=f"{system}/{int(found['timeline'], 16)}" if found["timeline"] else "",
        forks={f"{system}/{number}": _position(end) for number, end in forks},
        slots={
            slot["slot_name"]: Slot(
                reader=slot["active_pid"],
                failover=slot.get("failover", False),
                synced=slot.get("synced", False),
                valid=slot["wal_status"] != "lost" and not slot.get("invalidation_reason"),
                sent=_position(slot["sent"]),
            )
            for slot in found["slots"]
        },
        streaming=frozenset(found["streaming"]),
        waits_for=None if waits_for is None else frozenset(re.findall(r"\w+", waits_for)),
        commits_wait_for=frozenset(re.findall(r"[\w*-]+", found["commits_wait_for"])),
        record=Record.parse(found["record"]),
    )


def _position(lsn: str) -> int:
    high, low = lsn.split("/")
    return int(high, 16) << 32 | int(low, 16)
