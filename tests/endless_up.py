"""`haop up` for tests of Ctrl-C: however late the signal comes, the command is still running.

A fake: the wait for the standbys to stream, which follows the wait for their clones, outlasts the test's deadlines.
A real clone of a small database takes about a second, and a busy machine may keep the test waiting for longer.
"""

import sys
from pathlib import Path

_PROGRAM = """
import time
from unittest.mock import patch

from haop.cli.app import main

with patch("haop.core.engines.streaming.converge._Converging.await_streaming", lambda *_: time.sleep(240)):
    main()
"""


def argv(root: Path) -> tuple[str, ...]:
    """The command for the project in that folder."""
    return (sys.executable, "-c", _PROGRAM, "-C", str(root), "up")
