"""Runs the client process during a failover, collects its attempts, and computes write gaps and losses."""

import json
import subprocess
import sys
import threading
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import pairwise
from typing import Any, NamedTuple

from psycopg.conninfo import make_conninfo

from benchmarks.clients import ACKNOWLEDGED
from haop.clients.postgres.connection import Login
from haop.errors import DeadlineExceeded
from haop.model.service import Endpoint
from haop.system.waiting import wait_until

WRITER, READER, READER_OF_STANDBYS, KEPT, NEW = "writer", "reader, any", "reader, prefer-standby", "kept", "new"


class Attempt(NamedTuple):
    """One statement of one client, or its failure to get a connection."""

    client: str
    number: int
    begun: float
    ended: float
    port: int | None
    outcome: str


class Ledger:
    """The attempts that the clients have reported so far."""

    def __init__(self) -> None:
        self.attempts: list[Attempt] = []

    def acknowledged(self, *clients: str) -> list[Attempt]:
        """The acknowledged attempts of these clients (default: all), in order of completion."""
        found = [
            each
            for each in self.attempts.copy()
            if each.outcome == ACKNOWLEDGED and (not clients or each.client in clients)
        ]
        return sorted(found, key=lambda each: each.ended)

    def first(self, client: str, port: int) -> float | None:
        """When that port first acknowledged something to that client."""
        return next((each.ended for each in self.acknowledged(client) if each.port == port), None)

    def await_first(self, client: str, port: int, *, seconds: float) -> float:
        """Wait until that port acknowledges a statement of that client, and return the time.

        Raises:
            DeadlineExceeded: no acknowledgement within `seconds`.
        """
        return wait_until(
            lambda: self.first(client, port),
            deadline=seconds,
            pause=0.05,
            waiting_for=f"an acknowledgement of port {port} to the {client}",
        )


@contextmanager
def clients(nodes: Mapping[str, Endpoint], login: Login, old: str, first: int, *, direct: bool) -> Iterator[Ledger]:
    """Run the clients of a cluster whose primary is `old`, until the end of the context.

    Multi-host clients list the old primary first. Numbers of writes begin at `first`, and are spaced so that
    no two clients write the same number. `direct` adds two clients that know only the old primary.
    """
    order = [nodes[old], *(endpoint for name, endpoint in nodes.items() if name != old)]
    specs = [
        (WRITER, "write", conninfo(order, login, "read-write"), first),
        (READER, "read", conninfo(order, login, "any"), 0),
        (READER_OF_STANDBYS, "read", conninfo(order, login, "prefer-standby"), 0),
    ]
    if direct:
        only = conninfo(order[:1], login, "any")
        specs += [(KEPT, "kept", only, first + 1_000_000), (NEW, "new", only, first + 2_000_000)]
    with running(specs) as ledger:
        yield ledger


@contextmanager
def running(specs: Sequence[tuple[str, str, str, int]], prefix: Sequence[str] = ()) -> Iterator[Ledger]:
    """Run clients during the block; each is a name, a kind, a conninfo and its first row number."""
    ledger = Ledger()
    argv = (*prefix, sys.executable, "-m", "benchmarks.clients")
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdin
        assert process.stdout
        listener = threading.Thread(target=_listen, args=(process.stdout, ledger))
        listener.start()
        try:
            process.stdin.write(json.dumps(specs) + "\n")
            process.stdin.flush()
            names = {client for client, *_ in specs}
            wait_until(
                lambda: names == {each.client for each in ledger.acknowledged()},
                deadline=30,
                waiting_for="an answer to each client",
            )
            yield ledger
        finally:
            process.stdin.close()
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:
                process.kill()
            listener.join()


def conninfo(order: Sequence[Endpoint], login: Login, session: str) -> str:
    """A multi-host connection string with that `target_session_attrs`."""
    hosts, ports = ",".join(each.host for each in order), ",".join(str(each.port) for each in order)
    more: dict[str, Any] = {"connect_timeout": 2, "target_session_attrs": session, "gssencmode": "disable"}
    return make_conninfo(host=hosts, port=ports, **login.parameters(), **more)


def _listen(lines: Iterator[str], ledger: Ledger) -> None:
    for line in lines:
        ledger.attempts.append(Attempt(*json.loads(line)))


class ClientFigures(NamedTuple):
    """What the clients measured in one repetition: seconds, and numbers of writes."""

    write_gap: float  # the longest time between two acknowledged writes, even if they were lost later
    last_before: float  # the start of that gap (monotonic clock)
    first_after: float  # its end
    read_gap: float  # the longest time between two reads, with target_session_attrs=any
    standby_read_gap: float  # the same with prefer-standby
    acknowledged: int
    lost: int  # acknowledged to any client, but missing on the surviving primary
    lost_late: int  # of these, acknowledged by the old primary after the new one had acknowledged a write
    late: int  # all writes that the old primary acknowledged after that


def client_figures(ledger: Ledger, survivors: Collection[int], old_port: int, promoted_at: float) -> ClientFigures:
    """Compute a repetition's figures from the clients' attempts and the surviving primary's rows.

    Raises:
        DeadlineExceeded: a client got fewer than two replies.
    """
    writes = ledger.acknowledged(WRITER, KEPT, NEW)
    lost = [each for each in writes if each.number not in survivors]
    late = [each for each in writes if each.port == old_port and each.ended > promoted_at and each.begun > promoted_at]
    write_gap = longest(ledger.acknowledged(WRITER))
    read_gap, standby_read_gap = (longest(ledger.acknowledged(client)) for client in (READER, READER_OF_STANDBYS))
    return ClientFigures(
        write_gap=write_gap[1] - write_gap[0],
        last_before=write_gap[0],
        first_after=write_gap[1],
        read_gap=read_gap[1] - read_gap[0],
        standby_read_gap=standby_read_gap[1] - standby_read_gap[0],
        acknowledged=len(writes),
        lost=len(lost),
        lost_late=sum(each.port == old_port and each.ended > promoted_at for each in lost),
        late=len(late),
    )


def longest(answered: Sequence[Attempt]) -> tuple[float, float]:
    """The start and the end of the longest gap between two replies."""
    if len(answered) < 2:
        raise DeadlineExceeded("a client was not answered twice")
    return max(((a.ended, b.ended) for a, b in pairwise(answered)), key=lambda pair: pair[1] - pair[0])
