"""The drill's scratch space: containers, or with the local runtime folders, in which its programs run at low priority.

A *holder* keeps each sandbox alive. It ends when haop does, also by SIGKILL, and when the disk is down to its reserve;
the sandbox's programs and files end with it.
"""

import re
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from haop.clients.docker import file_workers, sandbox
from haop.clients.docker.containers import Containers
from haop.errors import CommandFailed, HaopError
from haop.system import programs
from haop.system.privileges import RunAs

_VOLUME, _MEMORY = "/work", "/dev/shm/haop"  # noqa: S108 - the container's own memory
_PIECE = 24_000  # characters; Linux limits a variable to 128 KiB
_NO_ROOM = re.compile(r" needs \d+ MiB|the disk of .* is full|no room for|No space left")  # as in try.sh
# The scripts read WAL in /tmp, which may be on another, smaller disk.
_HOLDER = """own=$1 shared=$2 reserve=$3
rm -rf "$own" && mkdir -p "$own" "$shared" && chmod 700 "$own" && : >"$own/alive" || exit
exec 3<&0
{ cat <&3; rm -f "$own/alive"; } >/dev/null 2>&1 &
trap '' PIPE
echo ready
while [ -e "$own/alive" ]; do
    if [ "$reserve" != 0 ] && df -Pk "$shared" /tmp | awk -v reserve="$reserve" '
        NR == 3 && $2 / 10 < reserve { reserve = $2 / 10 }
        NR > 1 && $2 > 0 && $4 < reserve + 0 { is_full = 1 }
        END { exit !is_full }'
    then
        echo full
        rm -f "$own/alive"
    fi
    sleep 0.2
done
"""
_LOCAL_CLEANUP = 'sleep 0.5; rm -rf "$own" || { sleep 5; rm -rf "$own"; }'  # once its programs have ended
_GENTLY = 'renice -n 19 -p "$$" >/dev/null 2>&1; ionice -c 2 -n 7 -p "$$" >/dev/null 2>&1\n'
_WHILE_ALIVE = """{ while [ -e "$0" ]; do sleep 0.2; done; kill 0; } >/dev/null 2>&1 &
"$@" </dev/null; code=$?; kill "$!"; exit "$code"
"""

Report = Callable[[str], None]


class Halted(Exception):
    """The drill has yielded to other work, and has no verdict."""


