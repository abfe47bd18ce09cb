"""Measures the README's table "What survives what", and rewrites it after each cell.

It needs root, an ssh server, the images of `.ci/docker`, and the registry of `.ci/current-engine`. Each column has new
hosts, so a failure costs no other.
Progress goes to standard error; standard output has haop's commands and what they print.
"""

import argparse
import signal
import statistics
import sys
import time
import traceback
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from benchmarks.figures import Cell, record
from benchmarks.survival import faults
from benchmarks.survival.deployments import DEPLOYMENTS, SCALE, Plain, WithHaop
from benchmarks.survival.machine import three_machines
from benchmarks.survival.memory import idle_mebibytes
from benchmarks.survival.rates import rates

# The drop comes before pgbench's WAL, which the search for its commit would read. The loss ends a deployment.
_ROWS = ("drop", "memory", "rates", "restart", "kill", "hang", "lost")
_FAULTS = {
    "drop": (faults.drop_table, 1),
    "restart": (faults.restart, 3),
    "kill": (faults.kill, 3),
    "hang": (faults.hang, 3),
    "lost": (faults.lose_machine, 1),
}
_ROUNDS = 5  # of pgbench


class Progress:
    def __init__(self) -> None:
        self.failed: list[str] = []
        self._begun = time.monotonic()

    def say(self, text: str) -> None:
        print(f"[{time.monotonic() - self._begun:4.0f} s] {text}", file=sys.stderr, flush=True)

    @contextmanager
    def part(self, options: str) -> Iterator[None]:
        """A failure is noted with the options that repeat the part."""
        self.say(options)
        try:
            yield
        except Exception:  # noqa: BLE001 - the other parts are still worth measuring
            self.say(f"FAILED: {traceback.format_exc()}")
            self.failed.append(options)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--columns", nargs="+", choices=DEPLOYMENTS, default=DEPLOYMENTS)
    parser.add_argument("--rows", nargs="+", choices=_ROWS, default=_ROWS)
    parser.add_argument("--trial", action="store_true", help="15 MB and one repetition; records nothing")
    options, progress = parser.parse_args(), Progress()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the hosts are removed
    for column in options.columns:
        with progress.part(f"--columns {column}"), three_machines() as machines:
            deployment = DEPLOYMENTS[column](machines, 1 if options.trial else SCALE)
            deployment.set_up()
            for row in sorted(set(options.rows), key=_ROWS.index):
                deployment.await_health()
                with progress.part(f"--columns {column} --rows {row}"):
                    cells = _measure(deployment, row, progress, is_trial=options.trial)
                    progress.say(f"  {cells}")
                    if not options.trial:
                        record("survival", column, cells)
    if progress.failed:
        raise SystemExit("\n  ".join(("these cells keep their former figures; repeat them with:", *progress.failed)))


def _measure(deployment: Plain, row: str, progress: Progress, *, is_trial: bool) -> Mapping[str, Cell]:
    if row == "memory":
        return {row: idle_mebibytes(deployment)}
    if row == "rates":
        if isinstance(deployment, WithHaop):
            return rates(deployment, 1 if is_trial else _ROUNDS)
        return {"page": (100,), "queries": (100, 100)}
    fault, runs = _FAULTS[row]
    seconds, lost = [], 0
    for _ in range(1 if is_trial else runs):
        outage = fault(deployment)
        progress.say(f"  {outage}")
        if outage.seconds is None:
            return {row: f"still down after {faults.WATCH_SECONDS} s"}
        seconds.append(outage.seconds)
        lost += outage.lost
    return {row: (statistics.median(seconds), lost, min(seconds), max(seconds))}


if __name__ == "__main__":
    main()
