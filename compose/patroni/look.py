"""What a node sees from its container: which services of the other hosts it reaches, and what its image consists of.

haop passes this text to the container's Python, with the services as JSON: name to host and port.
"""

import json
import os
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

SECONDS, ATTEMPTS = 2.0, 3
WATCHDOG = Path("/dev/watchdog")
FIRST_WATCHDOG = (10, 130)  # the kernel's Documentation/admin-guide/devices.txt


def reach(place: tuple[str, int]) -> float | str:
    """The seconds that a connection takes, which is one round trip: the shortest of some. Or the reason for none."""
    trips = []
    try:
        for _ in range(ATTEMPTS):
            begun = time.monotonic()
            socket.create_connection(place, SECONDS).close()
            trips.append(time.monotonic() - begun)
    except OSError as error:
        return error.strerror or str(error)
    return min(trips)


def packages() -> dict[str, str]:
    """Each installed package, with its version."""
    query = ("dpkg-query", "--show", "--showformat", "${Package} ${Version}\n")
    listed = subprocess.run(query, check=True, capture_output=True, text=True).stdout
    return dict(line.split(" ", 1) for line in listed.splitlines())


def watchdog() -> str:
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
        with suppress(OSError):  # it has ended
            if any(file.resolve() == WATCHDOG for file in (process / "fd").iterdir()):
                return "armed"
    return "idle"


def main() -> None:
    """Print all that as JSON."""
    services = json.loads(sys.argv[1])
    with ThreadPoolExecutor(len(services) or 1) as pool:
        reached = dict(zip(services, pool.map(reach, map(tuple, services.values())), strict=True))
    json.dump({"reached": reached, "packages": packages(), "watchdog": watchdog()}, sys.stdout)


main()
