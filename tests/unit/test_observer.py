"""The drill observer's detection of two primaries."""

import time

from haop.clients.postgres.connection import Login
from haop.drills.ledger import Ledger
from haop.drills.stage import Observer
from haop.model.server import Role


def test_last_answer_of_a_dead_primary_is_no_split_brain() -> None:
    ledger = Ledger()
    observer = Observer(ledger, {}, Login(user="postgres", password=""))
    for name in ("db1", "db1", "db2", "db2"):
        observer.record(name, time.monotonic(), Role.PRIMARY, 1)
    assert not ledger.moments
    observer.record("db1", time.monotonic(), Role.PRIMARY, 1)
    assert [each.event for each in ledger.moments] == ["two nodes answer as primary"]
