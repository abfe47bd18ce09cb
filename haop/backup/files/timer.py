"""Runs the schedule on the application's machine for a cluster over several hosts, which has no guard there.

Its container has a copy of the task. Between two looks it is a shell that sleeps.
"""

import hashlib
import json
import logging
from dataclasses import asdict, replace
from pathlib import Path

from haop.backup.files import schedule
from haop.backup.files.jobs import OWN_FILES
from haop.backup.files.task import Task
from haop.clients.docker import engine, file_workers
from haop.clients.docker.containers import Containers
from haop.core.state.record import converted
from haop.core.state.records.configuration import DEFAULT_SOCKET
from haop.errors import HaopError
from haop.guard import config as guard
from haop.system import package
from haop.system.clock import scaled
from haop.system.tolerance import tolerated

_TASK_FILE, _CERTIFICATES = "task.json", ("ca.crt", "haop.crt", "haop.key")
_PAUSE_SECONDS = 120.0  # each look starts Python
_SCRIPT = f"""trap exit TERM
python3 -m zipfile --extract {OWN_FILES}/{package.ARCHIVE} "$PYTHONPATH"
while :; do
    {{ python3 -P -m haop.backup.files.timer; exec sleep "$1"; }} &
    wait
done"""


def container_name(cluster: str) -> str:
    return f"{cluster}-file-timer"


def start(task: Task) -> None:
    """Start the timer's container, or replace one that has another task."""
    cluster = task.repository.cluster
    docker, name = Containers(cluster, task.repository.cluster_id), container_name(cluster)
    files = {each: Path(task.status.folder, each).read_bytes() for each in _CERTIFICATES}
    files[_TASK_FILE] = json.dumps(asdict(replace(task, status=replace(task.status, folder=OWN_FILES)))).encode()
    version = hashlib.sha256(b"".join([package.digest().encode(), *files.values()])).hexdigest()[:16]
    if file_workers.running_version(docker, name) == version:
        return
    worker = file_workers.Worker(
        name=name,
        image=task.repository.image(docker),  # No prune removes the image of a container that runs.
        argv=("sh", "-c", _SCRIPT, "sh", str(min(scaled(_PAUSE_SECONDS), task.archive.files_seconds))),
        capabilities=("DAC_OVERRIDE",),
        network="host",  # it reaches etcd as the operator's commands do
        read_only={engine.socket_path() or DEFAULT_SOCKET: "/run/docker.sock"},
        scratch=(OWN_FILES,),
        environment={"PYTHONPATH": f"{OWN_FILES}/code", "DOCKER_HOST": "unix:///run/docker.sock", **guard.time_scale()},
        version=version,
    )
    file_workers.create(docker, worker)
    file_workers.put(docker, name, OWN_FILES, {**files, package.ARCHIVE: package.archive()})
    file_workers.start(docker, name)


if __name__ == "__main__":
    logging.basicConfig(format="%(asctime)s %(levelname)s: %(message)s")
    with tolerated("the schedule did not run", HaopError, OSError):
        schedule.run_due_jobs(converted(json.loads(Path(OWN_FILES, _TASK_FILE).read_bytes()), Task), databases=())
