"""A route's circuit breaker: which hosts it tries, when it is down, and how it recovers.

The opener is a fake: real servers cannot be made to refuse in a given order (tests/django has them).
"""

import threading
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

import psycopg
import pytest

from haop.django import watch
from haop.django.outages import ConnectionDenied, RouteDown
from haop.django.routes import PREFER_STANDBY, READ_WRITE, ROUTES, Down, Route, Watcher
from haop.django.signals import database_state_changed
from haop.system.waiting import wait_until

HOSTS = (("db1", "5432"), ("db2", "5432"))
PRIMARY, STANDBY, GONE, FULL, LOCKED, HUNG = "primary", "standby", "gone", "full", "locked", "hung"
ERRORS = {
    GONE: 'connection failed: connection to server at "db1" failed: Connection refused',
    FULL: "FATAL:  lo siento, ya tenemos demasiados clientes",
    LOCKED: 'FATAL:  password authentication failed for user "shop"',
}


@dataclass
class Link:
    host: str
    session: str

    def close(self) -> None:
        pass


@dataclass
class FakeServers:
    """The state of each server, and the connection attempts that it received."""

    db1: str = PRIMARY
    db2: str = STANDBY
    asked: list[tuple[str, str]] = field(default_factory=list)

    def open(self, place: Mapping[str, str]) -> Link:
        host, session = place["host"], place["target_session_attrs"]
        self.asked.append((host, session))
        state = getattr(self, host)
        if state == HUNG:
            raise psycopg.errors.ConnectionTimeout("connection timeout expired")
        if state in ERRORS:
            raise (psycopg.OperationalError if state == GONE else ConnectionDenied)(ERRORS[state])
        if session == READ_WRITE and state == STANDBY:
            raise psycopg.OperationalError("connection failed: session is read-only")
        if session == "standby" and state == PRIMARY:
            raise psycopg.OperationalError("connection failed: server is not in hot standby mode")
        return Link(host, session)


def route(wants: str) -> tuple[Route, list[Down | None]]:
    """A fresh route that the background threads retry, and the list of its changes: None when it is up again."""
    made = ROUTES.get(HOSTS, wants, object())
    changes: list[Down | None] = []
    made.watchers["test"] = Watcher(lambda now, _: changes.append(now), lambda _: None)
    MADE.append(made)
    return made, changes


MADE: list[Route] = []


@pytest.fixture(autouse=True)
def _reset_routes() -> Iterator[None]:
    yield
    while MADE:
        MADE.pop().reset()  # else the background threads would keep retrying


def test_writes_try_the_last_primary_first() -> None:
    servers, (writes, changes) = FakeServers(db1=STANDBY, db2=PRIMARY), route(READ_WRITE)
    assert writes.connect(servers.open).host == "db2"
    assert writes.connect(servers.open).host == "db2"
    assert servers.asked == [("db1", READ_WRITE), ("db2", READ_WRITE), ("db2", READ_WRITE)]
    assert (changes, writes.unreachable) == ([], {})


@pytest.mark.parametrize(
    ("db1", "db2", "expected"),
    [(PRIMARY, STANDBY, "db2"), (STANDBY, PRIMARY, "db1"), (PRIMARY, GONE, "db1"), (GONE, PRIMARY, "db2")],
)
def test_reads_prefer_a_standby_and_fall_back_to_the_primary(db1: str, db2: str, expected: str) -> None:
    servers, (reads, changes) = FakeServers(db1=db1, db2=db2), route(PREFER_STANDBY)
    assert reads.connect(servers.open).host == expected
    assert changes == []


def test_unreachable_host_is_tried_once() -> None:
    servers, (writes, _) = FakeServers(db1=GONE, db2=PRIMARY), route(READ_WRITE)
    for _ in range(5):
        assert writes.connect(servers.open).host == "db2"
    assert [host for host, session in servers.asked if session == READ_WRITE].count("db1") == 1
    servers.db1 = STANDBY
    wait_until(lambda: not writes.unreachable, deadline=10, waiting_for="the background to reach it")


def test_host_that_times_out_twice_counts_as_hanging() -> None:
    servers, (writes, _) = FakeServers(db1=HUNG, db2=PRIMARY), route(READ_WRITE)
    assert writes.connect(servers.open).host == "db2"
    wait_until(lambda: HOSTS[0] in ROUTES.hanging, deadline=10, waiting_for="it to be late once more")
    servers.db1 = STANDBY
    wait_until(lambda: HOSTS[0] not in ROUTES.hanging, deadline=10, waiting_for="the background to reach it")


def test_an_unreachable_host_is_tried_before_a_route_is_down() -> None:
    """It may have come back a moment ago."""
    servers, (reads, changes) = FakeServers(db1=PRIMARY, db2=GONE), route(PREFER_STANDBY)
    assert reads.connect(servers.open).host == "db1"
    reads.retry_unreachable = lambda: None  # type: ignore[method-assign]  # no background retry yet
    servers.db1, servers.db2 = GONE, STANDBY
    assert reads.connect(servers.open).host == "db2"
    assert (changes, list(reads.unreachable)) == ([], [0])


