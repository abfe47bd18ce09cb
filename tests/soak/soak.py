"""Run one history from an empty directory to a verdict, and shrink it if it violates an invariant."""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from haop.cluster import Cluster
from haop.errors import DeadlineExceeded, HaopError
from haop.guard import process as guarding
from haop.model.health import Health
from haop.model.lsn import Lsn
from haop.operations import status
from haop.operations.up import up
from haop.system.waiting import wait_until
from tests import support
from tests.disks import small_disks
from tests.soak import invariants, repair_hints
from tests.soak.client import BULK_ROWS
from tests.soak.histories import History, Kind, shorter
from tests.soak.invariants import Ack, Gap, PrimaryObservation, Problem
from tests.soak.stage import Stage
from tests.support import Quiet

# Seconds of unchanged findings before the simulated operator follows their hints; shorter without a guard.
_GUARD_SECONDS, _NO_GUARD_SECONDS, _LONGEST_SECONDS = 45.0, 8.0, 300.0
_HEAVY_GUARD_SECONDS = 180.0  # the findings stay the same during a long rewind
_COMMANDS = 4
_SHRINKS = 6
_ROOT = Path(__file__).parents[2]


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The result of one history."""

    history: History
    problems: tuple[Problem, ...]
    acknowledged: int
    lost: int
    gaps: tuple[Gap, ...]
    healed: tuple[str, ...]  # commands that were run from haop's hints; empty if the cluster recovered by itself
    seconds: float
    log: tuple[str, ...]

    @property
    def verdict(self) -> str:
        """The kinds of violated invariants, or "held" if there are none."""
        return " ".join(sorted({problem.kind for problem in self.problems})) or "held"

    def line(self) -> str:
        """The line of the results file."""
        history = self.history
        return json.dumps(
            {
                "seed": history.seed,
                "runtime": history.runtime,
                "nodes": history.nodes,
                "durability": history.durability,
                "major": history.major,
                "heavy": history.heavy,
                "events": [str(event) for event in history.events],
                "kept": history.kept,
                "outcome": self.verdict,
                "problems": [problem.message for problem in self.problems],
                "acknowledged": self.acknowledged,
                "lost": self.lost,
                "told": [[str(gap.begin), str(gap.end) if gap.end else None] for gap in self.gaps],
                "healed": self.healed,
                "seconds": round(self.seconds, 1),
                "commit": _commit(),
            }
        )


def run(history: History, *, calm: bool = False) -> Outcome:
    """Run a history; with `calm`, wait for a healthy cluster after each event."""
    parameters = {"max_standby_streaming_delay": "-1"} if history.has(Kind.HOLD) else {}
    parameters |= {"shared_buffers": "128MB", "max_wal_size": "1GB"} if history.heavy else {}
    begun = time.monotonic()
    with support.folder() as folder, ExitStack() as opened:
        cluster = support.make_project(
            folder / "shop",
            runtime=history.runtime,
            nodes=history.nodes,
            postgres=history.major,
            durability=history.durability,
            guard=True,
            parameters=parameters,
        )
        if history.has(Kind.FULL_DISK):
            names = [node.name for node in cluster.project.spec.nodes]
            opened.enter_context(small_disks(cluster, names, folder))
        else:
            opened.callback(support.destroy, cluster)
        up(cluster, Quiet())
        return _Run(history, cluster, folder).outcome(begun, calm=calm)


def shrunk(outcome: Outcome, note: Any = print) -> Outcome:
    """The shortest history found, within a limited number of runs, that violates the same invariant."""
    tried = 0
    while tried < _SHRINKS:
        for history in shorter(outcome.history):
            tried += 1
            note(f"without one more: {history.name}")
            if (again := run(history)).verdict == outcome.verdict:
                outcome = again
                break
            if tried == _SHRINKS:
                return outcome
        else:
            return outcome
    return outcome


class _Run:
    """The run of one history on a cluster that is up."""

    def __init__(self, history: History, cluster: Cluster, folder: Path) -> None:
        self._history = history
        self._cluster = cluster
        self._folder = folder
        self._stage = Stage(cluster, folder)
        self._problems: list[Problem] = []
        self._healed: list[str] = []

    def outcome(self, begun: float, *, calm: bool) -> Outcome:
        """Play the events and check the invariants."""
        self._make_tables()
        with self._client("writers") as written, self._client("observer") as seen, self._heavy_writer():
            self._await_writes(written)
            for event in self._history.events:
                self._stage.play(event)
                if calm:
                    self._settle(written)
            healthy = self._settle(written)
        acks = [Ack(**{**line, "lsn": Lsn.parse(line["lsn"])}) for line in _lines(written)]
        gaps = self._gaps()
        missing = self._judge_rows(acks, gaps) if healthy else []
        self._problems += invariants.judge_split(acks)
        self._problems += invariants.judge_overlap(PrimaryObservation(**line) for line in _lines(seen))
        self._require_no_traceback()
        if self._problems or self._healed:
            self._log_diagnostics()
        return Outcome(
            history=self._history,
            problems=tuple(self._problems),
            acknowledged=len(acks),
            lost=len(missing),
            gaps=gaps,
            healed=tuple(self._healed),
            seconds=time.monotonic() - begun,
            log=tuple(self._stage.log),
        )

    def _make_tables(self) -> None:
        cluster = self._cluster
        with support.connect(cluster, support.primary_of(cluster), cluster.accounts.application) as link:
            link.execute("CREATE TABLE soak (id bigint PRIMARY KEY, pad text)")
            link.execute("CREATE TABLE report AS SELECT 1 AS one")

    @contextmanager
    def _heavy_writer(self) -> Iterator[None]:
        if not self._history.heavy:
            yield
            return
        cluster = self._cluster
        with support.connect(cluster, support.primary_of(cluster), cluster.accounts.application) as link:
            link.execute("CREATE TABLE bulk (id int PRIMARY KEY, version bigint, pad text)")
            fill = "INSERT INTO bulk SELECT id, 0, repeat(md5(id::text), 31) FROM generate_series(0, %s - 1) AS id"
            link.execute(fill, [BULK_ROWS])
        with self._client("heavy") as updates:
            wait_until(lambda: len(_lines(updates)) > 100, deadline=120, pause=0.2, waiting_for="100 MB of updates")
            yield
        self._stage.record(f"the heavy writer updated {sum(line['rows'] for line in _lines(updates))} rows")

    @contextmanager
    def _client(self, role: str) -> Iterator[Path]:
        """Run a client process for the duration of the context; yield the file with its observations."""
        path, spec, login = self._folder / role, self._cluster.project.spec, self._cluster.accounts.application
        parameters = {key: str(value) for key, value in login.parameters().items()}
        config = {"ports": {node.name: node.port for node in spec.nodes}, "login": parameters}
        argv = (sys.executable, "-m", "tests.soak.client", role, str(path))
        with subprocess.Popen(argv, stdin=subprocess.PIPE, text=True, cwd=_ROOT) as process:
            assert process.stdin
            process.stdin.write(json.dumps(config) + "\n")
            process.stdin.flush()
            try:
                yield path
                assert process.poll() is None, "the clients have ended by themselves"
            finally:
                process.stdin.close()
                process.wait(30)

    def _await_writes(self, written: Path) -> None:
        """Wait until new rows are acknowledged."""
        now = time.monotonic()
        try:
            wait_until(
                lambda: sum(line["sent"] > now for line in _lines(written)) > 5,
                deadline=60,
                pause=0.2,
                waiting_for="writes",
            )
        except DeadlineExceeded:
            self._problems.append(Problem("no-writes", "no client can write though all is well"))

    def _settle(self, written: Path) -> bool:
        """Clear all faults; return whether the cluster then becomes healthy."""
        self._stage.clear_faults()
        self._require_a_guard()
        if not self._is_repaired():
            return False
        self._await_writes(written)
        return True

    def _is_repaired(self) -> bool:
        """Whether the cluster becomes healthy, by itself or through the commands in haop's hints."""
        if self._is_healthy():
            return True
        queue: list[tuple[str, ...]] = []
        misled: list[str] = []
        for _ in range(_COMMANDS):
            _, shown = self._stage.status()
            self._stage.record(f"status: {[(f['code'], f['message'], f['hint']) for f in shown.get('findings', [])]}")
            queue = queue or repair_hints.from_findings(shown.get("findings", []), self._stage.names)
            if not queue:
                break
            words = queue.pop(0)
            code, printed = self._stage.command(*words)
            self._healed.append(f"{' '.join(words)}: {code}")
            if code == 0:
                queue = []  # the command has changed the findings
            else:
                hints = repair_hints.commands(printed.partition("hint:")[2], self._stage.names)
                queue = [*(command for command in hints if command != words), *queue]
            misled += [f"{' '.join(words)}: {printed.strip().splitlines()[-2:]}"] if code == 1 else []
            if self._is_healthy():
                self._problems += [Problem("misled", f"what haop named does not help: {summary}") for summary in misled]
                return True
        code, shown = self._stage.status()
        summary = "; ".join(f"{found['code']}: {found['message']}" for found in shown.get("findings", []))
        self._problems.append(
            Problem("unhealthy", f"status {code} after {self._healed or 'nothing to try'}: {summary}")
        )
        return False

    def _is_healthy(self) -> bool:
        """Wait until haop and the nodes both show a healthy cluster; return False if the findings stop changing."""
        guarded = guarding.running_guard(self._cluster.project) is not None
        guard_seconds = _HEAVY_GUARD_SECONDS if self._history.heavy else _GUARD_SECONDS
        seconds = guard_seconds if guarded else _NO_GUARD_SECONDS
        shown, since = "", time.monotonic()
        until = since + _LONGEST_SECONDS
        while (now := time.monotonic()) < until and now - since < seconds:
            health, codes = self._health()
            roles = [False, *[True] * (self._history.nodes - 1)]
            if health is Health.HEALTHY and self._roles() == roles and self._stage.status()[0] == 0:
                self._stage.record("healthy")
                return True
            if codes != shown:
                shown, since = codes, now
            time.sleep(0.5)
        return False

    def _health(self) -> tuple[Health | None, str]:
        """The health and findings of `haop status`, without starting a process for each poll."""
        try:
            seen = status.observe(self._cluster)
        except HaopError as error:
            return None, error.message
        return seen.health, str([(finding.code, finding.node) for finding in seen.findings])

    def _roles(self) -> list[bool]:
        roles = [self._stage.is_standby(name) for name in self._stage.names]
        return sorted(role for role in roles if role is not None)

    def _gaps(self) -> tuple[Gap, ...]:
        """All WAL that haop reported as missing, in the audit trail or in command output."""
        texts = [event.detail or "" for event in self._cluster.project.events()]
        texts += [path.read_text(errors="replace") for path in self._stage.outputs]
        return tuple(dict.fromkeys(gap for text in texts for gap in invariants.reported_gaps(text)))

    def _judge_rows(self, acks: list[Ack], gaps: tuple[Gap, ...]) -> list[Ack]:
        [primary] = self._stage.primaries()
        self._await_replay(primary)
        rows = {name: {row[0] for row in self._stage.ask(name, "SELECT id FROM soak")} for name in self._stage.names}
        missing = invariants.lost(acks, rows[primary])
        self._problems += invariants.judge_loss(missing, gaps, heavy=self._history.heavy)
        self._problems += invariants.judge_copies(rows, primary)
        if self._history.heavy:  # a page that a rewind has missed has older versions
            self._problems += invariants.judge_copies({name: self._versions(name) for name in rows}, primary)
        return missing

    def _versions(self, name: str) -> set[int]:
        """A number for each row of the heavy writer's table, which changes with each of its updates."""
        with support.connect(self._cluster, name, self._cluster.accounts.application) as link:
            rows = link.execute("SELECT version * %s + id FROM bulk", [BULK_ROWS])
            return {int(str(number)) for (number,) in rows}

    def _await_replay(self, primary: str) -> None:
        """Wait until every standby has replayed all WAL; the clients have stopped writing."""
        [(end,)] = self._stage.ask(primary, "SELECT pg_current_wal_insert_lsn()::text")
        for name in self._stage.names:
            if name != primary:
                reached = partial(self._stage.ask, name, f"SELECT 1 WHERE pg_last_wal_replay_lsn() >= '{end}'")
                try:
                    wait_until(reached, deadline=60, waiting_for=f"{name} to replay {end}")
                except DeadlineExceeded as error:
                    self._problems.append(Problem("stuck", error.message))

    def _require_a_guard(self) -> None:
        if self._stage.guard_untouched and guarding.running_guard(self._cluster.project) is None:
            self._problems.append(Problem("guard", "the guard exited unexpectedly"))

    def _require_no_traceback(self) -> None:
        log = self._cluster.project.state / "guard" / "log"
        for path in [*self._stage.outputs, *([log] if log.exists() else [])]:
            if "Traceback (most recent call last)" in (text := path.read_text(errors="replace")):
                self._problems.append(Problem("traceback", f"{path.name}: {text[text.index('Traceback') :][-1500:]}"))

    def _log_diagnostics(self) -> None:
        """Add the audit trail, the guard's log and the command output to the log."""
        self._stage.log += [str(event) for event in self._cluster.project.events()]
        log = self._cluster.project.state / "guard" / "log"
        self._stage.log += log.read_text(errors="replace").splitlines()[-60:] if log.exists() else []
        for path in self._stage.outputs:
            self._stage.log += path.read_text(errors="replace").splitlines()[-20:]
        try:
            support.print_logs(self._cluster)
        except HaopError as error:
            self._stage.record(f"no logs: {error.message}")


def _lines(path: Path) -> list[dict[str, Any]]:
    """The complete lines of a client's file."""
    if not path.exists():
        return []
    return [json.loads(line) for line in path.read_text().splitlines(keepends=True) if line.endswith("\n")]


def _commit() -> str:
    argv = ("git", "describe", "--always", "--dirty")
    return subprocess.run(argv, cwd=_ROOT, capture_output=True, text=True, check=False).stdout.strip()
