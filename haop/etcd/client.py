"""Requests to etcd: the health of members, keys, the NOSPACE alarm; and its log format."""

import json
import re
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime
from enum import Enum, auto
from itertools import repeat
from pathlib import Path
from typing import Any

from haop.errors import ConnectionFailed
from haop.etcd import https
from haop.model.config.spec import ClusterSpec
from haop.model.diagnosis import VoterSeen
from haop.model.service import Endpoint

_SILENT: set[Endpoint] = set()  # they did not answer their last request
_FSYNC = "etcd_disk_wal_fsync_duration_seconds"

_LEVELS = {"debug": "DEBUG", "info": "INFO", "warn": "WARNING", "error": "ERROR", "fatal": "FATAL"}
_OMITTED = {"caller", "logger", "stacktrace"}  # places in etcd's source

_WORK_SECONDS = 300.0  # to compact or to rewrite a file of etcd's quota, 2 GB

_WRITE_SECONDS = 1.0  # a command waits for it, and does not need it


def silent_last(members: Iterable[Endpoint]) -> list[Endpoint]:
    """The order in which to ask them: a host that is off costs a timeout for each request."""
    return sorted(members, key=lambda member: member in _SILENT)


def ask(members: Sequence[Endpoint], tls: Path, what: str, document: Mapping[str, Any]) -> Mapping[str, Any]:
    """Ask the first member that answers and has a majority ("API reference").

    Args:
        members: their addresses for clients.
        tls: the folder of the cluster's authority.
        what: the path of the request below /v3/.
        document: its arguments.

    Raises:
        ConnectionFailed: none does.
    """
    silent, refused = ConnectionFailed("etcd has no members"), list[ConnectionFailed]()
    for member in silent_last(members):
        try:
            answer = https.ask(member, tls, f"/v3/{what}", method="POST", document=document)
        except ConnectionFailed as error:
            silent = error
            _SILENT.add(member)
            continue
        _SILENT.discard(member)
        if answer.accepted and isinstance(answer.body, dict):
            return answer.body
        refused.append(ConnectionFailed(f"etcd on {member}: {answer.body}"))
    raise refused[0] if refused else silent


def read(members: Sequence[Endpoint], tls: Path, key: str) -> dict[str, Any] | None:
    """The JSON document with that key; None if there is none."""
    found = ask(members, tls, "kv/range", {"key": _coded(key)}).get("kvs")
    return dict(json.loads(b64decode(found[0]["value"]))) if found else None


def write(members: Sequence[Endpoint], tls: Path, key: str, document: Mapping[str, Any]) -> None:
    """Replace the JSON document with that key."""
    put(members, tls, key, json.dumps(document))


def below(members: Sequence[Endpoint], tls: Path, prefix: str) -> dict[str, str]:
    """The texts whose keys begin with a prefix that ends in a slash, by the rest of their keys."""
    found = ask(members, tls, "kv/range", {"key": _coded(prefix), "range_end": _coded(f"{prefix[:-1]}0")})
    return {
        b64decode(each["key"]).decode().removeprefix(prefix): b64decode(each.get("value", "")).decode()
        for each in found.get("kvs", ())
    }


def claim(members: Sequence[Endpoint], tls: Path, key: str, text: str, seconds: int) -> None:
    """Write a key that expires after so many seconds, unless it exists."""
    lease = ask(members, tls, "lease/grant", {"TTL": seconds})["ID"]
    free = {"key": _coded(key), "target": "VERSION", "result": "EQUAL", "version": 0}
    write = {"request_put": {"key": _coded(key), "value": _coded(text), "lease": lease}}
    ask(members, tls, "kv/txn", {"compare": [free], "success": [write]})


