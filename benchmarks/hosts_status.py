"""Times `haop status` on three hosts over ssh, on one machine with three nodes, and with a dead host."""

import tempfile
from pathlib import Path

from benchmarks.figures import record
from benchmarks.timing import HAOP, in_turn, ratio, succeeds, wall
from haop.engines.patroni.services import ETCD_IMAGE
from haop.operations.up import up
from tests import support
from tests.hosts.lab import Host, hosts
from tests.hosts.support import image


def status(root: Path) -> float:
    return wall((HAOP, "-C", str(root), "status"))


def without_connections(root: Path) -> float:
    """Time `haop status` without forwarded sockets, so that it must connect to each host first."""
    return wall(("env", f"XDG_RUNTIME_DIR={tempfile.mkdtemp(dir=root.parent)}", HAOP, "-C", str(root), "status"))


def answer(host: Host) -> float:
    """Time the slowest part of `haop status` alone: listing a host's containers over ssh."""
    return wall(("ssh", f"root@{host.address}", "docker", "ps"))


def main() -> None:
    """Time all sides in turn, then with one host powered off."""
    print("status, whole processes")
    with support.folder() as folder, hosts(3, [image(folder / "alone"), ETCD_IMAGE]) as machines:
        names = [host.option for host in machines]
        cluster = support.make_project(folder / "hosts", runtime="hosts", nodes=3, hosts=names, durability="sync")
        root = cluster.project.root
        up_seconds = wall((HAOP, "-C", str(root), "up", "--yes"))
        print(f"  haop up, from nothing to three nodes: {up_seconds:.1f} s")
        one = support.make_project(folder / "one", runtime="compose", nodes=3)
        with support.running(one):
            up(one, support.Quiet())
            for each in (root, one.project.root):
                succeeds((HAOP, "-C", str(each), "status"))
            found = in_turn(
                {
                    "haop status, three hosts": lambda: status(root),
                    "haop status, three hosts, to be connected": lambda: without_connections(root),
                    "haop status, one machine": lambda: status(one.project.root),
                    "a host's engine, asked through ssh": lambda: max(map(answer, machines)),
                }
            )
            machines[2].power_off()
            found |= in_turn({"haop status, one host dead": lambda: status(root)}, runs=5)
    ours, connecting, today, slowest, dead = found.values()
    record("footprint", "hosts", {"up": up_seconds, "status": ours})
    ratio("three hosts / one machine and the slowest host's answer", ours, today + slowest, 1.2)
    print(f"  connecting adds {connecting - ours:.2f} s; a dead host adds {dead - ours:.2f} s")


if __name__ == "__main__":
    main()
