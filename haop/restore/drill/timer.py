"""Runs the schedule for a cluster over several hosts, which has no guard: in a container beside the drill's.

The container has a copy of the project's files. Between two looks it is a shell that sleeps.
"""

import hashlib
from collections.abc import Iterator
from contextlib import suppress

from haop.backup import store_program
from haop.backup.config import Archive, Offsite, archive_with_files
from haop.backup.files.jobs import OWN_FILES
from haop.backup.files.records import SELECTION
from haop.clients.docker import compose, engine, file_workers
from haop.clients.docker.containers import Containers
from haop.core.cluster import Cluster
from haop.core.project import CONFIG, ENV
from haop.core.state.records.configuration import DEFAULT_SOCKET, TLS_FOLDER
from haop.errors import HostUnreachable, Refused
from haop.guard import config as guard
from haop.restore.drill import schedule
from haop.restore.drill.records import DRILL_ACCESS
from haop.system import package
from haop.system.clock import scaled
from haop.system.progress import Progress

_PROJECT, _CERTIFICATES = "project", ("ca.crt", "haop.crt", "haop.key")
# The pipe keeps the drill's standard input open.
_SCRIPT = f"""trap exit TERM
python3 -m zipfile --extract {OWN_FILES}/{package.ARCHIVE} "$PYTHONPATH"
[ -p {OWN_FILES}/input ] || mkfifo {OWN_FILES}/input
pause=$1
while :; do
    {{ sleep "$pause"; exec python3 {" ".join(schedule.PROGRAM)} {OWN_FILES}/{_PROJECT} <>{OWN_FILES}/input; }} &
    wait
    if [ "$pause" -lt {schedule.LONGEST_PAUSE_SECONDS} ]; then pause=$((pause * 2)); fi
done"""


def container_name(cluster: str) -> str:
    return f"{cluster}-drill-timer"


def converge(cluster: Cluster, progress: Progress) -> None:
    """Start the timer on the machine with the application's files, or else on the repository's host."""
    project, spec = cluster.project, cluster.project.spec
    if not schedule.every_seconds(spec):
        stop(cluster)
    elif not archive_with_files(spec.sidecars):
        docker = cluster.runtime.containers(Archive.name)
        _start(cluster, docker, spec.hosts.host(spec.host_of(Archive.name)).socket, progress)
    elif SELECTION.exists(project):
        _start(cluster, _this_machine(cluster), engine.socket_path() or DEFAULT_SOCKET, progress)


def stop(cluster: Cluster) -> None:
    """Remove the timer wherever it runs, and so end its drill."""
    for docker in _engines(cluster):
        with suppress(HostUnreachable, Refused):  # the status reports a host; this machine may have no Docker
            file_workers.stop(docker, container_name(cluster.project.spec.name))


def _start(cluster: Cluster, docker: Containers, socket: str, progress: Progress) -> None:
    project, name, image = cluster.project, container_name(cluster.project.spec.name), guard.image()
    files = {each: project.text(each).encode() for each in (CONFIG, ENV)}
    files |= {f"{TLS_FOLDER.in_project}/{each}": (project.tls / each).read_bytes() for each in _CERTIFICATES}
    files |= {
        each.in_project: each.path(project).read_bytes() for each in (DRILL_ACCESS, SELECTION) if each.exists(project)
    }
    version = hashlib.sha256(b"".join([package.digest().encode(), *files.values()])).hexdigest()[:16]
    # The timer's container cannot build the image in which the drill reads the store.
    store_program.provide_image(docker, str(project.spec.sidecars[Offsite.name].image), lambda _line: None)
    if file_workers.running_version(docker, name) == version:
        return
    stop(cluster)
    if not docker.has_image(image["image"]):
        with progress.step("build the image of the drill's timer") as report:
            compose.build(image["image"], guard.image_folder(), image["arguments"], report, engine=docker.address)
    worker = file_workers.Worker(
        name=name,
        image=image["image"],
        argv=("sh", "-c", _SCRIPT, "sh", f"{max(1, scaled(schedule.FIRST_PAUSE_SECONDS)):.0f}"),
        capabilities=("DAC_OVERRIDE",),
        network="host",  # it reaches the nodes and etcd as the operator's commands do
        read_only={socket: "/run/docker.sock"},
        scratch=(OWN_FILES,),
        environment={
            "PYTHONPATH": f"{OWN_FILES}/code",
            "DOCKER_HOST": "unix:///run/docker.sock",
            "HOME": OWN_FILES,
            **guard.time_scale(),
        },
        version=version,
    )
    file_workers.create(docker, worker)
    copied = {f"{_PROJECT}/{path}": content for path, content in files.items()}
    file_workers.put(docker, name, OWN_FILES, {**copied, package.ARCHIVE: package.archive()})
    file_workers.start(docker, name)


def _this_machine(cluster: Cluster) -> Containers:
    return Containers(cluster.project.spec.name, cluster.secrets.cluster_id)


def _engines(cluster: Cluster) -> Iterator[Containers]:
    spec = cluster.project.spec
    by_host = {spec.host_of(name): name for name in (*(node.name for node in spec.nodes), *spec.sidecars)}
    yield from map(cluster.runtime.containers, by_host.values())
    yield _this_machine(cluster)
