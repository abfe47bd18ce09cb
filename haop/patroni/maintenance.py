"""The space of etcd: its alarm NOSPACE, and how to end it (etcd's documentation, "Maintenance")."""

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from enum import Enum, auto
from itertools import repeat
from pathlib import Path
from typing import Any

from haop.errors import ConnectionFailed
from haop.model.endpoint import Endpoint
from haop.model.spec import ClusterSpec
from haop.patroni import rest

_WORK_SECONDS = 300.0  # to compact or to rewrite a file of etcd's quota, 2 GB


class Condition(Enum):
    """How a member is."""

    WELL = auto()
    FULL = auto()  # it has a majority, but refuses writes
    SILENT = auto()  # it does not answer, or has no majority


def members(spec: ClusterSpec) -> list[Endpoint]:
    """Where the members answer, in the order of haop.toml; none on one machine."""
    places = spec.places
    return [Endpoint(places.host(voter).address, places.etcd_port) for voter in places.voters] if places else []


def conditions(asked: Sequence[Endpoint], tls: Path, seconds: Sequence[float] = ()) -> Mapping[Endpoint, Condition]:
    """Ask them all at once; `seconds` is the timeout of each."""
    with ThreadPoolExecutor(len(asked), thread_name_prefix="etcd") as pool:
        found = pool.map(_condition, asked, repeat(tls), seconds or repeat(rest.SECONDS))
        return dict(zip(asked, found, strict=True))


def _condition(member: Endpoint, tls: Path, seconds: float) -> Condition:
    with suppress(ConnectionFailed):
        for path, condition in (("/health", Condition.WELL), ("/health?exclude=NOSPACE", Condition.FULL)):
            answer = rest.ask(member, tls, path, seconds=seconds)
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
    answer = rest.ask(member, tls, f"/v3/{what}", method="POST", document=document, seconds=_WORK_SECONDS)
    if not answer.accepted or not isinstance(answer.body, dict):
        raise ConnectionFailed(f"etcd on {member}: {answer.body}")
    return answer.body
