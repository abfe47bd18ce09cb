"""Measures how long synchronous commits block when both WAL senders are frozen in the state `streaming`.

End to end: a client's INSERT, the guard's probes, and the durable record that the guard writes before it stops waiting
for a standby. There is no peer to compare with: other managers keep waiting for a streaming standby until a timeout.
"""

import os
import signal
import statistics
import sys
import time

from haop.cluster import Cluster
from haop.engines.streaming import unconfirmed_standbys
from haop.operations.up import up
from haop.system.waiting import wait_until
from tests import support

AT_MOST_SECONDS = 11.0


def main(runs: int) -> None:
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", durability="sync", nodes=3, guard=True)) as shop,
    ):
        up(shop, support.Quiet())
        primary = support.primary_of(shop)
        support.sql(shop, primary, "CREATE TABLE written (at timestamptz DEFAULT now())")
        taken = [hang(shop, primary, 2 + 0.37 * number % 1) for number in range(runs)]
    word = "met" if max(taken) <= AT_MOST_SECONDS else "MISSED"
    print(
        f"both senders stopped, durability sync: writes hung for {statistics.median(taken):.2f} s "
        f"[{min(taken):.2f} to {max(taken):.2f}], {runs} runs (at most {AT_MOST_SECONDS:g} s: {word})",
        flush=True,
    )


def hang(cluster: Cluster, primary: str, after: float) -> float:
    """Freeze the WAL senders and return how long the next commit blocks.

    The client first writes for `after` seconds, so that each run hits another phase of the guard's loop.
    """
    senders = [int(str(pid)) for (pid,) in support.sql(cluster, primary, "SELECT pid FROM pg_stat_replication")]
    with support.connect(cluster, primary, cluster.accounts.admin) as client:
        client.autocommit = True
        end = time.monotonic() + after
        while time.monotonic() < end:
            client.execute("INSERT INTO written DEFAULT VALUES")
            time.sleep(0.01)
        begun = time.monotonic()
        for pid in senders:
            os.kill(pid, signal.SIGSTOP)
        try:
            client.execute("INSERT INTO written DEFAULT VALUES")
            return time.monotonic() - begun
        finally:
            for pid in senders:
                os.kill(pid, signal.SIGCONT)
            wait_until(
                lambda: not unconfirmed_standbys.names(cluster.project),
                deadline=120,
                waiting_for="both to confirm again",
            )


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 10)
