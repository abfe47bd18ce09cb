"""`haop status --watch` on a terminal."""

import pytest

from haop.system.waiting import wait_until
from tests import support
from tests.cli.watching import Terminal
from tests.conftest import Haop


def test_watch_shows_wal_history_node_log_and_sorting(runtime: str) -> None:
    with support.folder() as folder, support.running(support.make_project(folder / "shop", runtime=runtime)) as shop:
        terminal = Terminal(shop)
        try:
            terminal.await_text("db1")
            terminal.await_text("of WAL")
            terminal.press("2")
            terminal.await_text("log of db2")
            terminal.press("2")
            terminal.await_text("s sorts by lag")
            shop.runtime.stop("db2")
            terminal.press("s")
            terminal.await_text("s as in haop.toml")
            wait_until(lambda: terminal.lists("db2", "db1"), deadline=60, waiting_for="the node that does not answer")
            terminal.press("q")
            assert terminal.process.wait(30) == 0
        finally:
            terminal.process.kill()
            terminal.process.wait()


@pytest.mark.quick
def test_watch_needs_a_terminal(haop: Haop) -> None:
    assert haop("init", "shop", "--runtime", "local").code == 0
    done = haop("-C", "shop", "status", "--watch")
    assert (done.code, "--watch needs a terminal" in done.err) == (2, True)
