"""The costs of an adopted stack and of a protected one.

Needs root and Docker on this machine's kernel; the part `kill` also needs postgresql-15-repmgr.

    stack     idle processor time and memory, and a page of Django's admin, beside a plain container
    commands  `adopt` with backups; then `up`, `doctor` and `status`
    kill      the write gap of a SIGKILL, beside repmgr
    protect   the page, pgbench and memory of a protected container, beside a plain one
"""

import argparse
import os
import re
import statistics
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from benchmarks import failover, stack
from benchmarks.admin_page import Site, relative_rate
from benchmarks.figures import record
from benchmarks.haop_side import RUNTIMES, haop_side
from benchmarks.stack import Stack
from benchmarks.timing import HAOP, in_turn, paired_ratio
from tests import support

_ADOPTIONS, _COMMANDS, _KILLS = 3, 7, 9
_SETTLE_SECONDS = 15
_QUIET_SECONDS, _IDLE_SECONDS = 20, 60
_PAGE_ROUNDS, _READ_ROUNDS, _WRITE_ROUNDS = 60, 56, 24  # the targets of the first two leave only 3 %
_SCALE, _WARM_UP_SECONDS = 10, 5  # of pgbench


def main() -> None:
    parts = {"protect": protected_beside_plain, "stack": beside_plain, "commands": commands, "kill": kill}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=parts, default=[*parts])
    options = parser.parse_args()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed haop has its bytecode
    for name in options.parts:
        parts[name]()


def _keep(cells: dict[str, float]) -> None:
    print(cells, flush=True)
    record("costs", "measured", cells)


@contextmanager
def _new_stack(name: str) -> Iterator[Stack]:
    with support.folder() as folder, stack.running(folder / f"bench{os.getpid()}{name}") as side:
        yield side


def beside_plain() -> None:
    """Measure and record what an adoption costs a page and an idle stack."""
    with _new_stack("plain") as plain, _new_stack("adopted") as adopted:
        adopted.adopt()
        (plain_cpu, plain_memory), (cpu, memory) = idle([plain, adopted])
        print(f"  % of a core: {plain_cpu:.2f} and {cpu:.2f}; MiB: {plain_memory:.0f} and {memory:.0f}")
        rate = partial(relative_rate, plain=Site(plain.address()))
        cells = {
            "page-kept": rate(Site(adopted.address()), reconnect=False),
            "page": rate(Site(adopted.address()), reconnect=True),
            "page-no-tls": rate(Site(adopted.address(), "disable"), reconnect=True),
            "idle-cpu": cpu / plain_cpu,
            "idle-memory": memory,
        }
    _keep(cells)


def protected_beside_plain() -> None:
    """Measure and record what backups and alerts cost a container. Other stacks of haop would lower its PSS."""
    with _new_stack("plain") as plain, _new_stack("protected") as protected:
        sides = protected, plain
        protected.protect()
        time.sleep(_QUIET_SECONDS + _IDLE_SECONDS)  # the guard loads its last modules within its first minute
        own = protected.groups(protected.cluster)
        cells: dict[str, float | Sequence[float]] = {
            "containers": len(own),
            "memory": statistics.median(_memory_samples(own)),
        }
        ours, theirs = (Site(side.address()) for side in sides)
        for row, reconnect in {"page-kept": False, "page": True}.items():
            rate = partial(_page_rate, reconnect=reconnect)
            cells[row] = paired_ratio(partial(rate, ours), partial(rate, theirs), _PAGE_ROUNDS)
        for side in sides:
            side.in_application("pgbench", "--initialize", "--quiet", f"--scale={_SCALE}")
            side.in_application("psql", "--command=CHECKPOINT")
        for row, script, rounds in (("reads", "select-only", _READ_ROUNDS), ("writes", "tpcb-like", _WRITE_ROUNDS)):
            for side in sides:  # the first use of a page after a checkpoint costs more
                _query_rate(script, side, _WARM_UP_SECONDS)
            rate = partial(_query_rate, script, seconds=1)
            cells[row] = paired_ratio(partial(rate, protected), partial(rate, plain), rounds)
        print(cells, flush=True)
        protected.run(HAOP, "status")  # a backup service that has failed costs nothing
    record("protect", "measured", cells)


