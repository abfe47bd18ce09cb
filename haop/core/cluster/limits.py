"""The rules for what runs out: disks, transaction IDs, connections, certificates. Pure.

A finding lasts while its condition holds, also beside a worse one: otherwise its alert would end as things get worse.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from haop.clients.postgres.stats import ServerStats
from haop.core.cluster.trends import History
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Gap, Severity
from haop.model.hint import Hint, only_up
from haop.model.server import Slot
from haop.model.service import DiskFacts
from haop.model.text import elapsed_seconds, size

DISK_SHORT_SHARE, DISK_FILLING_SHARE = 0.1, 0.3
DISK_FILLING_SECONDS = 24 * 3600.0
# A tenth of a large disk may last for months. Writes are in danger with less than this, or this little time.
DISK_DANGER_BYTES, DISK_DANGER_SECONDS = 5 * 2**30, 3600.0
SLOT_BYTES, SLOT_DISK_SHARE = 2 * 2**30, 0.25
ID_AGE, ID_DANGER_AGE = 500_000_000, 1_500_000_000  # writes end at 2.1 billion
CERTIFICATE_SOON, CERTIFICATE_DANGER = timedelta(days=90), timedelta(days=3)
CONNECTIONS_HIGH_SHARE, CONNECTIONS_SHORT_SHARE = 0.8, 0.95
LONG_TRANSACTION_SECONDS = 900.0
DEADLOCKS, DEADLOCKS_SECONDS = 10, 3600.0
FORCED_CHECKPOINTS, CHECKPOINTS_SECONDS = 5, 1800.0  # a backup or a rejoin requests a few, too

_MAKE_ROOM = "free disk space or enlarge the disk, but delete nothing in pg_wal; to see what retains WAL: haop doctor"


def distinct_disks(spec: ClusterSpec, disks: Mapping[str, DiskFacts | Gap]) -> Iterator[tuple[list[str], DiskFacts]]:
    """Yield each disk once, with the nodes that share it. Disks of different hosts may have the same name."""
    shared: dict[tuple[str, str], dict[str, DiskFacts]] = defaultdict(dict)
    for name, facts in disks.items():
        if isinstance(facts, DiskFacts):
            shared[spec.host_of(name) if spec.hosts else "", facts.filesystem][name] = facts
    for nodes in shared.values():
        yield [*nodes], min(nodes.values(), key=lambda facts: facts.free_bytes)


def disk(nodes: Sequence[str], facts: DiskFacts, history: History) -> Iterator[Finding]:
    """Yield findings if the disk that these nodes share is almost full, or is filling up."""
    if not facts.size_bytes:  # some network file systems report no size
        return
    share, node = facts.free_bytes / facts.size_bytes, nodes[0] if len(nodes) == 1 else None
    left = min((known for name in nodes if (known := history.seconds_left(name, facts)) is not None), default=None)
    subject, free = f"the disk of {', '.join(nodes)}", f"{size(facts.free_bytes)} ({int(share * 100)} %) free"
    when = (
        "" if left is None else f"; at the present rate it is full in {elapsed_seconds(max(60, round(left / 60) * 60))}"
    )
    if share < DISK_SHORT_SHARE:
        danger = facts.free_bytes < DISK_DANGER_BYTES or (left is not None and left < DISK_DANGER_SECONDS)
        yield Finding(
            code="disk-short",
            severity=Severity.ERROR if danger else Severity.INFO,
            node=node,
            message=f"{subject} is almost full: {free}{when}",
            hint=_MAKE_ROOM,
        )
    if share < DISK_FILLING_SHARE and left is not None and left < DISK_FILLING_SECONDS:
        yield Finding(
            code="disk-filling",
            severity=Severity.INFO,
            node=node,
            message=f"{subject} is filling up: {free}{when}",
            hint=_MAKE_ROOM,
        )


def slots(
    spec: ClusterSpec, by_node: Mapping[str, Sequence[Slot]], disks: Mapping[str, DiskFacts | Gap]
) -> Iterator[Finding]:
    """Yield a finding for each standby whose slot retains much WAL, and for each node with other such slots."""
    owners = {node.slot: node.name for node in spec.nodes}
    # Patroni keeps a copy of each slot on every node: the one that retains most stands for all.
    ordered = sorted(
        ((name, slot) for name in by_node for slot in by_node[name]), key=lambda pair: pair[1].retained_bytes
    )
    large: dict[str, tuple[str, Slot, bool]] = {}
    for name, slot in ordered:
        facts, limit, danger = disks.get(name), float(SLOT_BYTES), False
        if isinstance(facts, DiskFacts) and facts.size_bytes:
            limit, danger = min(limit, facts.size_bytes * SLOT_DISK_SHARE), slot.retained_bytes > facts.free_bytes
        if slot.retained_bytes > limit:
            large[owners.get(slot.name, name)] = name, slot, danger
    for subject, (name, slot, danger) in large.items():
        yield Finding(
            code="slot-growing",
            severity=Severity.WARNING if danger else Severity.INFO,
            node=subject,
            message=f"the replication slot {slot.name} retains {size(slot.retained_bytes)} of WAL on {name}"
            + (", more than its disk has free" if danger else ""),
            hint=Hint(f"let {subject} catch up; if it is stopped: haop up", "up")
            if slot.name in owners
            else f"let its reader catch up; if it is unused: SELECT pg_drop_replication_slot('{slot.name}') on {name}",
        )


def certificates(ends: Mapping[str, datetime | Gap], now: datetime) -> Iterator[Finding]:
    """Yield a finding for each certificate that has expired, or will soon; `haop up` renews them a year before."""
    for name, end in ends.items():
        if isinstance(end, datetime) and end < now + CERTIFICATE_SOON:
            yield Finding(
                code="certificate-ends",
                severity=Severity.ERROR if end < now + CERTIFICATE_DANGER else Severity.INFO,
                node=name,
                message=f"the certificate of {name} {'ended' if end < now else 'ends'} on {end:%Y-%m-%d}",
                hint=Hint("renew it: haop down; haop up", "up") if end < now else only_up("renew it"),
            )


def server(node: str, stats: ServerStats, history: History) -> Iterator[Finding]:
    """Yield findings about the clients of a primary or standby, such as too many connections or deadlocks."""
    share = stats.connections / max(stats.connections_limit, 1)
    used = f"{stats.connections} of {stats.connections_limit} connections"
    hint = Hint(
        "find the application with too many in pg_stat_activity; or raise max_connections in haop.toml, then haop up",
        "up",
    )
    if share > CONNECTIONS_SHORT_SHARE:
        message = f"{node} is about to refuse new clients: {used} are in use"
        yield Finding(code="connections-short", severity=Severity.INFO, node=node, message=message, hint=hint)
    if share > CONNECTIONS_HIGH_SHARE:
        message = f"{used} of {node} are in use"
        yield Finding(code="connections-high", severity=Severity.INFO, node=node, message=message, hint=hint)
    if (deadlocks := history.increase(node, DEADLOCKS_SECONDS).deadlocks) > DEADLOCKS:
        yield Finding(
            code="deadlocks",
            severity=Severity.INFO,
            node=node,
            message=f"{deadlocks} deadlocks on {node} within the last {elapsed_seconds(DEADLOCKS_SECONDS)}",
            hint="let all transactions lock rows in the same order; to see the statements: haop logs --level error",
        )


def primary(node: str, stats: ServerStats, history: History) -> Iterator[Finding]:
    """Yield findings about a primary's vacuum and checkpoints."""
    age, kind = max((stats.transaction_id_age, "transaction"), (stats.multixact_id_age, "multixact"))
    if age > ID_AGE:
        yield Finding(
            code="transaction-id-age",
            severity=Severity.ERROR if age > ID_DANGER_AGE else Severity.INFO,
            node=node,
            message=f"vacuum does not keep up on {node}: the oldest {kind} ID is {age // 10**6} million old; "
            "at 2100 million, writes end",
            hint="end what holds vacuum back (a long or prepared transaction, an inactive slot), then VACUUM FREEZE",
        )
    if stats.oldest_transaction_seconds > LONG_TRANSACTION_SECONDS:
        yield Finding(
            code="long-transaction",
            severity=Severity.INFO,
            node=node,
            message=f"a transaction on {node} has been open for {elapsed_seconds(stats.oldest_transaction_seconds)}: "
            "vacuum cannot remove old rows",
            hint="find it: SELECT pid, state, xact_start FROM pg_stat_activity ORDER BY xact_start; "
            "end it: SELECT pg_terminate_backend(PID)",
        )
    grown = history.increase(node, CHECKPOINTS_SECONDS)
    if grown.checkpoints_requested > max(FORCED_CHECKPOINTS, grown.checkpoints_timed):
        yield Finding(
            code="checkpoints-forced",
            severity=Severity.INFO,
            node=node,
            message=f"{grown.checkpoints_requested} checkpoints on {node} came early within the last "
            f"{elapsed_seconds(CHECKPOINTS_SECONDS)}: each makes writes slower",
            hint=Hint("raise max_wal_size under [postgres.parameters] in haop.toml, then haop up", "up"),
        )
