"""A client for etcd's JSON gateway: keys, the audit journal, member health, the NOSPACE alarm; etcd's log format."""

import json
import math
import re
import time
from base64 import b64decode
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime
from enum import Enum, auto
from itertools import repeat
from pathlib import Path
from typing import Any

from haop.agent.transport import Response, encoded
from haop.clients.etcd import https
from haop.errors import ConnectionFailed
from haop.model.config.spec import ClusterSpec
from haop.model.diagnosis import EtcdMemberFacts
from haop.model.service import Endpoint

_SILENT: dict[Endpoint, float] = {}  # members that did not answer their last request, and since when
_FSYNC = "etcd_disk_wal_fsync_duration_seconds"
_LEVELS = {"debug": "DEBUG", "info": "INFO", "warn": "WARNING", "error": "ERROR", "fatal": "FATAL"}
_OMITTED = {"caller", "logger", "stacktrace"}  # locations in etcd's source code
_WORK_SECONDS = 300.0  # to compact or defragment a database of etcd's full quota, 2 GB
_WRITE_SECONDS = 1.0  # for the journal: a command waits for the write, but does not depend on it


class Health(Enum):
    """The health of an etcd member."""

    HEALTHY = auto()
    FULL = auto()  # it has quorum, but refuses writes (alarm NOSPACE)
    SILENT = auto()  # it does not answer, or has no quorum


def members(spec: ClusterSpec) -> list[Endpoint]:
    """Return the client addresses of etcd's members, in the order of haop.toml; empty for a cluster on one machine."""
    hosts = spec.hosts
    return [Endpoint(hosts.host(voter).address, hosts.etcd_port) for voter in hosts.voters] if hosts else []


def silent_last(members: Iterable[Endpoint]) -> list[Endpoint]:
    """Sort members that failed their last request to the end: a host that is down costs a timeout per request.

    The longest silence comes last: a member without quorum lets some requests time out, but answers others.
    """
    return sorted(members, key=lambda member: -_SILENT.get(member, math.inf))


def request(members: Sequence[Endpoint], tls: Path, path: str, document: Mapping[str, Any]) -> Mapping[str, Any]:
    """Send a request to the first member that answers and has quorum (etcd's documentation, "API reference").

    Args:
        members: the client addresses of the members.
        tls: the folder of the cluster's certificate authority.
        path: the path of the request below /v3/.
        document: the body of the request.

    Raises:
        ConnectionFailed: no member accepts the request.
    """
    silent, refused = ConnectionFailed("etcd has no members"), list[ConnectionFailed]()
    for member in silent_last(members):
        try:
            response = _ask(member, tls, f"/v3/{path}", method="POST", document=document)
        except ConnectionFailed as error:
            silent = error
            continue
        if response.accepted and isinstance(response.body, dict):
            return response.body
        refused.append(ConnectionFailed(f"etcd on {member}: {response.body}"))
    raise refused[0] if refused else silent


def read(members: Sequence[Endpoint], tls: Path, key: str) -> dict[str, Any] | None:
    """Return the JSON document with that key; None if there is none."""
    text = get(members, tls, key)
    return None if text is None else dict(json.loads(text))


def get(members: Sequence[Endpoint], tls: Path, key: str) -> str | None:
    """Return the value of a key; None if there is none."""
    found = request(members, tls, "kv/range", {"key": encoded(key)}).get("kvs")
    return b64decode(found[0].get("value", "")).decode() if found else None


def read_prefix(members: Sequence[Endpoint], tls: Path, prefix: str) -> dict[str, str]:
    """Return the values of all keys under a prefix that ends in a slash, indexed by the rest of the key."""
    found = request(members, tls, "kv/range", {"key": encoded(prefix), "range_end": encoded(f"{prefix[:-1]}0")})
    return {
        b64decode(each["key"]).decode().removeprefix(prefix): b64decode(each.get("value", "")).decode()
        for each in found.get("kvs", ())
    }


def write(members: Sequence[Endpoint], tls: Path, key: str, document: Mapping[str, Any]) -> None:
    """Replace the JSON document with that key."""
    put(members, tls, key, json.dumps(document))


def put(members: Sequence[Endpoint], tls: Path, key: str, text: str, *, seconds: int | None = None) -> None:
    """Set the value of a key; with `seconds`, etcd deletes it after that time."""
    lease = {"lease": request(members, tls, "lease/grant", {"TTL": seconds})["ID"]} if seconds else {}
    request(members, tls, "kv/put", {"key": encoded(key), "value": encoded(text), **lease})