def _memory_samples(groups: Sequence[Path]) -> Iterator[float]:
    """Yield the MiB of these cgroups five times: a single sample may meet a short-lived psql."""
    for _ in range(5):
        yield sum(map(stack.memory_bytes, groups)) / 2**20
        time.sleep(0.5)


def _page_rate(site: Site, *, reconnect: bool) -> float:
    return 1 / site.page_seconds(reconnect=reconnect, pages=7)


def _query_rate(script: str, side: Stack, seconds: int) -> float:
    output = side.in_application("pgbench", f"--builtin={script}", f"--time={seconds}", "--client=8", "--no-vacuum")
    if not (found := re.search(r"tps = ([\d.]+)", output)):
        raise SystemExit(f"pgbench completed no transaction in {seconds} s: the machine is too busy")
    return float(found[1])


def idle(stacks: Sequence[Stack]) -> list[tuple[float, float]]:
    """For each stack: per cent of a core, and MiB."""
    time.sleep(_QUIET_SECONDS)
    groups = [each.groups() for each in stacks]
    before = [sum(map(stack.cpu_seconds, each)) for each in groups]
    time.sleep(_IDLE_SECONDS)
    spent = [sum(map(stack.cpu_seconds, each)) - earlier for each, earlier in zip(groups, before, strict=True)]
    memory = [sum(map(stack.memory_bytes, each)) for each in groups]
    return [(100 * seconds / _IDLE_SECONDS, size / 2**20) for seconds, size in zip(spent, memory, strict=True)]


def commands() -> None:
    """Time the adoption of new stacks, and the other commands in the last of them."""
    stacks: list[Stack] = []
    with ExitStack() as current:

        def adopt() -> float:
            current.close()
            stacks.append(side := current.enter_context(_new_stack("adopted")))
            options = ("--yes", "--stop-with-stack", "--no-backup-files", f"--backup={side.folder.parent / 'backups'}")
            seconds = _seconds(side, "adopt", "db", *options, f"--first-port={support.free_ports(2)}")
            time.sleep(_SETTLE_SECONDS)  # Its backup service must not slow the next command down.
            return seconds

        _keep(in_turn({"adopt": adopt}, _ADOPTIONS))
        for command in ("up", "doctor", "status"):
            _keep(in_turn({command: partial(_seconds, stacks[-1], command)}, _COMMANDS))


def _seconds(side: Stack, *words: str) -> float:
    """A failing command is quick, and would win. Only `doctor` may warn: the stack has no alerts, for example."""
    begun = time.perf_counter()
    done = subprocess.run((HAOP, *words), cwd=side.folder, capture_output=True, text=True, check=False)
    if done.returncode and (words[0], done.returncode) != ("doctor", 3):
        raise SystemExit(f"haop {words[0]} ended with code {done.returncode}: {done.stdout}{done.stderr}")
    return time.perf_counter() - begun


def kill() -> None:
    openers = {"repmgr": failover.sides()["repmgr"]}
    for runtime in RUNTIMES:
        openers[runtime] = partial(haop_side, runtime)
    gaps: dict[str, list[float]] = {name: [] for name in openers}
    runs = failover.measured(openers, ["kill"] * _KILLS)
    for name, run in zip([*openers] * _KILLS, runs, strict=True):
        if run.seen:
            gaps[name].append(run.seen.write_gap)
        elif name != "repmgr":  # its rejoin fails at times, and it is only the unit
            raise SystemExit(f"{name}: {run.failed}")
    medians = {name: statistics.median(values) for name, values in gaps.items()}
    _keep({f"kill-{runtime}": medians[runtime] / medians["repmgr"] for runtime in RUNTIMES})


if __name__ == "__main__":
    main()
