"""Probes a node's container for `haop doctor`: round trips to the other hosts, installed packages, and the watchdog.

haop passes this text to `python -c`, which works in the container of any release. It imports only the standard library.
The argument is JSON: the host and port of each service, by name.
"""

import fcntl
import json
import os
import select
import socket
import struct
import subprocess
import sys
import termios
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

TIMEOUT_SECONDS, ATTEMPTS = 2.0, 3
WATCHDOG = Path("/dev/watchdog")
FIRST_WATCHDOG = (10, 130)  # the kernel's Documentation/admin-guide/devices.txt


def round_trip(address: tuple[str, int]) -> float | str:
    """The shortest time of a TCP handshake in seconds, or the error message if a connection fails."""
    trips = []
    try:
        for _ in range(ATTEMPTS):
            started = time.monotonic()
            socket.create_connection(address, TIMEOUT_SECONDS).close()
            trips.append(time.monotonic() - started)
    except OSError as error:
        return error.strerror or str(error)
    return min(trips)


def drops_large_packets(address: tuple[str, int]) -> bool:
    """Whether a connection opens, but full packets are never acknowledged. The server rejects what it gets."""
    with suppress(OSError), socket.create_connection(address, TIMEOUT_SECONDS) as connection:
        connection.sendall(bytes(2 * connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG)))
        deadline = time.monotonic() + 2 * TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            (unacknowledged,) = struct.unpack("i", fcntl.ioctl(connection, termios.TIOCOUTQ, bytes(4)))
            if not unacknowledged or select.select([connection], [], [], 0.05)[0]:
                return False
        return True
    return False


def packages() -> dict[str, str]:
    """Each installed package, with its version."""
    query = ("dpkg-query", "--show", "--showformat", "${Package} ${Version}\n")
    listed = subprocess.run(query, check=True, capture_output=True, text=True).stdout
    return dict(line.split(" ", 1) for line in listed.splitlines())


def watchdog_state() -> str:
    """The state of the watchdog device, which is not opened: that would arm it."""
    if not WATCHDOG.exists():
        return "missing"
    if not os.access(WATCHDOG, os.W_OK):
        return "read-only"
    number = os.major(device := WATCHDOG.stat().st_rdev), os.minor(device)
    kind = Path(f"/sys/dev/char/{number[0]}:{number[1]}/subsystem").resolve().name
    if number != FIRST_WATCHDOG and kind != "watchdog":
        return "other"
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has exited
            if any(file.resolve() == WATCHDOG for file in (process / "fd").iterdir()):
                return "armed"
    return "idle"


def main() -> None:
    """Print the results as JSON."""
    services = json.loads(sys.argv[1])
    with ThreadPoolExecutor(len(services) or 1) as pool:
        reached = dict(zip(services, pool.map(round_trip, map(tuple, services.values())), strict=True))
        by_host = {services[name][0]: name for name, trip in reversed(reached.items()) if isinstance(trip, float)}
        dropped = pool.map(drops_large_packets, (tuple(services[name]) for name in by_host.values()))
        narrow = sorted(host for host, drops in zip(by_host, dropped, strict=True) if drops)
    json.dump({"reached": reached, "narrow": narrow, "packages": packages(), "watchdog": watchdog_state()}, sys.stdout)


if __name__ == "__main__":
    main()
