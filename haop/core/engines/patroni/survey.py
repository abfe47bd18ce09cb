"""Inspects a cluster without Patroni: reads the data directories and the keys in etcd, and picks the first primary."""

import json
import re
from collections.abc import Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import PurePosixPath
from typing import Any
from urllib.parse import urlsplit

from haop.clients.docker.helpers import run_isolated
from haop.clients.etcd import client
from haop.clients.postgres import control, observe
from haop.core.engines.patroni.control import PatroniNodes
from haop.core.project import losses, unskipped_ids
from haop.core.state.records.failover import Loss
from haop.errors import HaopError, HostUnreachable, Refused
from haop.model.config.sections import image_layout
from haop.model.config.spec import ClusterSpec
from haop.model.hint import Hint
from haop.model.history import History, most_advanced_first
from haop.model.lsn import Lsn
from haop.model.promotion import AcceptedLoss, Confirmations, KnownWal, Verdict, may_promote
from haop.model.service import State

# The control file has only the last checkpoint. Segments that are kept for reuse have no valid record; the last
# record of the newest other one may be followed by one that ends in the next segment.
_LAST_RECORD = r"""
cd "$PGDATA/pg_wal"
last() { pg_waldump "$@" 2> /dev/null | grep '^rmgr: ' | tail -n 1; }
for segment in $(ls -r | grep -E '^[0-9A-F]{24}$'); do
    echo  # a client of Docker does not wait long for silence
    start=$(last "$segment" | sed 's/.* lsn: \([^,]*\), prev .*/\1/')
    if [ -n "$start" ]; then
        timeline=$((0x$(echo "$segment" | cut -c 1-8)))
        echo "$timeline $(last --path . --timeline "$timeline" --start "$start")"
        break
    fi
done
"""
_RECORD = re.compile(r"(\d+) rmgr: .*? lsn: (\w+/\w+), prev .*? desc: (\w*)")

_CHECKPOINT_BYTES = 168  # the record, and a page header within it

_MEMBERS = "members/"


@dataclass(frozen=True, slots=True, kw_only=True)
class DataDirectory:
    """The state of a node's data directory, from its control file and its WAL."""

    system: str  # the system identifier
    history: History  # up to the start of its last record
    primary: bool = False  # its server ran as a primary
    complete: bool = False  # its last record is the checkpoint with which a primary shut down

    def __str__(self) -> str:
        return str(self.history)


@dataclass(frozen=True, slots=True, kw_only=True)
class LastLeader:
    """The last primary and its synchronous standbys, as recorded in etcd."""

    leader: str | None = None  # None: an asynchronous cluster that never had a promotion
    timeline: int = 1
    synchronous: frozenset[str] = frozenset()  # standbys
    quorum: int = 0  # this many of them may lack an acknowledged write
    position: Lsn = field(default=Lsn(0))  # of its WAL, at its last HA loop


def most_advanced(found: Mapping[str, DataDirectory], last_leader: LastLeader | None) -> str:
    """Return the node with the latest WAL; of equal ones, the last primary.

    Raises:
        Refused: the nodes have different system identifiers.
    """
    if len({data.system for data in found.values()}) > 1:
        each = ", ".join(f"{name} has {data.system} ({data})" for name, data in found.items())
        raise Refused(
            f"the nodes have different databases, by their system identifiers: {each}",
            hint=Hint("haop down; on its host, delete the volume of each node with the wrong one; then haop up", "up"),
        )
    leader = last_leader.leader if last_leader else None
    preferred = sorted(found, key=lambda name: (not found[name].primary, name != leader))
    return most_advanced_first({name: found[name].history for name in preferred})[0]


def confirmations(last_leader: LastLeader | None) -> Confirmations:
    """Return which standbys have confirmed the last leader's commits, as the promotion rule needs it."""
    if last_leader is None:
        return Confirmations()
    return Confirmations(
        primaries=frozenset(filter(None, [last_leader.leader])),
        timeline=last_leader.timeline,
        standbys=last_leader.synchronous,
        quorum=max(0, len(last_leader.synchronous) - last_leader.quorum),
    )


