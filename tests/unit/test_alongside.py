"""Calls that run while a block does."""

import signal
import threading
import time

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


def test_ctrl_c_after_the_block_awaits_the_calls():
    done = []

    def call():
        time.sleep(0.1)  # for the block to end
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGUSR1)
        time.sleep(0.1)
        done.append("call")

    before = signal.signal(signal.SIGUSR1, signal.default_int_handler)  # a background job ignores SIGINT
    try:
        with pytest.raises(KeyboardInterrupt), alongside(call):
            done.append("block")
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert done == ["block", "call"]
