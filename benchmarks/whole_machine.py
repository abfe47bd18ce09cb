"""What `haop protect --all` costs a server with ten stacks, and how long their restore takes.

The idle costs stand beside those of 0.6.0 for one stack, on a second host in the same minutes. Needs root, git's
history, and the images of `.ci/more-postgres`.
"""

import argparse
import json
import operator
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial

import psutil

from benchmarks.figures import record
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
    with support.folder() as folder, machines(folder, 4) as ((first, second, third, fourth), store):
        server, peer = Server(first), Server(second)
        server.install_nine()
        server.install(stacks.LATE)
        peer.prepare()
        peer.install(stacks.OF_RELEASE)
        networks = [*map(_networks, (server, peer))]
        server.protect_with_release(stacks.OF_RELEASE, store)
        server.succeeds(f"protect --all --backup /srv/backups --offsite {store.url} --yes", **store.variables)
        commands = {"haop list": "list", "haop status": "-C /srv/shop status"}
        rows = {
            "list": [*in_turn({name: partial(_seconds, server, line) for name, line in commands.items()}, 5).values()]
        }
        images = server.image_ids()
        first.power_off()
        take_back, singles = store.restore_point(), _empty(Server(third), server.kept_file, images)
        of_singles = sum(_seconds(singles, f"{RESTORE} --only {name}") for name in _NAMES)
        third.power_off()
        take_back()
        server = _empty(Server(fourth), server.kept_file, images)
        rows["restore"] = [_seconds(server, RESTORE), of_singles]
        print(rows, flush=True)
        peer.protect_with_release(stacks.OF_RELEASE, store, "--backup-files")
        server.succeeds("drill restore --offsite --all")  # Else the first drills would run in the idle time.
        with_haop = {**_idle((server, peer), _IDLE_SECONDS), "networks": [*map(_networks, (server, peer))]}
        for host in server, peer:
            host.run(f"docker stop $(docker ps --format '{{{{.Names}}}}' | grep -E 'haop-|-ha-' | grep -v ^{_ADOPTED})")
        without = {**_idle((server, peer), _WITHOUT_SECONDS), "networks": networks}
    rows |= {row: [*map(operator.sub, with_haop[row], without[row], strict=True)] for row in with_haop}
    print(with_haop, without, rows)
    for row, (measured, beside) in rows.items():
        for column, cell in {"measured": measured, "beside": beside, "ratio": measured / beside}.items():
            record("whole_machine", column, {row: cell})


def _empty(server: Server, recovery_file: str, images: set[str]) -> Server:
    server.remove_images(images)
    server.put("machine-recovery.env", recovery_file)
    return server


def _seconds(server: Server, command: str) -> float:
    begun = time.perf_counter()
    server.succeeds(command)
    return time.perf_counter() - begun


def _idle(servers: Sequence[Server], seconds: int) -> dict[str, list[float]]:
    """Return each host's processor time in an hour, and its least memory."""
    time.sleep(60)
    print("the idle time begins", flush=True)
    begun, used, memory = time.monotonic(), [*map(_processor_seconds, servers)], [float("inf")] * len(servers)
    while time.monotonic() - begun < seconds:
        time.sleep(30)
        memory = [*map(min, memory, map(_mebibytes, servers), strict=True)]
    share = _HOUR / (time.monotonic() - begun)
    return {
        "memory": memory,
        "processor": [(_processor_seconds(server) - then) * share for server, then in zip(servers, used, strict=True)],
    }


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
