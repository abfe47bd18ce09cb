"""What a drill of haop does to this host: cut its network, and end containers of the cluster there.

It ends by itself, whatever becomes of haop: the kernel forgets the cut after the time, and this program starts the
containers again, also if Docker restarts in between. An ssh connection gets through.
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

ENDED = Path("/var/lib/haop-ended.json")  # in this container: the others that it has killed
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


class Order(TypedDict):
    """The fault to inflict: this program's argument, as JSON."""

    project: str
    self: str  # the service of this container
    seconds: int
    cut: list[str]  # hosts and networks
    sends: bool  # whether packets to them still leave
    ssh: int  # the port that stays open
    kill: list[str] | None  # services; None: all


def nft(rules: str) -> None:
    """Have the kernel accept these rules."""
    subprocess.run(("nft", "-f", "-"), input=rules, text=True, check=True)


def addresses(names: Iterable[str]) -> Iterator[str]:
    """The addresses of hosts, which may have names; networks as they are."""
    for name in names:
        if "/" in name:
            yield name
        else:
            yield from {str(found[4][0]) for found in socket.getaddrinfo(name, None)}


def elements(others: Sequence[str], seconds: int) -> str:
    """The part of a set that names them, and when the kernel forgets them."""
    return f"elements = {{ {', '.join(f'{each} timeout {seconds}s' for each in others)} }}" if others else ""


def inflict(order: Order, engine: docker.DockerClient) -> None:
    """Cut the network, then kill: nobody is told that a connection has ended."""
    if order["cut"]:
        others: dict[bool, list[str]] = {True: [], False: []}
        for address in addresses(order["cut"]):
            others[":" in address].append(address)
        old, new = (elements(others[is_new], order["seconds"]) for is_new in (False, True))
        sent = "accept" if order["sends"] else "drop"
        nft(RULES.format(table=TABLE, ssh=order["ssh"], others4=old, others6=new, sent=sent))
    running = engine.containers.list(filters={"label": f"{PROJECT}={order['project']}"})
    doomed = [each for each in running if order["kill"] is None or each.labels[SERVICE] in order["kill"]]
    doomed = [each for each in doomed if each.labels[SERVICE] != order["self"]]
    ENDED.write_text(json.dumps([each.id for each in doomed]), encoding="utf-8")
    for each in doomed:
        each.kill()


def repair(order: Order, engine: docker.DockerClient) -> None:
    """Undo it, each step until it succeeds; then remove this container."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    steps: list[Callable[[], None]] = []
    if order["cut"]:
        steps.append(partial(nft, f"add table {TABLE}\ndelete table {TABLE}"))
    if ENDED.exists():
        ended = json.loads(ENDED.read_text(encoding="utf-8"))
        steps += [partial(engine.api.start, each) for each in ended]
    for step in steps:
        for _ in range(20):
            try:
                step()
                break
            except docker.errors.NotFound:
                break  # haop has made another one
            except (docker.errors.DockerException, subprocess.CalledProcessError) as error:
                LOG.warning("%s", error)
                time.sleep(1)
    engine.api.remove_container(f"{order['project']}-{order['self']}-1", v=True, force=True)


def main() -> None:
    """Break it, say so, and mend it after the time or when told to end."""
    order, engine = json.loads(sys.argv[1]), docker.from_env()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        if not ENDED.exists():  # else Docker has restarted this
            inflict(order, engine)
            sys.stdout.write("begun\n")
            sys.stdout.flush()
            time.sleep(order["seconds"])
    finally:
        repair(order, engine)


if __name__ == "__main__":
    main()
