"""The folder with the machine's records, which the commands share with the guard."""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from haop.backup import queue
from haop.backup.files.mounts import operator_ids
from haop.clients.docker import engine, temporary
from haop.clients.docker.daemon import Docker
from haop.core.project import locks
from haop.core.state import directory
from haop.core.state.records.configuration import DEFAULT_SOCKET
from haop.errors import HaopError, Refused
from haop.guard import config as guard
from haop.machine.records import COMMAND_LOCK, HOME, MACHINE, MOVE, Machine
from haop.model.hint import Hint

_CREATE = f"""case $(stat -c %A /socket) in *w?) mode=1777 ;; *w????) mode=1770 ;; *) mode=1700 ;; esac
chown "0:$(stat -c %g /socket)" {directory.ROOT} && chmod "$mode" {directory.ROOT}
mkdir -p {HOME} {queue.FOLDER} && chmod 700 {HOME} && chown "$1" {HOME}
touch {queue.LOCK} && chmod 644 {queue.LOCK} && sync {directory.ROOT}"""


def read() -> Machine | None:
    """Return the machine's record; None if no command has made one. Refuses that of another user."""
    if os.path.isdir(HOME) and not os.access(HOME, os.R_OK | os.X_OK, effective_ids=True):  # noqa: PTH112 - it never raises
        raise Refused(f"another user protects this machine, and owns {HOME}", hint="repeat the command with sudo")
    return MACHINE.read(HOME) if os.path.isdir(HOME) else None  # noqa: PTH112 - it never raises


def read_if_allowed() -> Machine | None:
    """Return the machine's record; None also if it is another user's, or damaged. No project depends on it."""
    return MACHINE.read_if_intact(HOME)


def require() -> Machine:
    """Return the machine's record. Refuses a machine that is not protected."""
    if not (machine := read()):
        raise Refused("haop does not protect this machine as a whole", hint="to do that: haop protect --all")
    return machine


def require_not_moved() -> None:
    """Refuse after a planned move. A later snapshot would record the applications as stopped."""
    if MOVE.exists(HOME):
        hint = Hint("to run the applications here again: haop up --all", "up")
        raise Refused("this machine is stopped for a move", hint=hint)


def update(change: Callable[[Machine], Machine]) -> Machine:
    """Replace the record by `change(record)`, and return it. No change of the guard or of a command is lost."""
    MACHINE.update(HOME, lambda machine: machine and change(machine))
    return require()


def create() -> None:
    """Create the folder and the queue, where only root may. The guard's image has to be here."""
    if not (os.path.isdir(HOME) and os.path.exists(queue.LOCK)):  # noqa: PTH110, PTH112 - they never raise
        _run_as_root(_CREATE)
    if not os.access(HOME, os.W_OK, effective_ids=True):
        hint = "protect each database with haop protect SERVICE; a whole machine needs Docker on Linux, run by root"
        raise Refused(f"this machine and Docker do not have the same {directory.ROOT}", hint=hint)


def remove() -> None:
    """Delete the queue and all records. The recovery files stay, because nothing else may open the store."""
    _run_as_root(f"rm -f {queue.LOCK}")
    MACHINE.remove(HOME)
    for path in HOME.iterdir():
        if path.is_dir():
            shutil.rmtree(path)
        elif not path.name.endswith(("recovery.env", COMMAND_LOCK.name)):
            path.unlink()


@contextmanager
def held(folder: Path, command: str) -> Iterator[None]:
    """Keep other commands from changing the machine or the stack whose records are in this folder."""
    with locks.locked(folder, COMMAND_LOCK.path(folder), {"command": command}) as lock:
        if not lock:
            raise Refused(f"haop {running_command(folder) or 'another command'} is running", hint="wait until it ends")
        yield


def running_command(folder: Path) -> str:
    """Return the command that holds the lock of this folder; "" if none does."""
    return str((locks.holder(COMMAND_LOCK.path(folder)) or {}).get("command", ""))


def socket() -> str:
    """Return the path of Docker's socket on Docker's machine."""
    return engine.socket_path() or DEFAULT_SOCKET


def _run_as_root(script: str) -> None:
    docker = Docker()
    host = {
        "binds": [f"{directory.ROOT}:{directory.ROOT}", f"{socket()}:/socket:ro"],
        "security_opt": ["label=disable"],
    }
    with closing(docker.client), engine.translate_errors(f"prepare {HOME}"):
        argv = ("sh", "-ec", script, "sh", "{}:{}".format(*operator_ids(docker)))
        with temporary.container(docker.client, guard.image()["image"], argv, host, user="0") as container:
            code, output = temporary.run(docker.client, container)
    if code:
        raise HaopError(f"cannot prepare {HOME}: {output}", hint="see whether its disk is full or read-only")
