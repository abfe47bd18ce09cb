"""Looks whether a file of the mounts has changed since a snapshot, without Python, restic or a request to the store."""

import glob
import shlex
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress

from haop.application import docker_record
from haop.application.stack import Stack
from haop.backup.files.jobs import FileRepository
from haop.backup.files.manifest import Manifest, outermost
from haop.backup.files.protocol import STAGING, Take, Taken
from haop.backup.files.records import Watch
from haop.clients.docker import file_workers, temporary, volumes
from haop.clients.docker.containers import Containers
from haop.clients.docker.engine import translate_errors
from haop.errors import HaopError

_SECONDS = 600


def watch_after(job: Take, taken: Taken, since: float) -> Watch:
    """Return where to look after a snapshot. A database whose copy is renewed only hourly changes in vain."""
    manifest = job.manifest
    hourly = (f"{_literal(path)}*" for path in taken.waiting_sqlite_files)
    shared_memory = (f"{_literal(path)}-shm" for path in taken.sqlite_files)  # A reader changes that file too.
    return Watch(
        mounts={mount.location: mount.path for mount in outermost(manifest.mounts)},
        containers=docker_record.digest(manifest.docker),
        since=since,
        ignored=(*map(_literal, job.skipped), *_patterns(job, manifest), *hourly, *shared_memory),
    )


def are_there(stack: Stack, repository: FileRepository, watch: Watch) -> bool:
    """Return whether a file was written since the snapshot, or a container was changed, as by `docker update`.

    A look that fails counts too, because a snapshot then says why.
    """
    return not unchanged([(stack, watch)], repository)


def unchanged(watched: Sequence[tuple[Stack, Watch]], repository: FileRepository) -> list[int]:
    """Return the indexes of the stacks without changes. One container looks at all; if that fails, there is none."""
    docker = Containers(repository.cluster, repository.cluster_id)
    with closing(docker.client), suppress(HaopError):  # The snapshot that follows reports it.
        watches = {
            index: watch for index, (stack, watch) in enumerate(watched) if _has_same_parts(stack, watch, docker)
        }
        if not watches:
            return []
        worker = file_workers.Worker(
            name=f"{repository.cluster}-file-look",
            image=repository.image(docker),
            argv=("sh", "-c", "\n".join(shlex.join(_find(watch, f"changed {at};")) for at, watch in watches.items())),
            capabilities=("DAC_OVERRIDE",),
            network="none",
            read_only={source: path for watch in watches.values() for source, path in watch.mounts.items()},
        )
        with temporary.named(docker.client, worker.name), translate_errors("look for changed files"):
            _, printed = temporary.run(docker.client, file_workers.new_container(docker, worker), _SECONDS)
        return [index for index in watches if f"changed {index};" not in printed]
    return []


def _has_same_parts(stack: Stack, watch: Watch, docker: Containers) -> bool:
    """Return whether the containers are as recorded, and each volume exists: Docker would create a missing one."""
    return docker_record.digest(stack.observe().record(docker)) == watch.containers and all(
        source.startswith("/") or volumes.exists(docker.client, source) for source in watch.mounts
    )


def _find(watch: Watch, text: str) -> list[str]:
    """Return the command that prints the text if a file has changed."""
    ignored = [word for pattern in watch.ignored for word in ("-path", pattern, "-prune", "-o")]
    changed = ("-type", "f,l", "-newerct", f"@{watch.since:.3f}", "-printf", text, "-quit")
    return ["find", *watch.mounts.values(), "-ignore_readdir_race", *ignored, *changed]


def _patterns(job: Take, manifest: Manifest) -> Iterator[str]:
    yield from (f"{_literal(top)}/{pattern}" for top, pattern in (*job.excluded, *manifest.live_files))
    yield from (f"{_literal(mount.path)}/{STAGING}" for mount in outermost(manifest.mounts))


def _literal(path: str) -> str:
    return glob.escape(path).replace("\\", "\\\\")