class NoRoom(Exception):
    """The disk lacks room for a copy."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Needs:
    """What the programs of a sandbox need. The local runtime uses only the first three fields."""

    purpose: str
    reserve: int = 0  # bytes; 0: it writes next to nothing, and may run on a disk that has less
    beside: Sandbox | None = None  # whose shared folder it uses
    image: str
    capabilities: Sequence[str] = ()
    network: str = "none"
    read_only: Mapping[str, str] = field(default_factory=dict)
    platform: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Sandbox:
    """A place in which programs run."""

    name: str
    own: str  # a folder for secrets
    shared: str  # a folder on the watched disk
    is_watched: bool
    is_full: threading.Event  # that disk was down to its reserve
    execute: Callable[[Sequence[str], Mapping[str, str], Report], str]

    def run(self, *argv: str, variables: Mapping[str, str] | None = None, report: Report = lambda _: None) -> str:
        """Run a program, and return its output. Raises `CommandFailed`, `Halted` or `NoRoom`."""
        try:
            return self.execute(argv, variables or {}, report)
        except CommandFailed as error:
            if self.is_watched and _NO_ROOM.search(error.output):
                raise NoRoom("the disk was too small for the copy") from error
            raise

    def write(self, files: Mapping[str, str]) -> None:
        """Write files. Their contents travel as variables, which neither `ps` nor `docker inspect` shows."""
        pieces = [(path, text[at:][:_PIECE]) for path, text in files.items() for at in range(0, len(text) + 1, _PIECE)]
        lines = (f'mkdir -p "${{P{at}%/*}}"; printf %s "$T{at}" >>"$P{at}"' for at in range(len(pieces)))
        variables = {
            f"{key}{at}": each for at, piece in enumerate(pieces) for key, each in zip("PT", piece, strict=True)
        }
        self.run("sh", "-ec", "\n".join(("umask 022", *lines)), variables=variables)

    def disk(self) -> tuple[int, int]:
        """Return the free bytes and the size of the watched disk."""
        _, total, _, free, *_ = self.run("df", "-Pk", self.shared).splitlines()[1].split()
        return int(free) * 1024, int(total) * 1024


@dataclass(frozen=True, slots=True)
class Processes:
    """Where the sandboxes of a machine without containers lie, and who runs their programs."""

    folder: Path
    run_as: RunAs


class Scratch:
    """Opens the sandboxes of one drill, and ends them from any thread."""

    def __init__(self, place: Containers | Processes, name: str, *, store_network: str = "none") -> None:
        """Prepare sandboxes whose names begin with `name`. A container reaches the store from `store_network`."""
        self._place, self._name, self.store_network = place, name, store_network
        self.docker = None if isinstance(place, Processes) else place
        self._stops: list[Callable[[], None]] = []
        self._halted = ""

    def halt(self, reason: str) -> None:
        """End all sandboxes; their programs raise `Halted` with this reason."""
        self._halted = self._halted or reason
        for stop in self._stops[::-1]:
            with suppress(HaopError, OSError):  # the holder also ends with haop
                stop()

    def check(self) -> None:
        """Raise `Halted` after `halt`."""
        if self._halted:
            raise Halted(self._halted)

    @contextmanager
    def open(self, needs: Needs) -> Iterator[Sandbox]:
        """Keep a sandbox during the block."""
        self.check()
        name = f"{self._name}-{needs.purpose}"
        is_full = needs.beside.is_full if needs.beside else threading.Event()
        with ExitStack() as stack, self._explained(is_full):
            made, output, stop = (self._container if self.docker else self._folder)(stack, name, needs, is_full)
            self._stops.append(stop)
            stack.callback(self._stops.remove, stop)
            ready = threading.Event()
            holder = threading.Thread(target=_listen, args=(output, ready, is_full), daemon=True)
            holder.start()
            if not self.docker:
                stack.callback(holder.join)
                stack.callback(stop)
            ready.wait()
            yield made

    def put(self, target: Sandbox, files: Mapping[str, bytes]) -> None:
        """Write large files into the shared folder of a container."""
        assert self.docker
        file_workers.put(self.docker, target.name, target.shared, files)

    @contextmanager
    def _explained(self, is_full: threading.Event) -> Iterator[None]:
        """Replace the error of a program that was ended by the reason for that."""
        try:
            yield
        except HaopError:
            time.sleep(0.3)  # for the holder's last word
            self.check()
            if is_full.is_set():
                raise NoRoom("the disk was down to its reserve") from None
            raise

    def _container(
        self, stack: ExitStack, name: str, needs: Needs, is_full: threading.Event
    ) -> tuple[Sandbox, Iterator[bytes], Callable[[], None]]:
        docker = self.docker
        assert docker
        definition = sandbox.Definition(
            name=name,
            image=needs.image,
            argv=("sh", "-c", _HOLDER, "sh", _MEMORY, _VOLUME, str(needs.reserve // 1024)),
            capabilities=needs.capabilities,
            network=needs.network,
            volume=_VOLUME,
            shares_volume_of=needs.beside.name if needs.beside else None,
            read_only=needs.read_only,
            platform=needs.platform,
        )

        def execute(argv: Sequence[str], variables: Mapping[str, str], report: Report) -> str:
            last: deque[str] = deque(maxlen=3)

            def receive(line: str) -> None:
                last.extend([line] if line != "." else [])
                report(line)

            with self._explained(is_full):
                gentle = ("sh", "-c", f'{_GENTLY}exec "$@"', "sh", *argv)
                code, output = sandbox.run(docker, name, gentle, variables, receive)
                if code:
                    reason = " / ".join(last) or "its container was killed, or ran out of memory"
                    raise CommandFailed(reason, output=reason)
            return output

        try:
            output = stack.enter_context(sandbox.running(docker, definition))
        except sandbox.Busy:
            raise Halted("another drill is running") from None
        made = Sandbox(
            name=name, own=_MEMORY, shared=_VOLUME, is_watched=bool(needs.reserve), is_full=is_full, execute=execute
        )
        return made, output, partial(sandbox.remove, docker, name)

    def _folder(
        self, _: ExitStack, name: str, needs: Needs, is_full: threading.Event
    ) -> tuple[Sandbox, Iterator[bytes], Callable[[], None]]:
        assert isinstance(self._place, Processes)
        own, run_as = self._place.folder / f".{name}", self._place.run_as
        shared, alive = needs.beside.shared if needs.beside else f"{own}/shared", own / "alive"
        start = partial(programs.stream, run_as=run_as, cwd=Path("/"))

        def execute(argv: Sequence[str], variables: Mapping[str, str], report: Report) -> str:
            with self._explained(is_full):
                gentle = ("sh", "-c", _GENTLY + _WHILE_ALIVE, str(alive), *argv)
                environment = {"HOME": str(own), **variables}
                return b"".join(start(gentle, report, environment=environment)).decode(errors="replace")

        def stop() -> None:
            with run_as.files():
                alive.unlink(missing_ok=True)

        holder = ("sh", "-c", _HOLDER + _LOCAL_CLEANUP, "sh", str(own), shared, str(needs.reserve // 1024))
        return (
            Sandbox(
                name=name, own=str(own), shared=shared, is_watched=bool(needs.reserve), is_full=is_full, execute=execute
            ),
            start(holder, lambda _: None),
            stop,
        )


def _listen(output: Iterator[bytes], ready: threading.Event, is_full: threading.Event) -> None:
    """Read what a holder prints, until it ends."""
    with suppress(HaopError):  # the sandbox's programs fail, too
        for chunk in output:
            if b"full" in chunk:
                is_full.set()
            ready.set()
    ready.set()