def put_if(members: Sequence[Endpoint], tls: Path, key: str, text: str, condition: tuple[str, str]) -> bool:
    """Set the value of a key if the key `condition[0]` has the value `condition[1]`. Returns whether it had."""
    same = {"key": encoded(condition[0]), "target": "VALUE", "result": "EQUAL", "value": encoded(condition[1])}
    write = {"request_put": {"key": encoded(key), "value": encoded(text)}}
    return bool(request(members, tls, "kv/txn", {"compare": [same], "success": [write]}).get("succeeded"))


def delete(members: Sequence[Endpoint], tls: Path, key: str) -> None:
    """Delete that key, if there is one."""
    request(members, tls, "kv/deleterange", {"key": encoded(key)})


def claim(members: Sequence[Endpoint], tls: Path, key: str, text: str, seconds: int, *, renew: bool = False) -> None:
    """Create a key with a lease of `seconds`, unless the key exists. With `renew`, also if it has that text."""
    lease = request(members, tls, "lease/grant", {"TTL": seconds})["ID"]
    free = {"key": encoded(key), "target": "VERSION", "result": "EQUAL", "version": 0}
    own = {"key": encoded(key), "target": "VALUE", "result": "EQUAL", "value": encoded(text)}
    write = {"request_put": {"key": encoded(key), "value": encoded(text), "lease": lease}}
    otherwise = [{"request_txn": {"compare": [own], "success": [write]}}] if renew else []
    request(members, tls, "kv/txn", {"compare": [free], "success": [write], "failure": otherwise})


def delete_if_abandoned(members: Sequence[Endpoint], tls: Path, key: str, has_ended: Callable[[str], bool]) -> bool:
    """Delete a key if its holder has exited and the key has not changed since. Returns whether the key is gone."""
    if not (found := request(members, tls, "kv/range", {"key": encoded(key)}).get("kvs")):
        return True
    if not has_ended(b64decode(found[0]["value"]).decode()):
        return False
    same = {"key": encoded(key), "target": "MOD", "result": "EQUAL", "mod_revision": found[0]["mod_revision"]}
    delete = {"request_delete_range": {"key": encoded(key)}}
    return bool(request(members, tls, "kv/txn", {"compare": [same], "success": [delete]}).get("succeeded"))


def append_journal(
    members: Sequence[Endpoint], tls: Path, folder: str, documents: Mapping[str, Any], oldest: str
) -> None:
    """Write journal entries by name under `folder`, and delete the entries whose names sort before `oldest`.

    Raises:
        ConnectionFailed: no member accepts the transaction.
    """
    puts = [
        {"request_put": {"key": encoded(folder + name), "value": encoded(json.dumps(document))}}
        for name, document in documents.items()
        if name >= oldest
    ]
    delete = {"request_delete_range": {"key": encoded(folder), "range_end": encoded(folder + oldest)}}
    _transact(members, tls, {"success": [delete, *puts]}, _WRITE_SECONDS)


def read_journal(members: Sequence[Endpoint], tls: Path, *prefixes: str) -> list[list[bytes]]:
    """Return the values under each prefix. The read is serializable, so a member without quorum answers too.

    Raises:
        ConnectionFailed: no member answers.
    """
    ranges = [
        {"request_range": {"key": encoded(prefix), "range_end": encoded(f"{prefix}~"), "serializable": True}}
        for prefix in prefixes
    ]
    answers = _transact(members, tls, {"success": ranges}, https.SECONDS)["responses"]
    return [[b64decode(each.get("value", "")) for each in one["response_range"].get("kvs", ())] for one in answers]


def has_quorum(member: Endpoint, tls: Path, seconds: float = https.SECONDS) -> bool:
    """Return whether a member answers in time and has a leader, which implies quorum."""
    try:
        response = _ask(member, tls, "/health", seconds=seconds)
    except ConnectionFailed:
        return False
    return isinstance(response.body, dict) and response.body.get("health") == "true"


def health_of(endpoints: Sequence[Endpoint], tls: Path, seconds: Sequence[float] = ()) -> Mapping[Endpoint, Health]:
    """Probe all members in parallel; `seconds` has the timeout of each member."""
    with ThreadPoolExecutor(len(endpoints), thread_name_prefix="etcd") as pool:
        found = pool.map(_health, endpoints, repeat(tls), seconds or repeat(https.SECONDS))
        return dict(zip(endpoints, found, strict=True))


def raft_index(member: Endpoint, tls: Path) -> int:
    """Return the Raft index of a member, with or without quorum; -1 if the member does not answer."""
    try:
        return int(request([member], tls, "maintenance/status", {})["raftIndex"])
    except ConnectionFailed:
        return -1


