"""Injects the fault of a drill into this host: partitions its network, and kills containers of the cluster.

The fault expires without haop: the nftables sets have a timeout, and this program starts the killed containers again,
even if Docker restarts in between. A partition does not block ssh.
"""

import json
import logging
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TypedDict

import docker

KILLED = Path("/var/lib/haop-ended.json")  # in this container; the IDs of the killed containers
PROJECT, SERVICE = "com.docker.compose.project", "com.docker.compose.service"
LOG = logging.getLogger("haop")
TABLE = "inet haop_drill"
RULES = """
add table {table}
delete table {table}
table {table} {{
    set others4 {{ type ipv4_addr; flags interval, timeout; {others4} }}
    set others6 {{ type ipv6_addr; flags interval, timeout; {others6} }}
    chain in {{
        type filter hook prerouting priority -300
        iifname "lo" accept
        tcp dport {ssh} accept
        ip saddr @others4 drop
        ip6 saddr @others6 drop
    }}
    chain out {{
        type filter hook output priority -300
        oifname "lo" accept
        tcp sport {ssh} accept
        ip daddr @others4 {sent}
        ip6 daddr @others6 {sent}
    }}
}}
"""


class Fault(TypedDict):
    """The argument of this program, as JSON."""

    project: str
    self: str  # the service of this container
    seconds: int
    cut: list[str]  # hosts and networks
    sends: bool  # whether packets to them still leave
    ssh: int  # the port that stays open
    kill: list[str] | None  # services; None: all


def nft(rules: str) -> None:
    subprocess.run(("nft", "-f", "-"), input=rules, text=True, check=True)


def resolve(names: Iterable[str]) -> Iterator[str]:
    """The IP addresses of each host; a network in CIDR notation is passed through."""
    for name in names:
        if "/" in name:
            yield name
        else:
            yield from {str(found[4][0]) for found in socket.getaddrinfo(name, None)}


def set_elements(others: Sequence[str], seconds: int) -> str:
    """The elements of an nftables set, each with a timeout."""
    return f"elements = {{ {', '.join(f'{each} timeout {seconds}s' for each in others)} }}" if others else ""


def partition_rules(fault: Fault) -> str:
    """The nftables script that cuts this host off."""
    others = [*resolve(fault["cut"])]
    return RULES.format(
        table=TABLE,
        ssh=fault["ssh"],
        others4=set_elements([each for each in others if ":" not in each], fault["seconds"]),
        others6=set_elements([each for each in others if ":" in each], fault["seconds"]),
        sent="accept" if fault["sends"] else "drop",
    )


def inject(fault: Fault, client: docker.DockerClient) -> None:
    """Partition first, then kill, so that the peers receive no TCP reset."""
    if fault["cut"]:
        nft(partition_rules(fault))
    running = client.containers.list(filters={"label": f"{PROJECT}={fault['project']}"})
    victims = [each for each in running if fault["kill"] is None or each.labels[SERVICE] in fault["kill"]]
    victims = [each for each in victims if each.labels[SERVICE] != fault["self"]]
    KILLED.write_text(json.dumps([each.id for each in victims]), encoding="utf-8")
    for each in victims:
        each.kill()


def repair(fault: Fault, client: docker.DockerClient) -> None:
    """Undo the fault, with up to 20 attempts for each step; then remove this container."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    steps: list[Callable[[], None]] = []
    if fault["cut"]:
        steps.append(partial(nft, f"add table {TABLE}\ndelete table {TABLE}"))
    if KILLED.exists():
        killed = json.loads(KILLED.read_text(encoding="utf-8"))
        steps += [partial(client.api.start, each) for each in killed]
    for step in steps:
        for _ in range(20):
            try:
                step()
                break
            except docker.errors.NotFound:
                break  # haop has replaced the container
            except (docker.errors.DockerException, subprocess.CalledProcessError) as error:
                LOG.warning("%s", error)
                time.sleep(1)
    client.api.remove_container(f"{fault['project']}-{fault['self']}-1", v=True, force=True)


def main() -> None:
    """Inject the fault, print a line for haop, and repair the host after the timeout or on SIGTERM."""
    fault, client = json.loads(sys.argv[1]), docker.from_env()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        if not KILLED.exists():  # otherwise Docker has restarted this container
            inject(fault, client)
            sys.stdout.write("begun\n")
            sys.stdout.flush()
            time.sleep(fault["seconds"])
    finally:
        repair(fault, client)