def test_route_without_a_primary_fails_fast_and_recovers() -> None:
    servers, (writes, changes) = FakeServers(db1=GONE, db2=STANDBY), route(READ_WRITE)
    with pytest.raises(RouteDown, match=r"no primary: db1:5432: .*Connection refused; db2:5432: .*read-only"):
        writes.connect(servers.open)
    askers: list[threading.Thread] = []

    def open_(place: Mapping[str, str]) -> Link:
        askers.append(threading.current_thread())
        return servers.open(place)

    assert [each for each in servers.asked if each[1] == READ_WRITE][:2] == [("db1", READ_WRITE), ("db2", READ_WRITE)]
    for _ in range(100):
        with pytest.raises(RouteDown):
            writes.connect(open_)
    assert threading.current_thread() not in askers, "only the background makes attempts"
    servers.db2 = PRIMARY
    wait_until(lambda: writes.down is None, deadline=10, waiting_for="the background to find the primary")
    assert writes.connect(servers.open).host == "db2"
    assert [bool(change) for change in changes] == [True, False], "each change is reported once"


@pytest.mark.parametrize("state", [FULL, LOCKED])
def test_denied_connection_is_no_outage(state: str) -> None:
    servers, (writes, changes) = FakeServers(db1=state, db2=STANDBY), route(READ_WRITE)
    with pytest.raises(psycopg.OperationalError) as refused:
        writes.connect(servers.open)
    assert not isinstance(refused.value, RouteDown)
    assert (changes, writes.down, writes.unreachable) == ([], None, {})


def test_other_host_is_tried_first_after_a_lost_connection() -> None:
    servers, (writes, _) = FakeServers(), route(READ_WRITE)
    assert writes.connect(servers.open).host == "db1"
    writes.connection_lost(("db1", "5432"))
    servers.db1, servers.db2 = GONE, PRIMARY
    servers.asked.clear()
    assert writes.connect(servers.open).host == "db2"
    assert servers.asked == [("db2", READ_WRITE)]


def test_stale_failure_does_not_mark_the_route_down() -> None:
    """The attempt began while no server was usable; another thread has connected since."""
    servers, (writes, changes) = FakeServers(db1=GONE, db2=STANDBY), route(READ_WRITE)

    def late(place: Mapping[str, str]) -> Link:
        if place["host"] == "db2" and servers.db2 == STANDBY:
            servers.db2 = PRIMARY
            assert writes.connect(servers.open).host == "db2"
            raise psycopg.OperationalError("server closed the connection unexpectedly")
        return servers.open(place)

    assert writes.connect(late).host == "db2"
    assert changes == []


def test_many_threads_see_one_change() -> None:
    servers, (writes, changes) = FakeServers(db1=GONE, db2=GONE), route(READ_WRITE)

    def ask() -> None:
        with pytest.raises(psycopg.OperationalError):
            writes.connect(servers.open)

    threads = [threading.Thread(target=ask) for _ in range(20)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(changes) == 1
    servers.db1 = PRIMARY
    wait_until(
        lambda: writes.down is None and not writes.unreachable.get(0), deadline=10, waiting_for="it to come back"
    )
    servers.db2 = STANDBY
    wait_until(lambda: not writes.unreachable, deadline=10, waiting_for="all hosts to be reached")


def test_a_change_is_logged_once_and_sent_as_a_signal(caplog: pytest.LogCaptureFixture) -> None:
    servers, (writes, _) = FakeServers(db1=GONE, db2=STANDBY), route(READ_WRITE)
    signals: list[dict[str, object]] = []

    def receiver(sender: object, alias: str, **details: object) -> None:
        signals.append({"alias": alias, "up": details["up"], "seconds": details["seconds"]})

    watch.report_changes("default", writes, lambda: None)
    database_state_changed.connect(receiver)
    try:
        with caplog.at_level("INFO", logger="haop.django"):
            for _ in range(3):
                with pytest.raises(RouteDown):
                    writes.connect(servers.open)
            servers.db2 = PRIMARY
            wait_until(lambda: len(signals) == 2, deadline=10, waiting_for="both changes to be signalled")
    finally:
        database_state_changed.disconnect(receiver)
    assert signals[0] == {"alias": "default", "up": False, "seconds": None}
    assert (signals[1]["up"], isinstance(signals[1]["seconds"], float)) == (True, True)
    records = [record for record in caplog.records if record.name == "haop.django"]
    assert [(record.levelname, vars(record)["alias"], vars(record)["up"]) for record in records] == [
        ("WARNING", "default", False),
        ("WARNING", "default", True),
    ]
    assert "Connection refused" in vars(records[0])["reason"]


def test_stale_timeout_does_not_mark_a_host_as_hanging() -> None:
    """The background attempt began while the network was cut; a request has connected since."""
    servers, (writes, _), late = FakeServers(), route(READ_WRITE), threading.Event()

    def open_(place: Mapping[str, str]) -> Link:
        if place["target_session_attrs"] == "any" and not late.is_set():
            late.wait(10)
            raise psycopg.errors.ConnectionTimeout("connection timeout expired")
        return servers.open(place)

    writes.connect(open_)
    writes.mark_hanging(0, "it does not answer")
    time.sleep(0.2)  # the background has begun to try
    writes.connect(open_)
    late.set()
    wait_until(lambda: not writes.unreachable, deadline=10, waiting_for="the trial to end")
    assert HOSTS[0] not in ROUTES.hanging
