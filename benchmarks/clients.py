"""Independent clients in a separate process: they use the cluster as applications do, without haop's code.

Standard input is one line of JSON with each client's kind, conninfo and, for writers, first row number. Each attempt
prints a line `[client, number, begun, ended, port, outcome]`, with times of the system-wide monotonic clock. The
clients exit at the end of input.

    write    multi-host, `target_session_attrs=read-write`: an INSERT every 10 ms, each with a deadline of 1 s
    read     the same with a SELECT; its conninfo sets `target_session_attrs`
    kept     one persistent connection to one node, no deadline: it gets a hung server's reply after it resumes
    new      a new connection to one node for each INSERT, every 50 ms

After a missed deadline the client drops its connection. A client that cannot connect retries at its usual pace.
`connect_timeout` is 2 s, libpq's minimum.
"""

import json
import sys
import threading
import time
from typing import Any

import psycopg
from psycopg.abc import PQGen

PACES = {"write": 0.01, "read": 0.01, "kept": 0.01, "new": 0.05}
DEADLINE_SECONDS = 1.0
LONG_SECONDS = 600.0
ACKNOWLEDGED, FAILED, UNKNOWN = "acknowledged", "failed", "unknown"

INSERT = "INSERT INTO gaps VALUES (%s)"
SELECT = "SELECT id FROM gaps LIMIT 1"


class Link(psycopg.Connection[tuple[Any, ...]]):
    """A connection that waits at most `deadline` seconds for a reply."""

    deadline = LONG_SECONDS

    def wait(self, gen: PQGen[Any], interval: float = 0.1, timeout: float | None = None) -> Any:
        """Wait for the reply; close the connection on a timeout."""
        try:
            return super().wait(gen, interval, timeout=self.deadline if timeout is None else timeout)
        except psycopg.OperationalError as error:
            if not error.sqlstate:
                self.pgconn.finish()
            raise


class Client:
    """One client; call `run` in its own thread."""

    def __init__(self, name: str, kind: str, conninfo: str, number: int) -> None:
        self._name, self._kind, self._conninfo, self._number = name, kind, conninfo, number
        self._link: Link | None = None

    def run(self) -> None:
        """Repeat attempts until shutdown; a client of the kind `kept` does not reconnect."""
        pace = PACES[self._kind]
        while not ENDED.is_set():
            outcome = self._attempt()
            if self._kind == "kept" and outcome != ACKNOWLEDGED:
                break
            ENDED.wait(pace - time.monotonic() % pace)
        self._close()

    def _attempt(self) -> str:
        self._number += 1
        begun, port, outcome = time.monotonic(), None, FAILED
        is_usable = False
        try:
            link = self._link = self._link or self._connect()
            port = link.info.port
            outcome = UNKNOWN  # from here on the server may have received the statement
            if self._kind == "read":
                link.execute(SELECT).fetchone()
            else:
                link.execute(INSERT, [self._number])
            outcome, is_usable = ACKNOWLEDGED, True
        except psycopg.errors.UndefinedTable:  # a hundred logins a second would slow its restore down
            outcome, is_usable = FAILED, True
        except psycopg.Error as error:
            if error.sqlstate:  # the server returned an error
                outcome = FAILED
        row = [self._name, self._number, begun, time.monotonic(), port, outcome]
        with PRINTING:
            print(json.dumps(row), flush=True)
        if not is_usable or self._kind == "new":
            self._close()
        return outcome

    def _connect(self) -> Link:
        # The writes to a standby are deliberate; `haop status` would report them under any other name.
        link = Link.connect(self._conninfo, autocommit=True, application_name="haop benchmark")
        link.prepare_threshold = None
        link.deadline = LONG_SECONDS if self._kind == "kept" else DEADLINE_SECONDS
        return link

    def _close(self) -> None:
        if self._link is not None:
            self._link.close()
            self._link = None


def main() -> None:
    """Run all clients until stdin ends."""
    clients = [Client(*each) for each in json.loads(sys.stdin.readline())]
    sys.setswitchinterval(0.0005)
    for client in clients:
        threading.Thread(target=client.run, daemon=True).start()
    sys.stdin.read()
    ENDED.set()


ENDED = threading.Event()
PRINTING = threading.Lock()

if __name__ == "__main__":
    main()
