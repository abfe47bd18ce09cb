"""Inject the events of a history into real servers. `machine.py` and `hosts.py` have the faults of each place."""

import json
import random
import shutil
import signal
import subprocess
import sys
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, ClassVar

import psycopg

from haop.clients.postgres.connection import Login, connected
from haop.core.cluster import Cluster
from haop.errors import HaopError
from tests import support
from tests.soak import steps
from tests.soak.histories import Event, History, Kind, Role, Step, Until
from tests.soak.steps import Disk

_COMMAND_SECONDS = 300.0
_LOOK_SECONDS = 0.004
# An earlier fault may have made a fault, or its end, impossible.
_IMPOSSIBLE = (HaopError, psycopg.Error, OSError)
_LOSSES = {Kind.LOSE_DISK, Kind.HOST_LOST}
_KILLS = {Kind.KILL, Kind.HOST_OFF, *_LOSSES}

End = Callable[[], object]
Fault = Callable[[str], End | None]  # takes a node; a fault that lasts returns what ends it


class Stage(ABC):
    """A cluster that is up, and the faults injected into it."""

    # In seconds: how long a step is awaited, and how long a fault lasts at most.
    step_seconds: ClassVar[float]
    fault_seconds: ClassVar[float]
    # How long an operator leaves a new state to the guard or to Patroni.
    patience_seconds: ClassVar[float]

    def __init__(self, history: History, cluster: Cluster, where: Path, data: Mapping[str, Path]) -> None:
        """`data` has each node's data directory, as a path of this machine."""
        self.cluster = cluster
        self.names = list(data)
        self.played: list[str] = []  # the events, with their nodes
        self.log: list[str] = []
        self.outputs: list[Path] = []  # files with the output of commands
        self._where = where
        self._data = data
        self._random = random.Random(history.seed)
        self._order = self._random.sample(self.names, len(self.names))  # among standbys that are alike
        self._begun = time.monotonic()
        self._disks = self._read_disks()
        self._primary = next(name for name, disk in self._disks.items() if not disk.is_standby)
        self._lagging: set[str] = set()
        self._down: set[str] = set()  # killed or fenced, and not started since
        self._lasting: list[tuple[float | Until, threading.Event, threading.Thread]] = []
        self._running: list[subprocess.Popen[bytes]] = []

    def play(self, event: Event) -> None:
        """Wait for the event's step, then inject its fault. No earlier fault is ended for it."""
        when, nodes = self._await(event)
        kind = event.kind
        if kind in _LOSSES and not self._has_another_copy(nodes[0]):
            kind = Kind.KILL
        told = f"{when}: {kind} {' '.join(nodes)}".strip() + (f" ({event.on})" if event.on else "")
        self.record(told)
        self._lagging |= set(nodes) if kind in {Kind.LAG, Kind.CUT, Kind.HOLD} else set()
        self._down |= set(self.names) if kind is Kind.POWER_CUT else set(nodes) if kind in _KILLS else set()
        try:
            for node in nodes:
                if end := self._faults()[kind](node):
                    self._end_later(f"{kind} {node}", end, event.lasts)
        except _IMPOSSIBLE as error:
            told += ", which came to nothing"
            self.record(f"{kind} came to nothing: {error!r}")
        self.played.append(told)

    def look(self) -> list[tuple[Step, str]]:
        """The steps that have begun since the last look, and their nodes."""
        before, self._disks = self._disks, self._read_disks()
        found = [(step, name) for name in self.names for step in steps.between(before[name], self._disks[name])]
        for step, name in found:
            self.record(f"{name}: {step}")
            if step is Step.FENCED:
                self._down.add(name)
            elif step is not Step.PROMOTING:
                self._down.discard(name)
            if step is Step.PROMOTED:
                self._primary = name
                for lasts, is_over, _ in self._lasting:
                    if lasts is Until.REPLACED:
                        is_over.set()
        return found

    def end_faults(self) -> bool:
        """End the faults that still last, in any order; whether there was one. This repairs nothing."""
        lasting = [(is_over, thread) for _, is_over, thread in self._lasting if thread.is_alive()]
        for is_over, thread in self._random.sample(lasting, len(lasting)):
            is_over.set()
            thread.join()
        return bool(lasting)

    def close(self) -> None:
        """Leave no command and no fault behind."""
        self._kill_commands()
        self.end_faults()

    @property
    def is_busy(self) -> bool:
        """Whether a command that an event has started is still running."""
        return any(command.poll() is None for command in self._running)

    def interrupt_commands(self) -> None:
        """Press Ctrl-C in each of those commands, and wait until it has ended."""
        for command in self._running:
            command.send_signal(signal.SIGINT)
            with suppress(subprocess.TimeoutExpired):
                command.wait(self.fault_seconds)
        self._kill_commands()

    def spawn(self, *arguments: str) -> None:
        """Start a haop command in the background."""
        output = self._where / f"command-{len(self.outputs)}"
        self.outputs.append(output)
        with output.open("wb") as file:
            file.write(f"$ haop {' '.join(arguments)}\n".encode())
            file.flush()
            command = subprocess.Popen(self._argv(*arguments), stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        self._running.append(command)

    def command(self, *arguments: str) -> tuple[int, str]:
        """Run a haop command; return its exit code (-9 after a timeout) and its output."""
        self.spawn(*arguments)
        command = self._running.pop()
        with suppress(subprocess.TimeoutExpired):
            command.wait(_COMMAND_SECONDS)
        command.kill()
        self.record(f"haop {' '.join(arguments)}: {command.wait()}")
        return command.returncode, self.outputs[-1].read_text(errors="replace")

    def status(self) -> tuple[int, dict[str, Any]]:
        """The exit code and the document of `haop status --json`."""
        argv = self._argv("status", "--json")
        done = subprocess.run(argv, capture_output=True, text=True, timeout=120, check=False, stdin=subprocess.DEVNULL)
        return done.returncode, json.loads(done.stdout) if done.stdout.strip() else {"error": done.stderr}

    def primaries(self) -> list[str]:
        """The nodes that answer and are out of recovery."""
        return [name for name in self.names if self.ask(name, "SELECT pg_is_in_recovery()") == [(False,)]]

    def ask(self, name: str, statement: str) -> list[tuple[Any, ...]] | None:
        """Query a node as the application; None if the node does not answer."""
        spec, login = self.cluster.project.spec, self.cluster.accounts.application
        where = Login(user=login.user, password=login.password, database=spec.database, ca=login.ca)
        try:
            with connected(self.cluster.runtime.endpoint(name), where, answer_seconds=30) as link:
                return link.execute(statement.encode()).fetchall()
        except HaopError, psycopg.Error:
            return None

    def record(self, text: str) -> None:
        """Add a line with a timestamp to the log."""
        self.log.append(f"{time.monotonic() - self._begun:7.2f} {text}")

    def _faults(self) -> dict[Kind, Fault]:
        return {
            Kind.LAG: self._lag,
            Kind.CUT: self._cut,
            Kind.SWITCHOVER: lambda _: self.spawn("switchover", "--yes"),
            Kind.RESTART: lambda node: self.spawn("restart", node, "--yes"),
        }

    @abstractmethod
    def _lag(self, node: str) -> End:
        """Keep the primary's WAL from a standby, also on a new connection."""

    def _cut(self, node: str) -> End:
        end = self._lag(node)
        with suppress(HaopError, psycopg.Error):
            support.sql(self.cluster, node, "SELECT pg_terminate_backend(pid) FROM pg_stat_wal_receiver")
        return end

    def _read_disks(self) -> dict[str, Disk]:
        return {name: steps.read(data) for name, data in self._data.items()}

    def _await(self, event: Event) -> tuple[str, list[str]]:
        """Wait for the event's moment; return it in words, and the nodes that have the event's role then."""
        if not event.at:
            time.sleep(event.pause)
            self.look()
            return f"after {event.pause:g} s", self._targets(event.on, None)
        until = time.monotonic() + self.step_seconds
        while time.monotonic() < until:
            for step, name in self.look():
                nodes = self._targets(event.on, name)
                has_effect = event.kind in _LOSSES or self._down.isdisjoint(nodes)
                if event.at is step or (event.at is Step.ANY and has_effect):
                    return f"at {step} {name}", nodes
            time.sleep(_LOOK_SECONDS)
        return f"missed {event.at}", self._targets(event.on, None)

    def _targets(self, role: Role, repaired: str | None) -> list[str]:
        standbys = [name for name in self._order if name != self._primary]
        standbys.sort(key=lambda name: (name == repaired, name in self._down, name in self._lagging))
        return {
            Role.PRIMARY: [self._primary],
            Role.STANDBY: standbys[:1],
            Role.STANDBYS: standbys,
            Role.REPAIRED: [repaired or standbys[0]],
            Role.NONE: [""],
        }[role]

    def _has_another_copy(self, node: str) -> bool:
        return any(disk.is_a_copy for name, disk in self._disks.items() if name != node)

    def _end_later(self, label: str, end: End, lasts: float | Until) -> None:
        """End a fault at its own time, whatever happens to the cluster meanwhile."""
        is_over = threading.Event()

        def wait_and_end() -> None:
            is_over.wait(self.fault_seconds if isinstance(lasts, Until) else lasts)
            self.record(f"end of {label}")
            try:
                end()
            except _IMPOSSIBLE as error:
                self.record(f"the end of {label} came to nothing: {error!r}")

        thread = threading.Thread(target=wait_and_end)
        self._lasting.append((lasts, is_over, thread))
        thread.start()

    def _lose_data(self, node: str, kill: End) -> None:
        """Move the files away before the kill: the repair starts at once, and must not find them."""
        data = self._data[node]
        lost = data.with_name("lost")
        lost.mkdir()
        try:
            for path in sorted(data.parent.glob(f"{data.name}*")):
                with suppress(FileNotFoundError):
                    path.rename(lost / path.name)
            kill()
        finally:
            shutil.rmtree(lost, ignore_errors=True)

    def _kill_commands(self) -> None:
        for command in self._running:
            command.kill()
            command.wait()

    def _argv(self, *arguments: str) -> tuple[str, ...]:
        return (sys.executable, "-m", "haop", "-C", str(self.cluster.project.root), *arguments)
