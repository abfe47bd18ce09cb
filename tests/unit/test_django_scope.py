"""The Django kit's client state: separate for each request and each task, and shared by a nested task."""

from collections.abc import Generator

from django.db.utils import IntegrityError

from haop.django.outages import RouteDown, is_outage
from haop.django.scope import UNKNOWN, asks_replica, begin_request, scope, task, task_begins, task_ends, use_replica


def test_each_worker_task_has_its_own_state() -> None:
    with task():  # isolates this test from the others
        scope().running = 0
        for _ in range(3):
            task_begins()
            assert not scope().wrote
            scope().wrote = True
            task_ends()


def test_nested_task_shares_the_state_of_its_caller() -> None:
    with task():
        scope().wrote = True
        task_begins(sender="called at once, and not queued")
        assert scope().wrote, "it reads what its caller wrote"
        task_ends()
        assert scope().wrote


def test_request_state_does_not_leak_into_the_next_task() -> None:
    with task():
        scope().running = 0
        task_begins()
        request = begin_request(None)
        request.wrote, request.running = True, 0  # answered
        task_ends()
        task_begins()
        assert not scope().wrote


def test_unknown_write_position_is_remembered() -> None:
    with task():
        assert (begin_request(UNKNOWN).position_unknown, scope().written) == (True, None)
        assert (begin_request("0/1").position_unknown, scope().written) == (False, "0/1")


def test_use_replica_in_interleaved_generators_does_not_leak() -> None:
    def rows() -> Generator[int]:
        with use_replica():
            yield 1

    with task():
        one, other = rows(), rows()
        next(one), next(other)
        one.close()
        other.close()
        begin_request(None)
        assert not asks_replica()


def test_error_raised_while_handling_an_outage_is_no_outage() -> None:
    duplicate = IntegrityError("duplicate key")
    duplicate.__context__ = RouteDown("no primary")
    assert not is_outage(duplicate)
