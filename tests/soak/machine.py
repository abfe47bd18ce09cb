"""A cluster on one machine, as processes or on Compose, and its faults."""

import os
import signal
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path, PurePosixPath

import psycopg

from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.core.runtimes.local.runtime import LocalRuntime
from haop.errors import HaopError
from haop.guard import process
from tests import support
from tests.core.compose import stacks
from tests.disks import fill, remove_filler, small_disks
from tests.soak import damage, steps
from tests.soak.client import TimeoutConnection
from tests.soak.histories import History, Kind
from tests.soak.stage import End, Fault, Stage
from tests.soak.steps import Disk

_FULL_SECONDS = 8.0


@contextmanager
def staged(history: History, folder: Path) -> Iterator[Stage]:
    """The history's cluster, up and guarded; it is destroyed afterwards."""
    parameters = {"max_standby_streaming_delay": "-1"} if history.has(Kind.HOLD) else {}
    parameters |= {"shared_buffers": "128MB", "max_wal_size": "1GB"} if history.heavy else {}
    root = support.make_project(
        folder / "shop",
        runtime=history.runtime,
        nodes=history.nodes,
        postgres=history.major,
        durability=history.durability.removesuffix("_strict"),
        guard=True,
        salvage=history.salvage,
        parameters=parameters,
    ).project.root
    if history.durability == "sync_strict":
        config = root / "haop.toml"
        config.write_text(config.read_text().replace("# sync_strict = true", "sync_strict = true"))
    cluster = stacks.loaded(root)
    with ExitStack() as opened:
        if history.has(Kind.FULL_DISK):
            opened.enter_context(small_disks(cluster, stacks.nodes(cluster), folder))
        else:
            opened.callback(support.destroy, cluster)
        up(cluster, support.Quiet())
        yield _Machine(history, cluster, folder, {name: _data(cluster, name) for name in stacks.nodes(cluster)})


def _data(cluster: Cluster, node: str) -> Path:
    if isinstance(cluster.runtime, LocalRuntime):
        return cluster.project.dot_haop / "local" / node / "data"
    inside = PurePosixPath(support.containers(cluster).stack.data)
    [mount] = [each for each in stacks.inspect(cluster, node)["Mounts"] if inside.is_relative_to(each["Destination"])]
    return Path(mount["Source"], inside.relative_to(mount["Destination"]))


