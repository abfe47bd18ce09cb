"""With local processes, the store's program runs as the servers' user."""

import os
import sys

import pytest

from tests.backup.store_setup import init, store

__all__ = ["init", "store"]  # fixtures


@pytest.mark.skipif(os.geteuid() != 0, reason="only root runs the servers as another user")
def test_store_is_refused_if_the_servers_user_can_run_no_python(init, store, folder, monkeypatch):
    own, old = folder / "home/python3", folder / "bin/python3"
    for python, mode, script in ((own, 0o700, f'exec {sys.executable} "$@"'), (old, 0o755, "exit 1")):
        python.parent.mkdir(mode)
        python.write_text(f"#!/bin/sh\n{script}\n")
        python.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(own))
    monkeypatch.setenv("PATH", f"{old.parent}:{os.environ['PATH']}")

    done = init("shop")

    assert (done.code, f"can run neither haop's Python ({own})" in done.err) == (2, True), done
    assert not [*folder.glob("shop/.haop/local/*/data")]