def release(members: Sequence[Endpoint], tls: Path, key: str, has_ended: Callable[[str], bool]) -> bool:
    """Read a key, then ask whether its holder has ended, then delete that revision. Returns whether it is gone."""
    if not (found := ask(members, tls, "kv/range", {"key": _coded(key)}).get("kvs")):
        return True
    if not has_ended(b64decode(found[0]["value"]).decode()):
        return False
    same = {"key": _coded(key), "target": "MOD", "result": "EQUAL", "mod_revision": found[0]["mod_revision"]}
    delete = {"request_delete_range": {"key": _coded(key)}}
    return bool(ask(members, tls, "kv/txn", {"compare": [same], "success": [delete]}).get("succeeded"))


def put(members: Sequence[Endpoint], tls: Path, key: str, text: str) -> None:
    """Replace the text with that key."""
    ask(members, tls, "kv/put", {"key": _coded(key), "value": _coded(text)})


def delete(members: Sequence[Endpoint], tls: Path, key: str) -> None:
    """Delete that key, if there is one."""
    ask(members, tls, "kv/deleterange", {"key": _coded(key)})


def _coded(text: str) -> str:
    return b64encode(text.encode()).decode()


def position(member: Endpoint, tls: Path) -> int:
    """How much a member knows, whether or not there is a majority; -1 if it does not answer."""
    try:
        return int(ask([member], tls, "maintenance/status", {})["raftIndex"])
    except ConnectionFailed:
        return -1


def votes(member: Endpoint, tls: Path, seconds: float = https.SECONDS) -> bool:
    """Whether a member answers in time and knows a leader, so that there is a majority."""
    try:
        answer = https.ask(member, tls, "/health", seconds=seconds)
    except ConnectionFailed:
        _SILENT.add(member)
        return False
    _SILENT.discard(member)
    return isinstance(answer.body, dict) and answer.body.get("health") == "true"


def examine(member: Endpoint, tls: Path) -> VoterSeen:
    """Its version, and what it has measured since it started.

    Raises:
        ConnectionFailed: it does not answer.
    """
    metrics = str(https.ask(member, tls, "/metrics").body)
    version = https.ask(member, tls, "/version").body
    return VoterSeen(version=str(version["etcdserver"]), fsync_seconds=_mean(metrics, _FSYNC))


def _mean(metrics: str, name: str) -> float:
    r"""The mean of a histogram; 0 if it is empty or missing.

    >>> _mean("wait_sum 3\nwait_count 2", "wait")
    1.5
    """
    found = dict(re.findall(rf"^{name}_(sum|count) (\S+)$", metrics, re.MULTILINE))
    return float(found.get("sum", 0)) / max(1.0, float(found.get("count", 0)))


def as_postgres(line: str) -> str:
    """An entry in the format of PostgreSQL's log; any other line as it is.

    >>> as_postgres('{"level":"warn","ts":"2026-11-24T09:00:00.123456+0100","caller":"a.go","msg":"slow","took":"2s"}')
    '2026-11-24 08:00:00.123 UTC [1] WARNING:  slow took=2s'
    >>> as_postgres("panic: no"), as_postgres("7")
    ('panic: no', '7')
    """
    try:
        entry = dict(json.loads(line))
        at = datetime.fromisoformat(entry.pop("ts")).astimezone(UTC)
        level, message = _LEVELS.get(entry.pop("level"), "PANIC"), entry.pop("msg")
    except (ValueError, TypeError, KeyError):
        return line
    text = " ".join([message, *(f"{key}={value}" for key, value in entry.items() if key not in _OMITTED)])
    return f"{at:%Y-%m-%d %H:%M:%S}.{at.microsecond // 1000:03} UTC [1] {level}:  {' '.join(text.split())}"


class Condition(Enum):
    """How a member is."""

    WELL = auto()
    FULL = auto()  # it has a majority, but refuses writes
    SILENT = auto()  # it does not answer, or has no majority


def members(spec: ClusterSpec) -> list[Endpoint]:
    """Where the members answer, in the order of haop.toml; none on one machine."""
    places = spec.hosts
    return [Endpoint(places.host(voter).address, places.etcd_port) for voter in places.voters] if places else []


