"""The costs of an adopted stack and of a protected one.

An adopted stack is also measured with the last release, to show a regression. Those figures are only printed.
Needs root and Docker on this machine's kernel; for an adopted stack also git's history and postgresql-15-repmgr.

    stack     idle processor time and memory, and a page of Django's admin, beside a plain container
    commands  `adopt` with backups; then `up`, `doctor` and `status`
    kill      the write gap of a SIGKILL, beside repmgr
    protect   the page, pgbench and memory of a protected container, beside a plain one; only with this checkout
    release   `status` and the write gap of a SIGKILL, local and on Compose, beside the last release; only printed
"""

import argparse
import os
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import product
from pathlib import Path

from benchmarks import failover, stack, timing
from benchmarks.admin_page import Site, relative_rate
from benchmarks.figures import record
from benchmarks.haop_side import RUNTIMES, haop, haop_side
from benchmarks.stack import Stack
from benchmarks.timing import HAOP, in_turn, paired_ratio, ratio
from tests import support
from tests.releases import versions

_ADOPTIONS, _COMMANDS, _KILLS = 3, 7, 9
_STATUS_RUNS_PER_KILL = 3
_SETTLE_SECONDS = 15
_QUIET_SECONDS, _IDLE_SECONDS = 20, 60
_PAGE_ROUNDS, _READ_ROUNDS, _WRITE_ROUNDS = 60, 56, 24  # the targets of the first two leave only 3 %
_SCALE, _WARM_UP_SECONDS = 10, 5  # of pgbench

Versions = Mapping[str, Sequence[str]]  # haop's command, by column


def main() -> None:
    parts = {"stack": beside_plain, "commands": commands, "kill": kill, "release": beside_release}
    parser = argparse.ArgumentParser()
    parser.add_argument("--parts", nargs="+", choices=[*parts, "protect"], default=[*parts, "protect"])
    parser.add_argument("--rounds", type=int, default=_KILLS, help="the kills of each side in the part `release`")
    options = parser.parse_args()
    parts["release"] = partial(beside_release, rounds=options.rounds)
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed haop has its bytecode
    if "protect" in options.parts:
        protected_beside_plain()
    if not (compared := [name for name in options.parts if name in parts]):
        return
    with versions.released(versions.LAST) as release:
        pythons = {"release": release.python, "checkout": sys.executable}
        for name in compared:
            parts[name]({column: (python, "-P", "-m", "haop") for column, python in pythons.items()})


def show(row: str, cells: Mapping[str, float]) -> None:
    print(row, dict(cells), f"{cells['checkout'] / cells['release']:.2f}", flush=True)
    record("costs", "checkout", {row: cells["checkout"]})


@contextmanager
def _new_stack(name: str, command: Sequence[str]) -> Iterator[Stack]:
    with support.folder() as folder, stack.running(folder / f"bench{os.getpid()}{name}", command) as side:
        yield side


def beside_plain(sides: Versions) -> None:
    """One version at a time: two adopted stacks would share the pages of their programs."""
    found = {}
    for column, command in sides.items():
        with _new_stack("plain", command) as plain, _new_stack(column, command) as adopted:
            adopted.adopt()
            (plain_cpu, plain_memory), (cpu, memory) = idle([plain, adopted])
            print(f"  % of a core: {plain_cpu:.2f} and {cpu:.2f}; MiB: {plain_memory:.0f} and {memory:.0f}")
            rate = partial(relative_rate, plain=Site(plain.address()))
            found[column] = {
                "page-kept": rate(Site(adopted.address()), reconnect=False),
                "page": rate(Site(adopted.address()), reconnect=True),
                "page-no-tls": rate(Site(adopted.address(), "disable"), reconnect=True),
                "idle-cpu": cpu / plain_cpu,
                "idle-memory": memory,
            }
    for row in found["checkout"]:
        show(row, {column: found[column][row] for column in sides})


