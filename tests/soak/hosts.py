"""A cluster over three hosts of the lab, and its faults."""

import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from haop.model.config.hosts import PACES
from haop.model.config.sections import image_layout
from haop.system.programs import run
from tests.core.hosts.lab import Host
from tests.core.hosts.site import Site
from tests.soak.histories import History, Kind
from tests.soak.stage import End, Fault, Stage

# Seconds between two hosts that return after a power cut; the longest outlasts the leader's lease.
_BOOT_GAPS = (0, 0, 3, 25)


@contextmanager
def staged(lab: list[Host], history: History, folder: Path) -> Iterator[Stage]:
    """The history's cluster on emptied hosts; they are powered off afterwards."""
    try:
        for machine in lab:
            machine.power_off()
            machine.lose_data()
        with ThreadPoolExecutor() as pool:
            list(pool.map(Host.start, lab))
        site = Site(folder, lab, history.durability, fast_failover=history.fast_failover)
        if history.fast_failover:  # the watchers end a lease early only if they have seen it for its whole length
            time.sleep(PACES["lan"].ttl)
        yield _Hosts(history, site, folder)
    finally:
        for machine in lab:
            machine.power_off()


class _Hosts(Stage):
    step_seconds, fault_seconds, patience_seconds = 60.0, 60.0, 8.0

    def __init__(self, history: History, site: Site, where: Path) -> None:
        self._site = site
        self._power = {node: threading.Lock() for node in site.nodes}  # hosts boot in threads of their own
        inside = Path(image_layout(history.major).data).relative_to(image_layout(history.major).mount)
        data = {node: site.machine(node).volume(f"{site.name}_{node}") / inside for node in site.nodes}
        super().__init__(history, site.cluster, where, data)

    def _faults(self) -> dict[Kind, Fault]:
        return super()._faults() | {
            Kind.KILL: self._kill,
            Kind.LOSE_DISK: self._lose_disk,
            Kind.POWER_CUT: self._power_cut,
            Kind.PARTITION: self._partition,
            Kind.HOST_OFF: self._host_off,
            Kind.HOST_LOST: self._host_lost,
            Kind.ETCD_LOST: self._etcd_lost,
        }

    def _kill(self, node: str) -> End:
        """The node's container is killed; at the end of the fault Docker starts it again."""
        self._docker(node, "kill")
        return partial(self._docker, node, "start")

    def _lose_disk(self, node: str) -> End:
        self._lose_data(node, partial(self._kill, node))
        return partial(self._docker, node, "start")

    def _docker(self, node: str, *arguments: str) -> None:
        run(("docker", "-H", self._site.machine(node).engine, *arguments, f"{self._site.name}-{node}-1"))

    def _power_cut(self, _: str) -> End:
        """Two hosts return by themselves, and the third at the end of the fault."""
        for node in self._random.sample(self.names, len(self.names)):
            self._host_off(node)
        first, second, last = self._random.sample(self.names, len(self.names))
        self._end_later(f"power-cut {first}", partial(self._boot, first), 0.0)
        self._end_later(f"power-cut {second}", partial(self._boot, second), self._random.choice(_BOOT_GAPS))
        return partial(self._boot, last)

    def _host_off(self, node: str) -> End:
        with self._power[node]:
            self._site.machine(node).power_off()
        return partial(self._boot, node)

    def _host_lost(self, node: str) -> End:
        with self._power[node]:
            self._site.machine(node).power_off()
            self._site.machine(node).lose_data()
        return partial(self._boot, node)

    def _boot(self, node: str) -> None:
        with self._power[node]:
            if not self._site.machine(node).is_on:
                self._site.machine(node).start()

    def _lag(self, node: str) -> End:
        """Only the primary's WAL is dropped: the host's etcd member still votes."""
        return self._deaf(node, [self._primary], "tcp sport 5432")

    def _partition(self, node: str) -> End:
        return self._deaf(node, [name for name in self.names if name != node])

    def _deaf(self, node: str, to: Sequence[str], match: str = "") -> End:
        rule = ExitStack()
        rule.enter_context(self._site.deaf(node, to, match))
        return rule.close

    def _etcd_lost(self, _: str) -> None:
        for host in self.cluster.project.spec.hosts.voters:
            if self._site.hosts[host].is_on:
                self._site.delete(host, f"etcd-{host}")