class _Machine(Stage):
    step_seconds, fault_seconds, patience_seconds = 20.0, 45.0, 5.0

    def _faults(self) -> dict[Kind, Fault]:
        kill = self.cluster.runtime.kill
        return super()._faults() | {
            Kind.KILL: kill,
            Kind.LOSE_DISK: lambda node: self._lose_data(node, partial(kill, node)),
            Kind.POWER_CUT: self._power_cut,
            Kind.PARTITION: self._partition,
            Kind.STOP: self._stop,
            Kind.FREEZE: self._freeze,
            Kind.FULL_DISK: self._full_disk,
            Kind.DAMAGE: self._damage,
            Kind.HOLD: self._hold,
            Kind.HAND_RESTART: self._hand_restart,
            Kind.HAND_START: self._hand_start,
            Kind.GUARD_KILL: self._guard_kill,
            Kind.GUARD_FREEZE: self._guard_freeze,
        }

    def _read_disks(self) -> dict[str, Disk]:
        promoting = support.streaming(self.cluster).promotions.pending
        return {name: steps.read(data, is_promoting=name == promoting) for name, data in self._data.items()}

    @property
    def _is_local(self) -> bool:
        return isinstance(self.cluster.runtime, LocalRuntime)

    def _power_cut(self, _: str) -> None:
        """Kill everything. At the boot Docker starts its containers in any order, and then `haop up` runs."""
        self._signal_guard(signal.SIGKILL)
        self._kill_commands()
        for name in self.names:
            self.cluster.runtime.kill(name)
        self.look()
        for name in () if self._is_local else self._random.sample(self.names, len(self.names)):
            if stacks.restart_policy(self.cluster, name) != "no":
                stacks.try_docker("start", stacks.container(self.cluster, name))
        self.spawn("up", "--yes")

    def _lag(self, node: str) -> End:
        """Freeze the standby's WAL sender, which keeps its slot. The kernel would hold WAL for a frozen receiver."""
        return damage.stop_senders(self.cluster, self._primary, node)

    def _partition(self, node: str) -> End:
        self.cluster.runtime.cut(node)
        return partial(self.cluster.runtime.reconnect, node)

    def _stop(self, node: str) -> None:
        if self._is_local:
            support.run_shell_on_node(self.cluster, node, 'kill -INT "$(head -n 1 "$PGDATA/postmaster.pid")"')
        else:
            stacks.try_docker("kill", "--signal", "INT", stacks.container(self.cluster, node))

    def _freeze(self, node: str) -> End:
        self.cluster.runtime.pause(node)
        return partial(self.cluster.runtime.resume, node)

    def _full_disk(self, node: str) -> End:
        fill(self.cluster, node)
        until = time.monotonic() + _FULL_SECONDS
        with suppress(HaopError, psycopg.Error):  # each call needs another segment, until the disk is full
            while node in self.primaries() and time.monotonic() < until:
                support.sql(self.cluster, node, "SELECT pg_logical_emit_message(false, 'soak', 'x'), pg_switch_wal()")
        return partial(remove_filler, self.cluster, node)

    def _damage(self, node: str) -> None:
        with self._guard_paused():
            self.record(damage.damage(self.cluster, node))

    def _hold(self, node: str) -> End:
        """Read a table on the standby and alter it on the primary, so that replay waits for the reader's lock."""
        report = self._connect(node)
        report.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        report.execute("SELECT count(*) FROM report")
        with self._connect(self._primary) as link:
            link.execute("ALTER TABLE report ADD COLUMN two int")
        return report.close

    def _connect(self, node: str) -> TimeoutConnection:
        endpoint, login = self.cluster.runtime.endpoint(node), self.cluster.accounts.application
        return TimeoutConnection.connect(
            host=endpoint.host, port=endpoint.port, autocommit=True, connect_timeout=2, **login.parameters()
        )

    def _hand_restart(self, node: str) -> None:
        if self._is_local:
            support.run_shell_on_node(self.cluster, node, 'pg_ctl restart -w -t 20 -m fast -l "$PGDATA.hand.log"')
        else:
            stacks.try_docker("restart", stacks.container(self.cluster, node))

    def _hand_start(self, node: str) -> End | None:
        """Fail over by hand, then start the fenced node by hand while the guard is still paused."""
        with self._guard_paused():
            self.cluster.runtime.kill(node)
            self.command("failover", "--yes")
            self.look()
            if not self._is_local:
                return partial(stacks.try_docker, "rm", "--force", damage.run_volume(self.cluster, node))
            support.run_shell_on_node(
                self.cluster,
                node,
                'rm -f "$PGDATA/postmaster.pid"; options=$(sed "s/^[^ ]* //" "$PGDATA/postmaster.opts"); '
                'pg_ctl start -w -t 20 -l "$PGDATA.hand.log" -o "$options" || true',
            )
            return None

    @contextmanager
    def _guard_paused(self) -> Iterator[None]:
        self.command("guard", "pause", "--why", "soak")
        try:
            yield
        finally:
            self.spawn("guard", "resume")  # not awaited: the repair begins before the command has exited

    def _guard_kill(self, _: str) -> None:
        self._signal_guard(signal.SIGKILL)

    def _guard_freeze(self, _: str) -> End:
        self._signal_guard(signal.SIGSTOP)
        return partial(self._signal_guard, signal.SIGCONT)

    def _signal_guard(self, number: signal.Signals) -> None:
        if guard := process.running_guard(self.cluster.project):
            os.kill(guard.pid, number)
