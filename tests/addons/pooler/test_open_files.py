"""The pooler's 1,000 clients and their sessions need more file descriptors than a process usually has."""

import resource
from contextlib import ExitStack

import pytest

from tests.addons.pooler.support import connect, pooled, pooler_dsn


def test_thousand_clients_connect_under_default_open_files_limit():
    """The pooler inherits the limits of the test."""
    limits = _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < 4096:
        pytest.skip(f"this machine allows only {hard} open files")
    with ExitStack() as until:
        until.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        resource.setrlimit(resource.RLIMIT_NOFILE, (1024, hard))
        address = pooler_dsn(until.enter_context(pooled("local", parameters={"max_connections": "100"})))
        resource.setrlimit(resource.RLIMIT_NOFILE, (4096, hard))
        for _ in range(19):
            until.enter_context(connect(address)).execute("BEGIN")
        links = [until.enter_context(connect(address)) for _ in range(981)]
        assert links[-1].execute("SELECT 1").fetchall() == [(1,)]
