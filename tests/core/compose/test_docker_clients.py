"""A command leaves no connection to Docker open, without the help of the garbage collector."""

import gc

import psutil
import pytest

from tests import support


@pytest.mark.ci
def test_a_command_that_fails_closes_its_sockets(haop, folder):
    support.make_project(folder, runtime="compose")
    gc.disable()
    try:
        before = psutil.Process().net_connections("unix")
        done = haop("switchover", "--yes")
        assert "needs one primary" in done.err
        assert psutil.Process().net_connections("unix") == before
    finally:
        gc.enable()
