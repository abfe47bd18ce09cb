"""The owner of the stack on the server, an ordinary user: what they do, and the check after each step."""

import json
import re
import shlex
import signal
import subprocess
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from haop.system.waiting import wait_until
from tests.server.disks import PYTHON
from tests.server.host import BACKUPS, Server

STACK, CLUSTER = "/home/ops/vmshop", "vmshop-ha"
CONFIG = f"{STACK}/{CLUSTER}/haop.toml"
ADOPT = f"haop adopt db --yes --stop-with-stack --backup {BACKUPS}/shop"

_COMMAND_SECONDS, _RECOVERY_SECONDS = 600, 180


class Owner:
    def __init__(self, server: Server) -> None:
        self.server = server
        self.given_up: set[str] = set()  # the rows that a restore was asked to discard

    def run(self, line: str) -> str:
        """The output of a line of shell that must succeed, in the folder of the stack."""
        done = self.attempt(line)
        print(f"{time.strftime('%T')} $ {line}\n{done.stdout}{done.stderr}")
        assert done.returncode == 0, f"{line}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        argv = (*self.server.login, f"cd {STACK} && {line}")
        return subprocess.run(argv, input="", capture_output=True, text=True, timeout=_COMMAND_SECONDS, check=False)

    def edit(self, file: str, pattern: str, new: str) -> None:
        """Replace the first match, and flush the file, as an editor does."""
        text, count = re.subn(pattern, new, self.server.path(file).read_text(), count=1, flags=re.MULTILINE)
        assert count, f"{file} does not have {pattern}"
        self.server.path(file).write_text(text)
        self.server.run("sync", file)

    def sql(self, statement: str) -> str:
        """As the application."""
        argv = (*self.server.inside, "docker", "exec", "vmshop-writer-1", "psql", "-XAtqc", statement)
        done = subprocess.run(argv, capture_output=True, text=True, timeout=_RECOVERY_SECONDS, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def primary(self) -> str:
        """The node to which the application's address leads."""
        return self.sql("SHOW cluster_name")

    def process_of(self, service: str) -> str:
        """The ID of a running container's first process."""
        found = self.server.run("docker", "inspect", "--format", "{{.State.Pid}}", f"{CLUSTER}-{service}-1")
        assert found != "0", f"{service} does not run"
        return found

    def ledger(self) -> dict[str, str]:
        """The acknowledged rows in their order, each with its timeline."""
        return dict(re.findall(r"([0-9a-f-]{36})\|([0-9A-F]{8})", (self.server.outside / "ledger").read_text()))

    def alerts(self) -> list[str]:
        return (self.server.outside / "alerts").read_text().splitlines()

    @contextmanager
    def alert(self, words: str) -> Iterator[None]:
        """The block must cause an alert with these words in its title."""
        earlier = len(self.alerts())
        yield

        def has_arrived() -> None:
            titles = self.alerts()[earlier:]
            assert words in "\n".join(titles), f"no alert has '{words}': {titles}"

        eventually(has_arrived)

    def problems(self) -> list[dict[str, Any]]:
        """The warnings and errors of `haop status`, or its refusal."""
        done = self.attempt("haop status --json")
        assert done.stdout, done.stderr
        status = json.loads(done.stdout)
        return [each for each in status.get("findings", [status]) if each.get("severity") != "info"]

    def cut_power(self) -> None:
        """Cut the power, and boot."""
        print(f"{time.strftime('%T')} power cut")
        self.server.power_off()
        self.server.start()

    def cut_power_during(self, command: str, point: str) -> None:
        """Cut the power when a command of haop is at that point (see `failure_points.py`), and boot."""
        (reached := self.server.outside / "reached").unlink(missing_ok=True)
        order = shlex.quote(json.dumps(["/outside/reached", point, signal.SIGSTOP]))
        line = f"cd {STACK} && {PYTHON} -P /opt/failure_points.py {order} {command.removeprefix('haop ')}"
        with subprocess.Popen((*self.server.login, line), stdin=subprocess.DEVNULL) as process:
            try:
                wait_until(
                    lambda: reached.exists() or process.poll() is not None, deadline=_COMMAND_SECONDS, waiting_for=point
                )
                assert reached.exists(), f"{command} never got to '{point}'"
            except BaseException:
                process.kill()
                raise
            self.cut_power()

    def hinted(self, command: str) -> str:
        """The command with --yes, once it is the first one that `haop status` names."""

        def is_first_hint() -> None:
            problems = self.problems()
            named = problems and re.search(r"\bhaop [^;,(]+", problems[0]["hint"] or "")
            assert (named and named[0].strip()) == command, problems

        eventually(is_first_hint)
        return f"{command} --yes"

    def check(self) -> None:
        """The application writes, and has all its rows; its standby streams, its backups go on, and haop agrees."""
        self.await_writes()
        eventually(self._standby_streams)
        eventually(self._wal_reaches_backups, uuid.uuid4().hex)
        eventually(self._has_base_backup)
        eventually(self._has_no_problem)
        self.check_application()
        print(f"{time.strftime('%T')} checked")

    def check_application(self) -> None:
        self.await_writes()
        acknowledged = self.ledger().keys() - self.given_up
        lost = len(acknowledged - set(self.sql("SELECT id FROM orders").split()))
        assert not lost, f"{lost} of {len(acknowledged)} acknowledged rows are lost"

    def await_writes(self) -> None:
        rows = len(self.ledger()) + 2
        wait_until(lambda: len(self.ledger()) > rows, deadline=_RECOVERY_SECONDS, pause=0.2, waiting_for="a write")

    def _standby_streams(self) -> None:
        assert self.sql("SELECT state FROM pg_stat_replication WHERE application_name ~ '^db[12]$'") == "streaming"

    def _wal_reaches_backups(self, mark: str) -> None:
        """Each attempt writes the mark again, because finished segments get compressed."""
        self.sql(f"SELECT pg_logical_emit_message(true, '{mark}', '{mark}')")
        segments = self.server.path(f"{BACKUPS}/shop").glob("wal/*.partial")
        assert any(_contains(segment, mark) for segment in segments), "new WAL does not reach the backups"

    def _has_base_backup(self) -> None:
        assert any(self.server.path(f"{BACKUPS}/shop/backups").glob("[0-9]*Z")), "there is no base backup"

    def _has_no_problem(self) -> None:
        problems = self.problems()
        assert not problems, problems


def eventually(assertion: Callable[..., object], *arguments: object) -> object:
    """Try until the assertion holds; at the deadline raise its last failure."""
    begun = time.monotonic()
    while (waited := time.monotonic() - begun) < _RECOVERY_SECONDS:
        with suppress(AssertionError):
            return assertion(*arguments)
        time.sleep(min(1 + waited / 6, 4))  # an attempt may take a core from the recovery
    return assertion(*arguments)


def _contains(segment: Path, mark: str) -> bool:
    try:
        return mark.encode() in segment.read_bytes()
    except FileNotFoundError:  # it was finished just now
        return False
