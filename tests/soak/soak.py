"""Run one history from an empty directory to a verdict, record it, and shrink it if it violates an invariant."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from haop.errors import DeadlineExceeded, HaopError
from haop.model.lsn import Lsn
from haop.system.waiting import wait_until
from tests import checkout, support
from tests.soak import invariants
from tests.soak.client import BULK_ROWS
from tests.soak.histories import BATCH, History, drawn, named, shorter
from tests.soak.invariants import Ack, PrimaryObservation, Problem
from tests.soak.on_call import Operator
from tests.soak.stage import Stage

RESULTS = Path(os.environ.get("HAOP_SOAK_RESULTS", "soak.jsonl"))
_WANTED = os.environ.get("HAOP_SOAK_HISTORY", "")
_SHRINKS = int(os.environ.get("HAOP_SOAK_SHRINKS", "0" if _WANTED else "6"))

Place = Callable[[History, Path], AbstractContextManager[Stage]]  # starts a history's cluster in a folder


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The result of one history."""

    history: History
    events: tuple[str, ...]  # as they happened
    problems: tuple[Problem, ...]
    acknowledged: int
    lost: int | None  # None: there was no primary to ask
    reports: tuple[str, ...]
    commands: tuple[str, ...]  # of the operator; empty if the cluster recovered by itself
    tracebacks: tuple[str, ...]  # the files of commands and of the guard that have one; no part of the verdict
    seconds: float

    @property
    def verdict(self) -> str:
        """The kinds of violated invariants, or "held" if there are none."""
        return " ".join(sorted({problem.kind for problem in self.problems})) or "held"

    def line(self) -> str:
        """The line of the results file."""
        configuration = ("seed", "runtime", "nodes", "durability", "major", "salvage", "fast_failover", "heavy", "kept")
        return json.dumps(
            {
                **{key: getattr(self.history, key) for key in configuration},
                "events": self.events,
                "acknowledged": self.acknowledged,
                "lost": self.lost,
                "reported": self.reports,
                "commands": self.commands,
                "verdict": self.verdict,
                "problems": [problem.message for problem in self.problems],
                "tracebacks": self.tracebacks,
                "seconds": round(self.seconds, 1),
                "commit": _commit(),
            }
        )


def wanted(*, hosts: bool) -> list[History]:
    """The histories of `HAOP_SOAK_HISTORY`, or else those that have failed, and those after the last result."""
    if _WANTED:
        return named(_WANTED, hosts=hosts)
    results = [line for line in _lines(RESULTS) if (line["runtime"] == "hosts") == hosts]
    verdicts = {line["seed"]: line["verdict"] for line in results}
    failed = [seed for seed, verdict in verdicts.items() if verdict != "held"]
    first = 1 + max(verdicts, default=0)
    count = int(os.environ.get("HAOP_SOAK_HISTORIES", BATCH))
    return [drawn(seed, hosts=hosts) for seed in (*failed, *range(first, first + count))]


def check(history: History, place: Place, *, is_search: bool) -> None:
    """Run a history, and fail the test unless it held. A search records the result, and shrinks a failure."""
    outcome = _run(history, place)
    if is_search:
        with RESULTS.open("a") as file:
            file.write(outcome.line() + "\n")
    if outcome.problems:
        least = _shrunk(outcome, place) if is_search else outcome
        repeat = f"{outcome.verdict}; HAOP_SOAK_HISTORY={least.history.name} repeats it:"
        pytest.fail("\n".join([repeat, *least.events, *(each.message for each in least.problems)]), pytrace=False)


def _run(history: History, place: Place) -> Outcome:
    begun = time.monotonic()
    with support.folder() as folder, place(history, folder) as stage, closing(stage):
        try:
            outcome = _Run(history, stage, folder).outcome(begun)
        finally:
            print(f"--- history {history.name}", *stage.log, sep="\n")
        if outcome.problems or outcome.commands or outcome.tracebacks:
            _print_diagnostics(stage)
    print(outcome.line())
    return outcome


def _shrunk(outcome: Outcome, place: Place) -> Outcome:
    """The shortest history found, within a limited number of runs, that violates the same invariant."""
    untried = list(shorter(outcome.history))
    for _ in range(_SHRINKS):
        if untried and (again := _run(untried.pop(0), place)).verdict == outcome.verdict:
            outcome, untried = again, list(shorter(again.history))
    return outcome