def protected_beside_plain() -> None:
    """Measure and record what backups and alerts cost a container. Other stacks of haop would lower its PSS."""
    with _new_stack("plain", (HAOP,)) as plain, _new_stack("protected", (HAOP,)) as protected:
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


def commands(sides: Versions) -> None:
    stacks: dict[str, Stack] = {}
    with ExitStack() as everything:
        contexts = {column: everything.enter_context(ExitStack()) for column in sides}

        def adopt(column: str) -> float:
            contexts[column].close()
            side = stacks[column] = contexts[column].enter_context(_new_stack(column, sides[column]))
            options = ("--yes", "--stop-with-stack", "--no-backup-files", f"--backup={side.folder.parent / 'backups'}")
            seconds = _seconds(side, "adopt", "db", *options, f"--first-port={support.free_ports(2)}")
            time.sleep(_SETTLE_SECONDS)  # its backup service must not slow the other side down
            return seconds

        show("adopt", in_turn({column: partial(adopt, column) for column in sides}, _ADOPTIONS))
        for command in ("up", "doctor", "status"):
            show(command, in_turn({column: partial(_seconds, stacks[column], command) for column in sides}, _COMMANDS))


def _seconds(side: Stack, *words: str) -> float:
    """A failing command is quick, and would win. Only `doctor` may warn: the stack has no alerts, for example."""
    begun = time.perf_counter()
    done = subprocess.run((*side.haop, *words), cwd=side.folder, capture_output=True, text=True, check=False)
    if done.returncode and (words[0], done.returncode) != ("doctor", 3):
        raise SystemExit(f"haop {words[0]} ended with code {done.returncode}: {done.stdout}{done.stderr}")
    return time.perf_counter() - begun


def kill(sides: Versions) -> None:
    openers = {"repmgr": failover.sides()["repmgr"]}
    for runtime, column in product(RUNTIMES, sides):
        openers[f"{runtime} {column}"] = partial(haop_side, runtime, command=sides[column], name=column)
    gaps: dict[str, list[float]] = {name: [] for name in openers}
    runs = failover.measured(openers, ["kill"] * _KILLS)
    for name, run in zip([*openers] * _KILLS, runs, strict=True):
        if run.seen:
            gaps[name].append(run.seen.write_gap)
        elif name != "repmgr":  # its rejoin fails at times, and it is only the unit
            raise SystemExit(f"{name}: {run.failed}")
    medians = {name: statistics.median(values) for name, values in gaps.items()}
    for runtime in RUNTIMES:
        show(f"kill-{runtime}", {column: medians[f"{runtime} {column}"] / medians["repmgr"] for column in sides})


def beside_release(sides: Versions, rounds: int = _KILLS) -> None:
    """Each version has a cluster and a guard of its own, and the two take turns."""
    for runtime in RUNTIMES:
        openers = {column: partial(haop_side, runtime, command=sides[column], name=column) for column in sides}
        with support.folder() as folder, ExitStack() as clusters:
            roots = {column: clusters.enter_context(openers[column](folder)).cluster.project.root for column in sides}
            timed = {column: partial(_status_seconds, roots[column], sides[column]) for column in sides}
            seconds = in_turn(timed, _STATUS_RUNS_PER_KILL * rounds)
        ratio(f"of status, {runtime}", seconds["checkout"], seconds["release"], 1.1)
        gaps: dict[str, list[float]] = {column: [] for column in sides}
        for column, run in zip([*sides] * rounds, failover.measured(openers, ["kill"] * rounds), strict=True):
            if not run.seen:
                raise SystemExit(f"{runtime} {column}: {run.failed}")
            gaps[column].append(run.seen.write_gap)
        for column in sides:
            timing.show(column, gaps[column])
        ratio(
            f"of the write gap, {runtime}", statistics.median(gaps["checkout"]), statistics.median(gaps["release"]), 1
        )


def _status_seconds(root: Path, command: Sequence[str]) -> float:
    begun = time.perf_counter()
    haop(root, "status", command=command)
    return time.perf_counter() - begun


if __name__ == "__main__":
    main()
