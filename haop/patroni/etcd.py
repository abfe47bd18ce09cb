"""Asks members of etcd how they are (etcd's documentation, "Monitoring etcd" and "Tuning")."""

import json
import re
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from haop.errors import ConnectionFailed
from haop.model.endpoint import Endpoint
from haop.model.examined import VoterSeen
from haop.patroni import rest

_SILENT: set[Endpoint] = set()  # they did not answer their last request
_FSYNC = "etcd_disk_wal_fsync_duration_seconds"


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
            answer = rest.ask(member, tls, f"/v3/{what}", method="POST", document=document)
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


def votes(member: Endpoint, tls: Path, seconds: float = rest.SECONDS) -> bool:
    """Whether a member answers in time and knows a leader, so that there is a majority."""
    try:
        answer = rest.ask(member, tls, "/health", seconds=seconds)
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
    metrics = str(rest.ask(member, tls, "/metrics").body)
    version = rest.ask(member, tls, "/version").body
    return VoterSeen(version=str(version["etcdserver"]), fsync_seconds=_mean(metrics, _FSYNC))


def _mean(metrics: str, name: str) -> float:
    r"""The mean of a histogram; 0 if it is empty or missing.

    >>> _mean("wait_sum 3\nwait_count 2", "wait")
    1.5
    """
    found = dict(re.findall(rf"^{name}_(sum|count) (\S+)$", metrics, re.MULTILINE))
    return float(found.get("sum", 0)) / max(1.0, float(found.get("count", 0)))
