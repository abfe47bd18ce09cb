"""Runs `new_mounts` for the guard, in a container that reads the machine's root and has no network."""

import json
from dataclasses import asdict

from haop.backup.files.protocol import HOST, WORK
from haop.clients.docker import file_workers, temporary
from haop.clients.docker.containers import Containers
from haop.clients.docker.engine import translate_errors
from haop.core.state.record import converted
from haop.errors import HaopError
from haop.guard.config import image
from haop.steps.file_sync import new_mounts, sync_status
from haop.steps.file_sync.new_mounts import Decision, Request
from haop.system import package

_REQUEST = "request.json"
_DEADLINE_SECONDS = 60  # A dead NFS server would block the program for ever.


def run(docker: Containers, request: Request) -> Decision:
    """Return the decision about the new mounts. Raises `HaopError` if the container fails."""
    worker = file_workers.Worker(
        name=f"{sync_status.container_name(docker.project)}-mounts",
        image=image()["image"],
        argv=("python3", "-PB", "-m", new_mounts.__name__, f"{WORK}/{_REQUEST}"),
        capabilities=("DAC_OVERRIDE", "SYS_CHROOT"),
        network="none",
        read_only={"/": HOST},
        scratch=(WORK,),
        environment={"PYTHONPATH": f"{WORK}/{package.ARCHIVE}", "LC_ALL": "C.UTF-8"},
    )
    with temporary.named(docker.client, worker.name):
        file_workers.create(docker, worker)
        files = {package.ARCHIVE: package.archive(), _REQUEST: json.dumps(asdict(request)).encode()}
        file_workers.put(docker, worker.name, WORK, files)
        with translate_errors("examine the application's mounts"):
            code, output = temporary.run(docker.client, worker.name, _DEADLINE_SECONDS)
    last_line = output.rpartition("\n")[2]
    if code:
        raise HaopError(f"cannot examine the application's mounts: {last_line}")
    return converted(json.loads(last_line), Decision)