def may_start(
    name: str,
    found: Mapping[str, DataDirectory],
    last_leader: LastLeader | None,
    *,
    silent: Collection[str],
    blank: Collection[str],
    removed: Collection[str],
) -> Verdict:
    """Return the verdict on whether a node of a stopped cluster may become primary without `--accept-loss`.

    Args:
        name: the node to start as the primary.
        found: the data of the nodes that can be read.
        last_leader: the last leader according to etcd; None if etcd has lost its data.
        silent: nodes whose hosts do not answer.
        blank: nodes that have no data.
        removed: nodes that have data, but are not in haop.toml.
    """
    record, data = confirmations(last_leader), found[name]
    # A standby that was off has the shutdown checkpoint, but nothing of the primary's next start.
    ran_again = last_leader is not None and last_leader.position - data.history.end > _CHECKPOINT_BYTES
    is_whole = not silent and ((data.complete and not ran_again) or not (blank or removed))
    if last_leader is None:  # any node may have been the last primary
        record = replace(
            record, primaries=frozenset({*found, *silent, *removed, *(() if data.complete or data.primary else blank)})
        )
    elif is_whole or (data.primary and not last_leader.leader):
        record = replace(record, primaries=frozenset({name}))
    # One node without data is usual where etcd has none either: its host is new. A standby has the synchronous commits.
    accept = (
        AcceptedLoss.LAST_COMMITS if not (last_leader or silent or removed) and len(blank) < 2 else AcceptedLoss.NOTHING
    )
    verdict = may_promote(record, name, {each: KnownWal(found[each].history, eligible=False) for each in found}, accept)
    if verdict.risk is None or verdict.ahead:
        return verdict
    # etcd names no leader after the clean stop of a cluster without a promotion. A node without data may be new.
    missing = (*silent, *removed)
    unknown = verdict.unknown or (missing if len(missing) == 1 and not blank else ())
    return replace(verdict, risk=_missing_data(last_leader, silent, removed), unknown=unknown)


def _missing_data(last_leader: LastLeader | None, silent: Collection[str], removed: Collection[str]) -> str:
    leader = last_leader.leader if last_leader else None
    if silent:
        holder = f"the last primary {leader}" if leader in silent else " and of ".join(sorted(silent))
        return f"the host of {holder} does not answer: it may have later data"
    if removed:
        return f"{' and '.join(sorted(removed))} may have later data, but haop.toml does not have that node there"
    last = f"the last primary {leader}" if leader else "the last primary"
    return f"the data of {last} are on none of the nodes: its last writes may be missing"


def record_loss(nodes: PatroniNodes, name: str, history: History, verdict: Verdict) -> None:
    """Report that a node becomes the primary although it may lack acknowledged writes, and require a skip of ids."""
    if verdict.risk:
        unskipped_ids.require(nodes.project)
    # It may be known: a failover without a majority goes on with an election.
    with suppress(HaopError, OSError):  # the loss is then added, at worst twice
        if any(
            (loss.timeline, loss.begin) == (history.timeline, history.end.position)
            for loss in losses.read(nodes.project)
        ):
            return
    if verdict.risk:
        holder = verdict.ahead or next(reversed(verdict.unknown), "the last primary")
        why = f"{name} became the primary; {verdict.risk}"
        loss = Loss(node=holder, timeline=history.timeline, begin=history.end.position, end=None, why=why)
        losses.add(nodes.project, loss)


def still_abandoned(
    abandoned: Collection[str], found: Mapping[str, DataDirectory], last_leader: LastLeader | None
) -> set[str]:
    """Return the nodes whose data an operator has abandoned and that have not rejoined since."""

    def has_rejoined(name: str) -> bool:
        data = found.get(name)
        follows = last_leader and data and not data.primary and data.history.timeline == last_leader.timeline
        return bool(follows or (last_leader and name == last_leader.leader))

    return {name for name in abandoned if not has_rejoined(name)}


@dataclass(slots=True)
class Survey:
    """The nodes of haop.toml, grouped by the state of their data directories."""

    found: dict[str, DataDirectory] = field(default_factory=dict)
    blank: list[str] = field(default_factory=list)
    silent: list[str] = field(default_factory=list)
    damaged: dict[str, str] = field(default_factory=dict)  # with the reason why they cannot be read


def survey(nodes: PatroniNodes, except_for: Collection[str] = ()) -> Survey:
    """Read the data directories of the nodes, one thread per host."""
    names = [node.name for node in nodes.spec.nodes if node.name not in except_for]
    read: dict[str, DataDirectory | None] = {}
    damaged: dict[str, str] = {}

    def read_host(host: str) -> None:
        for name in (name for name in names if nodes.spec.host_of(name) == host):
            try:
                if nodes.runtime.state(name).state is not State.UNKNOWN:
                    read[name] = data_of(nodes, name)
            except HostUnreachable:
                return
            except HaopError as error:
                damaged[name] = error.message

    with ThreadPoolExecutor(thread_name_prefix="survey") as pool:
        list(pool.map(read_host, {*map(nodes.spec.host_of, names)}))
    return Survey(
        found={name: data for name in names if (data := read.get(name))},
        blank=[name for name in names if name in read and not read[name]],
        silent=[name for name in names if name not in read and name not in damaged],
        damaged=damaged,
    )


