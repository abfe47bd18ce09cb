"""Calls that run while a block does."""

import threading

import pytest

from haop.system.alongside import alongside


def fail():
    raise OSError


def test_error_of_a_call_is_raised_after_the_block():
    done = []
    with pytest.raises(OSError, match=r"^$"), alongside(fail):
        done.append("block")
    assert done == ["block"]


def test_interrupted_block_awaits_the_calls_and_keeps_its_own_error():
    interrupted, done = threading.Event(), []

    def interrupt():
        interrupted.set()
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt), alongside(fail, lambda: done.append(interrupted.wait(60))):
        interrupt()
    assert done == [True]
