"""Runs `haop status --watch` on a terminal."""

import os
import pty
import re
import select
import subprocess
import sys

from haop.core.cluster import Cluster
from haop.system.waiting import wait_until


class Terminal:
    """A pseudo-terminal that runs `haop status --watch`."""

    def __init__(self, cluster: Cluster) -> None:
        self._ours, theirs = pty.openpty()
        argv = (sys.executable, "-m", "haop", "-C", str(cluster.project.root), "status", "--watch")
        environment = {**os.environ, "TERM": "xterm", "COLUMNS": "100", "LINES": "50"}
        self.process = subprocess.Popen(argv, stdin=theirs, stdout=theirs, stderr=theirs, env=environment)
        os.close(theirs)
        self._seen = ""

    def shows(self, text: str) -> bool:
        while select.select([self._ours], [], [], 0.1)[0]:
            try:
                self._seen += os.read(self._ours, 65536).decode(errors="replace")
            except OSError:  # the program has ended
                break
        return text in re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", self._seen)

    def await_text(self, text: str) -> None:
        wait_until(lambda: self.shows(text), deadline=60, waiting_for=repr(text))

    def lists(self, *nodes: str) -> bool:
        """Whether the last whole screen has the nodes in this order."""
        self.shows("")
        *_, screen, _ = ("", "", *self._seen.split("\x1b[H"))
        rows = re.findall(r"^\W*(db\d)", re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", screen), re.MULTILINE)
        return tuple(rows[: len(nodes)]) == nodes

    def press(self, key: str) -> None:
        self._seen = ""
        os.write(self._ours, key.encode())
