"""What `haop protect --all` costs a server with ten stacks, and how long their restore takes.

Needs root, and the images of `.ci/more-postgres`.
"""

import argparse
import json
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial

import psutil

from benchmarks.figures import Cell, record
from benchmarks.survival.memory import kibibytes
from benchmarks.timing import in_turn
from tests import support
from tests.journeys.server import stacks
from tests.journeys.server.server import RESTORE, Server, machines

_HOUR, _IDLE_SECONDS, _WITHOUT_SECONDS = 3600, 540, 180
_ADOPTED = f"{stacks.ADOPTED.name}-"  # so its containers and networks begin
_NAMES = (*(stack.name for stack in (*stacks.TEN, stacks.LATE)), "proxy")


def main() -> None:
    argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter).parse_args()
    with support.folder() as folder, machines(folder) as ((first, second, third), store):
        server = Server(first)
        server.install_nine()
        server.install(stacks.LATE)
        networks = _networks(server)
        server.succeeds(f"protect --all --backup /srv/backups --offsite {store.url} --yes", **store.variables)
        commands = {"haop list": "list", "haop status": "-C /srv/shop status"}
        listing, status = in_turn(
            {name: partial(_seconds, server, line) for name, line in commands.items()}, 5
        ).values()
        _keep({"list": (listing, status, listing / status)})
        images = server.image_ids()
        first.power_off()
        take_back, singles = store.restore_point(), _empty(Server(second), server.kept_file, images)
        of_singles = sum(_seconds(singles, f"{RESTORE} --only {name}") for name in _NAMES)
        second.power_off()
        take_back()
        server = _empty(Server(third), server.kept_file, images)
        of_all = _seconds(server, RESTORE)
        _keep({"restore": (of_all, of_singles, of_all / of_singles)})
        server.succeeds("drill restore --offsite --all")  # Else the first drills would run in the idle time.
        with_haop = {**_idle(server, _IDLE_SECONDS), "networks": _networks(server)}
        server.run(f"docker stop $(docker ps --format '{{{{.Names}}}}' | grep -E 'haop-|-ha-' | grep -v ^{_ADOPTED})")
        without = {**_idle(server, _WITHOUT_SECONDS), "networks": networks}
    print(with_haop, without)
    _keep({row: with_haop[row] - without[row] for row in with_haop})


def _keep(cells: Mapping[str, Cell]) -> None:
    print(cells, flush=True)
    record("whole_machine", "measured", cells)


def _empty(server: Server, recovery_file: str, images: set[str]) -> Server:
    server.remove_images(images)
    server.put("machine-recovery.env", recovery_file)
    return server


def _seconds(server: Server, command: str) -> float:
    begun = time.perf_counter()
    server.succeeds(command)
    return time.perf_counter() - begun


def _idle(server: Server, seconds: int) -> dict[str, float]:
    """Return the host's processor time in an hour, and its least memory."""
    time.sleep(60)
    print("the idle time begins", flush=True)
    begun, used, memory = time.monotonic(), _processor_seconds(server), float("inf")
    while time.monotonic() - begun < seconds:
        time.sleep(30)
        memory = min(memory, _mebibytes(server))
    share = _HOUR / (time.monotonic() - begun)
    return {"memory": memory, "processor": (_processor_seconds(server) - used) * share}


def _networks(server: Server) -> float:
    return sum(not name.startswith(_ADOPTED) for name in server.run("docker network ls --format '{{.Name}}'").split())


def _processor_seconds(server: Server) -> float:
    """Return the time of all of a host's processes, also of Docker and of those that have ended."""
    init, seconds = psutil.Process(server.host.init_pid), 0.0
    for process in (init, *init.children(recursive=True)):
        with suppress(psutil.NoSuchProcess):
            seconds += sum(process.cpu_times()[:4])
    return seconds


def _mebibytes(server: Server) -> float:
    return sum(map(kibibytes, _container_processes(server))) / 1024


def _container_processes(server: Server) -> Iterator[psutil.Process]:
    """Yield the processes of all containers but the adopted stack's. Each container's shim names it."""
    listed = map(json.loads, server.run("docker ps --no-trunc --format '{{json .}}'").splitlines())
    ids = {entry["ID"] for entry in listed if not entry["Names"].startswith(_ADOPTED)}
    for process in psutil.Process(server.host.init_pid).children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            if process.name().startswith("containerd-shim") and not ids.isdisjoint(process.cmdline()):
                yield from process.children(recursive=True)


if __name__ == "__main__":
    main()
