"""What a node sees from its container: which services of the other hosts it reaches, and what its image consists of.

haop passes this text to the container's Python, with the services as JSON: name to host and port.
"""

import json
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

SECONDS, ATTEMPTS = 2.0, 3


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


def main() -> None:
    """Print both as JSON."""
    services = json.loads(sys.argv[1])
    with ThreadPoolExecutor(len(services) or 1) as pool:
        reached = dict(zip(services, pool.map(reach, map(tuple, services.values())), strict=True))
    json.dump({"reached": reached, "packages": packages()}, sys.stdout)


main()