def conditions(asked: Sequence[Endpoint], tls: Path, seconds: Sequence[float] = ()) -> Mapping[Endpoint, Condition]:
    """Ask them all at once; `seconds` is the timeout of each."""
    with ThreadPoolExecutor(len(asked), thread_name_prefix="etcd") as pool:
        found = pool.map(_condition, asked, repeat(tls), seconds or repeat(https.SECONDS))
        return dict(zip(asked, found, strict=True))


def _condition(member: Endpoint, tls: Path, seconds: float) -> Condition:
    with suppress(ConnectionFailed):
        for path, condition in (("/health", Condition.WELL), ("/health?exclude=NOSPACE", Condition.FULL)):
            answer = https.ask(member, tls, path, seconds=seconds)
            if answer.accepted:
                return condition
            if not isinstance(answer.body, dict) or answer.body.get("reason") != "ALARM NOSPACE":
                break
    return Condition.SILENT


def make_room(asked: Sequence[Endpoint], tls: Path) -> None:
    """Drop old revisions, defragment one member after the other, and disarm the alarm. No key is changed.

    Raises:
        ConnectionFailed: etcd has no majority, or a step failed.
    """
    answering = [member for member, found in conditions(asked, tls).items() if found is not Condition.SILENT]
    if not answering:
        raise ConnectionFailed("etcd has no majority")
    first = answering[0]
    revision = _ask(first, tls, "maintenance/status", {})["header"]["revision"]
    with suppress(ConnectionFailed):  # it refuses a revision that is compacted already
        _ask(first, tls, "kv/compaction", {"revision": revision, "physical": True})
    for member in answering:
        _ask(member, tls, "maintenance/defragment", {})
    for alarm in _ask(first, tls, "maintenance/alarm", {"action": "GET"}).get("alarms", ()):
        if alarm["alarm"] == "NOSPACE":
            _ask(first, tls, "maintenance/alarm", {**alarm, "action": "DEACTIVATE"})


def _ask(member: Endpoint, tls: Path, what: str, document: Mapping[str, Any]) -> Mapping[str, Any]:
    answer = https.ask(member, tls, f"/v3/{what}", method="POST", document=document, seconds=_WORK_SECONDS)
    if not answer.accepted or not isinstance(answer.body, dict):
        raise ConnectionFailed(f"etcd on {member}: {answer.body}")
    return answer.body


def add(members: Sequence[Endpoint], tls: Path, folder: str, documents: Mapping[str, Any], oldest: str) -> None:
    """Write documents by their names, and delete those whose names sort before `oldest`.

    Raises:
        ConnectionFailed: no member accepts that.
    """
    puts = [
        {"request_put": {"key": _coded_entry(folder + name), "value": _coded_entry(json.dumps(document))}}
        for name, document in documents.items()
        if name >= oldest
    ]
    delete = {"request_delete_range": {"key": _coded_entry(folder), "range_end": _coded_entry(folder + oldest)}}
    _transact(members, tls, {"success": [delete, *puts]}, _WRITE_SECONDS)


def read_journal(members: Sequence[Endpoint], tls: Path, *prefixes: str) -> list[list[bytes]]:
    """For each prefix, the values of the keys that have it; also from a member without a majority.

    Raises:
        ConnectionFailed: no member answers.
    """
    ranges = [
        {"request_range": {"key": _coded_entry(prefix), "range_end": _coded_entry(f"{prefix}~"), "serializable": True}}
        for prefix in prefixes
    ]
    answers = _transact(members, tls, {"success": ranges}, https.SECONDS)["responses"]
    return [[b64decode(each.get("value", "")) for each in one["response_range"].get("kvs", ())] for one in answers]


def _transact(members: Sequence[Endpoint], tls: Path, document: Mapping[str, Any], seconds: float) -> Any:
    for member in silent_last(members):
        with suppress(ConnectionFailed):
            answer = https.ask(member, tls, "/v3/kv/txn", method="POST", document=document, seconds=seconds)
            if answer.accepted:
                return answer.body
    raise ConnectionFailed("no member of etcd answers")


def _coded_entry(text: str) -> str:
    return b64encode(text.encode()).decode()
