"""The audit trail: read from its end, bounded in size, and failovers are retained."""

import json
import threading
from datetime import UTC, datetime, timedelta
from itertools import islice
from pathlib import Path

import pytest

from haop.core.operations import logs
from haop.core.project import Event, Project
from haop.core.state import event_log
from haop.core.state.records.operations import EVENTS
from haop.model.config.spec import ClusterSpec
from tests.support import bytes_read

_START = datetime(2026, 1, 1, tzinfo=UTC)


def _project(where: Path) -> Project:
    cluster = {"name": "shop", "postgres": 18, "runtime": "local"}
    nodes = [{"name": f"db{number}", "port": 5431 + number} for number in (1, 2)]
    return Project(where, ClusterSpec.from_toml({"cluster": cluster, "database": _DATABASE, "nodes": nodes}))


_DATABASE = {"name": "shop", "owner": "shop"}


def _line(number: int, action: str = "up") -> str:
    at = (_START + timedelta(seconds=number)).isoformat(timespec="milliseconds")
    values = {"at": at, "actor": "dba", "action": action, "outcome": "done", "node": None, "detail": f"number {number}"}
    return json.dumps({**values, "duration_seconds": 0.1}) + "\n"


def test_recent_events_are_read_without_scanning_the_file(tmp_path: Path) -> None:
    project = _project(tmp_path)
    project.dot_haop.mkdir()
    count = 50_000
    with (project.dot_haop / EVENTS.name).open("w") as file:
        file.writelines(_line(number, "guard sync" if number % 10 == 0 else "up") for number in range(count))
        file.write('{"at": "2026-')  # a crash cut it short
    before = bytes_read()
    (last,) = islice((event for event in project.newest_events() if event.action == "guard sync"), 1)
    assert last.detail == f"number {count - 10}"
    since = _START + timedelta(seconds=count - 3)
    assert [event.detail for event in project.events(since)] == [f"number {count - left}" for left in (3, 2, 1)]
    assert [event.detail for event in logs.events(project, last=2)] == [f"number {count - left}" for left in (2, 1)]
    assert next(event.detail for event in logs.events(project, last=9, since=since)) == f"number {count - 3}"
    assert bytes_read() - before < 4 * 2**20, "of a file of more than 7 MB"
    assert sum(1 for _ in project.events()) == count


def test_audit_trail_is_bounded_and_retains_failovers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_log, "LIMIT", 20_000)
    project = _project(tmp_path)
    for number in range(2000):
        action = (
            "guard failover" if number % 100 == 0 else "drill failover kill" if number % 100 == 50 else "guard sync"
        )
        project.record(action, "done", at=_START + timedelta(seconds=number), detail=f"number {number}")
    assert sum(file.stat().st_size for file in project.dot_haop.glob("events.jsonl*")) < 60_000
    details = [event.detail for event in project.events()]
    assert {f"number {number}" for number in range(0, 2000, 50)} <= {*details}
    assert len(details) == len({*details}), "no event is listed twice"
    assert details == sorted(details, key=lambda detail: int(str(detail).split()[1])), "the oldest first"
    assert details == [event.detail for event in project.newest_events()][::-1]
    assert details[-50:] == [f"number {number}" for number in range(1950, 2000)]


def test_events_that_replace_data_or_move_the_writes_outlast_every_rotation(tmp_path, monkeypatch):
    monkeypatch.setattr(event_log, "LIMIT", 1000)
    project = _project(tmp_path)
    lasting = [
        "restore", "restore table", "restore --production", "keep old data", "promote", "promotion", "move", "upgrade",
        "upgrade --back", "protect", "protect --accept-data", "other data", "archive gap", "follow", "follow --stop",
        "guard hand-over", "guard handed over", "guard superseded", "guard Reinstate", "choose primary", "recover etcd",
        "remove member of etcd", "replace member of etcd", "refill", "stop removed node",
    ]  # fmt: skip
    routine = ["up", "backup", "restore-point", "render", "guard follow", "guard stop with stack"]
    for action in (*lasting, *routine, *["guard sync"] * 40):
        project.record(action, "done", at=_START)
    assert [event.action for event in project.events() if event.action != "guard sync"] == lasting


def test_interrupted_rotation_is_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_log, "LIMIT", 1000)
    project = _project(tmp_path)
    kept, last = (project.dot_haop / f"{EVENTS.name}.{number}" for number in (2, 1))
    project.dot_haop.mkdir()
    for file in (kept, last):  # the important events are already retained; the rotated file was to be replaced next
        file.write_text(_line(1, "failover"))
    for number in range(2, 12):
        project.record("up", "done", at=_START + timedelta(seconds=number), detail=f"number {number}")
    details = [event.detail for event in project.events()]
    assert details.count("number 1") == 1
    assert details[-1] == "number 11"


def test_concurrent_writers_lose_no_event(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_log, "LIMIT", 5000)
    project = _project(tmp_path)

    def write(writer: int) -> None:
        for number in range(200):
            project.record("failover", "done", at=datetime.now(UTC), detail=f"{writer}: {number}")

    writers = [threading.Thread(target=write, args=(writer,)) for writer in range(4)]
    for writer in writers:
        writer.start()
    for writer in writers:
        writer.join()
    details = {event.detail for event in project.events()}
    assert {f"{writer}: {number}" for writer in range(4) for number in range(200)} == details


@pytest.mark.parametrize(
    ("actor", "line"), [("guard", "guard failover db2 done"), ("dba", "dba guard failover db2 done")]
)
def test_guard_is_named_once(actor: str, line: str) -> None:
    assert logs.format_event(Event(at=_START, actor=actor, action="guard failover", outcome="done", node="db2")) == line