class _Run:
    """The run of one history on a cluster that is up."""

    def __init__(self, history: History, stage: Stage, folder: Path) -> None:
        self._history = history
        self._stage = stage
        self._folder = folder
        self._operator = Operator(stage)

    def outcome(self, begun: float) -> Outcome:
        """Play the events, call the operator, and check the invariants."""
        history, operator = self._history, self._operator
        self._execute("CREATE TABLE soak (id bigint PRIMARY KEY, pad text)", "CREATE TABLE report AS SELECT 1 AS one")
        with self._client("writers") as written, self._client("observer") as seen, self._heavy_writer():
            assert _is_written(written), "no client can write before the first fault"
            for event in history.events:
                self._stage.play(event)
            is_healthy = operator.repair()
            if is_healthy:  # look again: status may have been quicker than the effect of the last fault
                _is_written(written)
                is_healthy = operator.repair()
            problems = [] if is_healthy else [Problem("unhealthy", f"no hint is left: {operator.shown}")]
            if is_healthy and not _is_written(written):
                problems.append(Problem("unhealthy", "status is healthy, but no client can write"))
        acks = [Ack(**{**line, "lsn": Lsn.parse(line["lsn"])}) for line in _lines(written)]
        missing = None
        if len(primaries := self._stage.primaries()) == 1 and (rows := self._rows(primaries[0])) is not None:
            missing = invariants.lost(acks, rows)
            problems += invariants.judge_loss(
                missing,
                reported_at=operator.reported_at,
                accepted_at=operator.accepted_at,
                strict=history.durability == "sync_strict",
            )
            problems += self._judge_copies(primaries[0]) if is_healthy else []
        elif is_healthy:
            problems.append(Problem("unhealthy", f"status is healthy, but the primaries are {primaries}"))
        problems += invariants.judge_split(acks)
        if not history.fast_failover:  # it cuts a silent primary off from its standbys, and does not wait for its end
            problems += invariants.judge_overlap(PrimaryObservation(**line) for line in _lines(seen))
        return Outcome(
            history=history,
            events=tuple(self._stage.played),
            problems=tuple(problems),
            acknowledged=len(acks),
            lost=None if missing is None else len(missing),
            reports=tuple(operator.reports),
            commands=tuple(operator.commands),
            tracebacks=tuple(name for name, text in _outputs(self._stage).items() if "Traceback (most" in text),
            seconds=time.monotonic() - begun,
        )

    def _execute(self, *statements: str) -> None:
        """Run statements as the application, and wait for the standbys: whichever is promoted must have the tables."""
        cluster = self._stage.cluster
        primary = support.primary_of(cluster)
        with support.connect(cluster, primary, cluster.accounts.application) as link:
            for statement in statements:
                link.execute(statement.encode())
        self._await_replay(primary)

    @contextmanager
    def _heavy_writer(self) -> Iterator[None]:
        if not self._history.heavy:
            yield
            return
        self._execute(
            "CREATE TABLE bulk (id int PRIMARY KEY, version bigint, pad text)",
            f"INSERT INTO bulk SELECT id, 0, repeat(md5(id::text), 31) FROM generate_series(0, {BULK_ROWS} - 1) AS id",
        )
        with self._client("heavy") as updates:
            wait_until(lambda: len(_lines(updates)) > 20, deadline=120, pause=0.2, waiting_for="20 MB of updates")
            yield

    @contextmanager
    def _client(self, role: str) -> Iterator[Path]:
        """Run a client process for the duration of the context; yield the file with its observations."""
        path, cluster = self._folder / role, self._stage.cluster
        login = {key: str(value) for key, value in cluster.accounts.application.parameters().items()}
        endpoints = {name: cluster.runtime.endpoint(name) for name in self._stage.names}
        config = {"addresses": {name: (each.host, each.port) for name, each in endpoints.items()}, "login": login}
        argv = (sys.executable, "-m", "tests.soak.client", role, str(path))
        with subprocess.Popen(argv, stdin=subprocess.PIPE, text=True, cwd=checkout.ROOT) as process:
            assert process.stdin
            process.stdin.write(json.dumps(config) + "\n")
            process.stdin.flush()
            try:
                yield path
                assert process.poll() is None, "the clients have ended by themselves"
            finally:
                process.stdin.close()
                process.wait(30)

    def _rows(self, node: str, query: str = "SELECT id FROM soak") -> set[int] | None:
        rows = self._stage.ask(node, query)
        return None if rows is None else {row[0] for row in rows}

    def _judge_copies(self, primary: str) -> list[Problem]:
        """In a healthy cluster all nodes have the same rows; the clients have stopped writing."""
        queries = ["SELECT id FROM soak"]
        if self._history.heavy:  # a page that a rewind has missed has older versions
            queries.append(f"SELECT version * {BULK_ROWS} + id FROM bulk")
        try:
            self._await_replay(primary)
        except DeadlineExceeded as error:
            return [Problem("unhealthy", error.message)]
        copies = ({name: self._rows(name, query) or set() for name in self._stage.names} for query in queries)
        return [problem for rows in copies for problem in invariants.judge_copies(rows, primary)]

    def _await_replay(self, primary: str) -> None:
        [(end,)] = support.sql(self._stage.cluster, primary, "SELECT pg_current_wal_flush_lsn()::text")
        standbys = [name for name in self._stage.names if name != primary]
        has_replayed = f"SELECT 1 WHERE pg_last_wal_replay_lsn() >= '{end}'"
        wait_until(
            lambda: all(self._stage.ask(name, has_replayed) for name in standbys),
            deadline=60,
            pause=0.1,
            waiting_for=f"the standbys to replay {end}",
        )


def _is_written(written: Path) -> bool:
    """Whether new rows are acknowledged, after a wait."""
    now = time.monotonic()
    with suppress(DeadlineExceeded):
        return wait_until(
            lambda: sum(line["sent"] > now for line in _lines(written)) > 20, deadline=30, pause=0.3, waiting_for="rows"
        )
    return False


def _outputs(stage: Stage) -> dict[str, str]:
    """What the guard and each command have printed."""
    paths = {"guard": stage.cluster.project.dot_haop / "guard" / "log", **{path.name: path for path in stage.outputs}}
    return {name: path.read_text(errors="replace") for name, path in paths.items() if path.exists()}


def _print_diagnostics(stage: Stage) -> None:
    """Print the audit trail, the output of the guard and of the commands, and the nodes' logs."""
    project = stage.cluster.project
    print("--- events", *(f"{e.at} {e.action} {e.outcome} {e.node} {e.detail}" for e in project.events()), sep="\n")
    for name, text in _outputs(stage).items():
        print(f"--- {name}", *text.splitlines()[-100:], sep="\n")
    try:
        support.print_logs(stage.cluster)
    except HaopError as error:
        print(f"no logs: {error.message}")


def _lines(path: Path) -> list[dict[str, Any]]:
    """The complete lines of a file of JSON lines."""
    if not path.exists():
        return []
    return [json.loads(line) for line in path.read_text().splitlines(keepends=True) if line.endswith("\n")]


def _commit() -> str:
    return checkout.git_text("describe", "--always", "--dirty").strip()
