"""Inject the events of a history into real servers, and clear all faults at the end."""

import json
import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import psycopg

from haop.cluster import Cluster
from haop.errors import HaopError
from haop.guard import process
from haop.model.service import State
from haop.postgres.connection import Login, connected
from haop.runtimes.local.runtime import LocalRuntime
from haop.system.waiting import wait_until
from tests import support
from tests.compose import stacks
from tests.disks import fill, remove_filler
from tests.soak import damage
from tests.soak.client import TimeoutConnection
from tests.soak.histories import Event, Kind

if TYPE_CHECKING:
    from collections.abc import Callable

_COMMAND_SECONDS = 300.0
_REPLACED_SECONDS = 30.0
_FULL_SECONDS = 8.0


class Stage:
    """A cluster and the faults injected into it."""

    def __init__(self, cluster: Cluster, where: Path) -> None:
        self.cluster = cluster
        self.names = [node.name for node in cluster.project.spec.nodes]
        self.log: list[str] = []  # one line per event
        self.outputs: list[Path] = []  # files with the output of commands
        self.guard_untouched = True
        self._where = where
        self._begun = time.monotonic()
        self._primary = self.names[0]
        self._full: set[str] = set()
        self._strays: list[str] = []
        self._reports: list[TimeoutConnection] = []
        self._frozen_guards: list[int] = []
        self._running: list[tuple[str, subprocess.Popen[bytes]]] = []
        self._acts: dict[Kind, Callable[[str, float], object]] = {
            Kind.KILL: self._kill,
            Kind.STOP: self._stop,
            Kind.FREEZE: self._freeze,
            Kind.THAW: self._thaw,
            Kind.PARTITION: self._partition,
            Kind.FULL_DISK: self._full_disk,
            Kind.DAMAGE: self._damage,
            Kind.HAND_RESTART: self._hand_restart,
            Kind.HAND_START: self._hand_start,
            Kind.GUARD_KILL: self._guard_kill,
            Kind.GUARD_FREEZE: self._guard_freeze,
            Kind.HOLD: self._hold,
            Kind.DOUBLE: self._double,
            Kind.FAILOVER: lambda *_: self.spawn("failover", "--yes"),
            Kind.UP: lambda *_: self.spawn("up", "--yes"),
            Kind.SWITCHOVER: lambda *_: self.spawn("switchover", "--yes"),
            Kind.RESTART: lambda node, _: self.spawn("restart", node, "--yes"),
        }

    def play(self, event: Event) -> None:
        """Inject an event on the node that currently has its role, then wait for the event's pause."""
        node = self._node_with_role(event.on)
        self.record(f"{event.kind} {node}".strip())
        try:
            self._acts[event.kind](node, event.pause)
        except (HaopError, psycopg.Error, OSError) as error:  # an earlier fault may have made this event impossible
            self.record(f"{event.kind} came to nothing: {str(error).splitlines()[0] if str(error) else error!r}")
        if event.kind is not Kind.DOUBLE:
            time.sleep(event.pause)

    def clear_faults(self) -> None:
        """Undo all freezes, partitions and full disks, and wait for all commands to exit."""
        self._thaw("", 0)
        for stray in self._strays:
            stacks.try_docker("rm", "--force", stray)
        for report in self._reports:
            report.close()
        for node in sorted(self._full):
            remove_filler(self.cluster, node)
        for label, command in self._running:
            try:
                self.record(f"haop {label}: {command.wait(_COMMAND_SECONDS)}")
            except subprocess.TimeoutExpired:
                command.kill()
                command.wait()
                self.record(f"haop {label}: no end in {_COMMAND_SECONDS:g} s")
        self._full.clear()
        for done in (self._strays, self._reports, self._running):
            done.clear()

    def spawn(self, *arguments: str) -> "subprocess.Popen[bytes]":
        """Start a haop command in the background."""
        label = " ".join(arguments)
        output = self._where / f"command-{len(self.outputs)}"
        self.outputs.append(output)
        with output.open("wb") as file:
            file.write(f"$ haop {label}\n".encode())
            file.flush()
            command = subprocess.Popen(
                (sys.executable, "-m", "haop", "-C", str(self.cluster.project.root), *arguments),
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
            )
        self._running.append((label, command))
        return command

    def command(self, *arguments: str) -> tuple[int, str]:
        """Run a haop command; return its exit code (-1 after a timeout) and its output."""
        command = self.spawn(*arguments)
        self._running.pop()
        try:
            code = command.wait(_COMMAND_SECONDS)
        except subprocess.TimeoutExpired:
            command.kill()
            command.wait()
            code = -1
        self.record(f"haop {' '.join(arguments)}: {code}")
        return code, self.outputs[-1].read_text(errors="replace")

    def status(self) -> tuple[int, dict[str, Any]]:
        """Return the exit code and the document of `haop status --json`."""
        argv = (sys.executable, "-m", "haop", "-C", str(self.cluster.project.root), "status", "--json")
        done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False, stdin=subprocess.DEVNULL)
        if not done.stdout.strip():
            output = self._where / f"command-{len(self.outputs)}"
            output.write_text(f"$ haop status --json\n{done.stderr}")
            self.outputs.append(output)
            return done.returncode, {}
        found: dict[str, Any] = json.loads(done.stdout)
        return done.returncode, found

    def primaries(self) -> list[str]:
        """The nodes that answer and are out of recovery."""
        return [name for name in self.names if self.is_standby(name) is False]

    def is_standby(self, name: str) -> bool | None:
        """The result of pg_is_in_recovery(), or None if the node does not answer."""
        rows = self.ask(name, "SELECT pg_is_in_recovery()")
        return bool(rows[0][0]) if rows else None

    def ask(self, name: str, statement: str) -> list[tuple[Any, ...]]:
        """Query a node as the application; return no rows if the node does not answer."""
        spec, login = self.cluster.project.spec, self.cluster.accounts.application
        where = Login(user=login.user, password=login.password, database=spec.database, ca=login.ca)
        try:
            with connected(self.cluster.runtime.endpoint(name), where) as link:
                return link.execute(statement.encode()).fetchall()
        except (HaopError, psycopg.Error):
            return []

    def record(self, text: str) -> None:
        """Add a line with a timestamp to the log."""
        self.log.append(f"{time.monotonic() - self._begun:7.2f} {text}")

    def _node_with_role(self, role: str) -> str:
        if not role:
            return ""
        if found := self.primaries():
            self._primary = found[0]
        if role == "primary":
            return self._primary
        others = [name for name in self.names if name != self._primary]
        return next((name for name in others if self.is_standby(name)), others[0])

    def _kill(self, node: str, _: float) -> None:
        self.cluster.runtime.kill(node)

    def _stop(self, node: str, _: float) -> None:
        if isinstance(self.cluster.runtime, LocalRuntime):
            support.run_shell_on_node(self.cluster, node, 'kill -INT "$(head -n 1 "$PGDATA/postmaster.pid")"')
        else:
            stacks.try_docker("stop", stacks.container(self.cluster, node))

    def _freeze(self, node: str, _: float) -> None:
        self.cluster.runtime.pause(node)

    def _thaw(self, _node: str, _: float) -> None:
        runtime = self.cluster.runtime
        for name in self.names:
            if runtime.state(name).state is State.PAUSED:
                runtime.resume(name)
            runtime.reconnect(name)
        for pid in self._frozen_guards:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)

    def _partition(self, node: str, _: float) -> None:
        self.cluster.runtime.cut(node)

    def _full_disk(self, node: str, _: float) -> None:
        self._full.add(node)
        fill(self.cluster, node)
        until = time.monotonic() + _FULL_SECONDS
        with suppress(HaopError, psycopg.Error):  # each call needs another segment, until the disk is full
            while node in self.primaries() and time.monotonic() < until:
                support.sql(self.cluster, node, "SELECT pg_logical_emit_message(false, 'soak', 'x'), pg_switch_wal()")

    def _damage(self, node: str, _: float) -> None:
        self.command("guard", "pause", "--why", "soak")
        try:
            self.record(damage.damage(self.cluster, node))
        finally:
            self.command("guard", "resume")

    def _hand_restart(self, node: str, _: float) -> None:
        if isinstance(self.cluster.runtime, LocalRuntime):
            support.run_shell_on_node(self.cluster, node, 'pg_ctl restart -w -t 20 -m fast -l "$PGDATA.hand.log"')
        else:
            stacks.docker("restart", stacks.container(self.cluster, node))

    def _hand_start(self, node: str, _: float) -> None:
        """Fail over by hand, then start the fenced node by hand while the guard is still paused."""
        self.command("guard", "pause", "--why", "soak")
        try:
            self.cluster.runtime.kill(node)
            self.command("failover", "--yes")
            if isinstance(self.cluster.runtime, LocalRuntime):
                support.run_shell_on_node(
                    self.cluster,
                    node,
                    'rm -f "$PGDATA/postmaster.pid"; options=$(sed "s/^[^ ]* //" "$PGDATA/postmaster.opts"); '
                    'pg_ctl start -w -t 20 -l "$PGDATA.hand.log" -o "$options"',
                )
            else:
                self._strays.append(damage.run_volume(self.cluster, node))
            time.sleep(2)
        finally:
            self.command("guard", "resume")

    def _guard_kill(self, _node: str, _: float) -> None:
        self._signal_guard(signal.SIGKILL)

    def _guard_freeze(self, _node: str, _: float) -> None:
        if pid := self._signal_guard(signal.SIGSTOP):
            self._frozen_guards.append(pid)

    def _signal_guard(self, number: signal.Signals) -> int | None:
        self.guard_untouched = False
        if there := process.running_guard(self.cluster.project):
            os.kill(there.pid, number)
            return there.pid
        return None

    def _hold(self, node: str, _: float) -> None:
        """Read a table on the standby and alter it on the primary, so that replay waits for the reader's lock."""
        report = self._connect(node)
        self._reports.append(report)
        report.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        report.execute("SELECT count(*) FROM report")
        with self._connect(self._primary) as link:
            link.execute(f"ALTER TABLE report ADD COLUMN c{time.monotonic_ns()} int")

    def _connect(self, node: str) -> TimeoutConnection:
        """Connect as the application, with a timeout: the query of an earlier event may block this one."""
        endpoint, login = self.cluster.runtime.endpoint(node), self.cluster.accounts.application
        return TimeoutConnection.connect(
            host=endpoint.host, port=endpoint.port, autocommit=True, connect_timeout=2, **login.parameters()
        )

    def _double(self, node: str, pause: float) -> None:
        self.cluster.runtime.kill(node)

        def replaced() -> str | None:
            return next((name for name in self.primaries() if name != node), None)

        second = wait_until(replaced, deadline=_REPLACED_SECONDS, pause=0.05, waiting_for=f"{node} to be replaced")
        time.sleep(min(pause, 2.0))
        self.cluster.runtime.kill(second)
        self.record(f"kill {second}")
        self._primary = second