def examine(member: Endpoint, tls: Path) -> EtcdMemberFacts:
    """Return a member's version, and its mean WAL fsync time since it started.

    Raises:
        ConnectionFailed: the member does not answer.
    """
    metrics = str(https.request(member, tls, "/metrics").body)
    version = https.request(member, tls, "/version").body
    return EtcdMemberFacts(version=str(version["etcdserver"]), fsync_seconds=_mean(metrics, _FSYNC))


def reclaim_space(endpoints: Sequence[Endpoint], tls: Path) -> None:
    """Compact old revisions, defragment one member after the other, and disarm the alarm. No key is changed.

    Raises:
        ConnectionFailed: etcd has no quorum, or a step failed.
    """
    answering = [member for member, found in health_of(endpoints, tls).items() if found is not Health.SILENT]
    if not answering:
        raise ConnectionFailed("etcd has no majority")
    first = answering[0]
    revision = _maintenance_request(first, tls, "maintenance/status", {})["header"]["revision"]
    with suppress(ConnectionFailed):  # etcd refuses a revision that is already compacted
        _maintenance_request(first, tls, "kv/compaction", {"revision": revision, "physical": True})
    for member in answering:
        _maintenance_request(member, tls, "maintenance/defragment", {})
    for alarm in _maintenance_request(first, tls, "maintenance/alarm", {"action": "GET"}).get("alarms", ()):
        if alarm["alarm"] == "NOSPACE":
            _maintenance_request(first, tls, "maintenance/alarm", {**alarm, "action": "DEACTIVATE"})


def to_postgres_log_line(line: str) -> str:
    """Convert an etcd log entry to PostgreSQL's log format; return any other line unchanged.

    >>> entry = '{"level":"warn","ts":"2026-11-24T09:00:00.123456+0100","caller":"a.go","msg":"slow","took":"2s"}'
    >>> to_postgres_log_line(entry)
    '2026-11-24 08:00:00.123 UTC [1] WARNING:  slow took=2s'
    >>> to_postgres_log_line("panic: no"), to_postgres_log_line("7")
    ('panic: no', '7')
    """
    try:
        entry = dict(json.loads(line))
        at = datetime.fromisoformat(entry.pop("ts")).astimezone(UTC)
        level, message = _LEVELS.get(entry.pop("level"), "PANIC"), entry.pop("msg")
    except ValueError, TypeError, KeyError:
        return line
    text = " ".join([message, *(f"{key}={value}" for key, value in entry.items() if key not in _OMITTED)])
    return f"{at:%Y-%m-%d %H:%M:%S}.{at.microsecond // 1000:03} UTC [1] {level}:  {' '.join(text.split())}"


def _ask(member: Endpoint, tls: Path, path: str, **options: Any) -> Response:
    """Send one request, and note for `silent_last` whether the member answered."""
    try:
        response = https.request(member, tls, path, **options)
    except ConnectionFailed:
        _SILENT.setdefault(member, time.monotonic())
        raise
    _SILENT.pop(member, None)
    return response


def _transact(members: Sequence[Endpoint], tls: Path, document: Mapping[str, Any], seconds: float) -> Any:
    for member in silent_last(members):
        with suppress(ConnectionFailed):
            response = _ask(member, tls, "/v3/kv/txn", method="POST", document=document, seconds=seconds)
            if response.accepted:
                return response.body
    raise ConnectionFailed("no member of etcd answers")


def _health(member: Endpoint, tls: Path, seconds: float) -> Health:
    with suppress(ConnectionFailed):
        for path, health in (("/health", Health.HEALTHY), ("/health?exclude=NOSPACE", Health.FULL)):
            response = https.request(member, tls, path, seconds=seconds)
            if response.accepted:
                return health
            if not isinstance(response.body, dict) or response.body.get("reason") != "ALARM NOSPACE":
                break
    return Health.SILENT


def _maintenance_request(member: Endpoint, tls: Path, path: str, document: Mapping[str, Any]) -> Mapping[str, Any]:
    response = https.request(member, tls, f"/v3/{path}", method="POST", document=document, seconds=_WORK_SECONDS)
    if not response.accepted or not isinstance(response.body, dict):
        raise ConnectionFailed(f"etcd on {member}: {response.body}")
    return response.body


def _mean(metrics: str, name: str) -> float:
    r"""Return the mean of a histogram; 0 if it is empty or missing.

    >>> _mean("wait_sum 3\nwait_count 2", "wait")
    1.5
    """
    found = dict(re.findall(rf"^{name}_(sum|count) (\S+)$", metrics, re.MULTILINE))
    return float(found.get("sum", 0)) / max(1.0, float(found.get("count", 0)))