def data_of(nodes: PatroniNodes, name: str) -> DataDirectory | None:
    """Return the state of a node's data directory; None if it has none."""
    files, data = nodes.hosts.containers(name).files, PurePosixPath(image_layout(nodes.spec.postgres).data)
    if not (content := files.read(name, data / control.PATH)):
        return None
    state = control.parse(content)
    timeline, last, complete = state.timeline, state.checkpoint, state.clean
    if not state.clean and (record := _RECORD.search(run_on_volume(nodes, name, _LAST_RECORD))):
        timeline, last, complete = int(record[1]), Lsn.parse(record[2]), record[3] == "CHECKPOINT_SHUTDOWN"
    text = files.read(name, data / "pg_wal" / f"{timeline:08X}.history") if timeline > 1 else None
    history = History(timeline, last, observe.parse_timeline_history((text or b"").decode(errors="replace")))
    return DataDirectory(system=state.system, history=history, primary=not state.standby, complete=complete)


def run_on_volume(nodes: PatroniNodes, node: str, script: str) -> str:
    """Run a script with the volume of a node, as the user of its server. Returns what it printed."""
    containers = nodes.hosts.containers(node)
    found = containers.inspect(node)
    assert found, "it was created"
    path = f"PATH=/usr/lib/postgresql/{nodes.spec.postgres}/bin:$PATH"
    pieces = run_isolated(
        containers,
        found["Config"]["Image"],
        ("sh", "-euc", f"{path}; {script}"),
        lambda _: None,
        environment={"PGDATA": image_layout(nodes.spec.postgres).data},
        folders={},
        volumes_from=node,
        capabilities=(),
        user="postgres",
    )
    return b"".join(pieces).decode(errors="replace")


@dataclass(frozen=True, slots=True)
class EtcdKeys:
    """A snapshot of the cluster's keys in etcd."""

    keys: Mapping[str, str]

    @property
    def leader(self) -> str | None:
        """The node that holds the leader key."""
        return self.keys.get("leader")

    @property
    def system(self) -> str | None:
        """The system identifier of the database; empty while a node creates it."""
        return self.keys.get("initialize")

    @property
    def members(self) -> Mapping[str, Mapping[str, Any]]:
        """The member key of each running Patroni."""
        return {key.removeprefix(_MEMBERS): self.document(key) for key in self.keys if key.startswith(_MEMBERS)}

    @property
    def last_leader(self) -> LastLeader | None:
        """The last primary and its synchronous standbys; None if no leader has run since etcd was bootstrapped."""
        if "status" not in self.keys:
            return None
        # An entry of the history has the timeline that ended and, as its fifth field, the node that was promoted.
        last, sync = (self.document("history") or [[0]])[-1], self.document("sync") or {}
        return LastLeader(
            leader=sync.get("leader") or next(iter(last[4:]), None),
            timeline=last[0] + 1,
            synchronous=frozenset(filter(None, (sync.get("sync_standby") or "").split(","))),
            quorum=sync.get("quorum") or 0,
            position=Lsn(self.document("status").get("optime") or 0),
        )

    def misplaced(self, spec: ClusterSpec) -> Mapping[str, str]:
        """Return the members that `haop.toml` does not have, or has elsewhere, each with its address and port."""
        wanted = {node.name: f"{spec.hosts.host(spec.host_of(node.name)).address}:{node.port}" for node in spec.nodes}
        found = {name: urlsplit(member.get("conn_url", "")).netloc for name, member in self.members.items()}
        return {name: address for name, address in found.items() if address and address != wanted.get(name)}

    def document(self, key: str) -> Any:
        """Return the parsed JSON value of a key; None if the key does not exist."""
        return json.loads(self.keys.get(key) or "null")


def read(nodes: PatroniNodes) -> EtcdKeys:
    """Read all keys of the cluster at one revision.

    Raises:
        ConnectionFailed: etcd has no quorum.
    """
    return EtcdKeys(client.read_prefix(nodes.voters(), nodes.project.tls, nodes.key()))
