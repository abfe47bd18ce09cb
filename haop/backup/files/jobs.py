"""Runs the jobs of restic in temporary containers, so that nothing holds memory or a volume between jobs."""

import json
import os
import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, closing, suppress
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Self, TypeVar

from haop.backup import store_program
from haop.backup.config import Offsite
from haop.backup.files.manifest import ROOT
from haop.backup.files.protocol import (
    BACKUPS,
    CACHE,
    JOB_FILE,
    JOB_MARK,
    WORK,
    Attach,
    Check,
    Fetch,
    Inspect,
    Prune,
    Repair,
    SnapshotsLost,
    Take,
)
from haop.backup.store.remote import Store, kibibytes
from haop.clients.docker import combined_image, compose, file_jobs, file_workers
from haop.clients.docker.containers import IDENTITY, Containers
from haop.clients.docker.daemon import Docker
from haop.clients.docker.file_jobs import RunningWorker
from haop.clients.docker.volumes import INTERNAL
from haop.core.state.record import converted
from haop.errors import HaopError
from haop.guard import config as guard
from haop.model.text import one_line, shortened
from haop.system import package
from haop.system.files import built_image_tag
from haop.system.progress import Progress

T = TypeVar("T")

OWN_FILES = "/run/secrets"  # where the guard and the timer have haop's package
# To read every file and keep its owner and capabilities; and to copy a SQLite file as its owner.
_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "SETFCAP", "SETGID", "SETUID", "SYS_CHROOT")


@dataclass(frozen=True, slots=True, kw_only=True)
class FileRepository:
    """restic's repository of one stack: in the offsite store, or else in the folder for backups."""

    cluster: str  # The names of the jobs' containers begin with this; it need not be a cluster's name.
    cluster_id: str  # Each snapshot has this as its host.
    store: Store | None
    folder: str | None = None
    rclone_image: str = ""  # The jobs get its rclone; only a store needs one.

    @classmethod
    def in_store(
        cls,
        cluster: str,
        cluster_id: str,
        offsite: Offsite,
        variables: Mapping[str, str],
        as_of: datetime | None = None,
    ) -> Self:
        """Return the repository in the store of `[offsite]`, whose secrets are in the variables of `.env`."""
        store = _store_of(offsite, variables, as_of)
        return cls(cluster=cluster, cluster_id=cluster_id, store=store, rclone_image=offsite.rclone_image)

    @property
    def description(self) -> str:
        """The place of the repository, for the operator."""
        return f"the offsite store {self.store.path}" if self.store else str(self.folder)

    @property
    def server(self) -> str:
        """The endpoint or SFTP host of the store, which the description lacks."""
        if not self.store:
            return ""
        return self.store.sftp.known_host if self.store.sftp else self.store.endpoint.rstrip("/")

    def detached(self) -> Self:
        """Return the runner of the jobs that need no snapshot, and so must not fail with the store or the disk."""
        return replace(self, store=None, folder=None)

    def provide_image(self, progress: Progress) -> None:
        """Build what this machine lacks: the guard's image for restic, and with a store the service's for rclone."""
        docker, image = Docker(), guard.image()
        with closing(docker.client):
            if not docker.has_image(image["image"]):
                with progress.step("build the image with restic") as report:
                    compose.build(image["image"], guard.image_folder(), image["arguments"], report)
            if self.rclone_image and not docker.has_image(store_program.image(self.rclone_image)):
                with progress.step("build the image with rclone") as report:
                    store_program.provide_image(docker, self.rclone_image, report)

    def image(self, docker: Docker) -> str:
        """Return the image of the jobs: the guard's, and for a store that with the offsite service's rclone.

        The latter is made when a job needs it, because no container keeps a prune of images from removing it.
        """
        base = str(guard.image()["image"])
        if not self.rclone_image:
            return base
        source = store_program.image(self.rclone_image)
        image = built_image_tag("haop-files", base=f"{base} {source}")
        if not docker.has_image(image):
            combined_image.create(docker, image, base=base, source=source, files=store_program.RCLONE_FILES)
        return image

    def is_busy(self) -> bool:
        """Return whether a job that writes is running."""
        docker = Docker()
        with closing(docker.client):
            return file_workers.running_version(docker, container_name(self.cluster)) is not None

    def run(
        self,
        job: Any,
        result: type[T],
        report: Callable[[str], None],
        *,
        read_only: Mapping[str, str] | None = None,
        writable: Mapping[str, str] | None = None,
    ) -> T:
        """Run a job of `protocol.py` with these mounts. A job that writes waits for the one before it.

        Raises:
            HaopError: the job has failed.
        """
        with ExitStack() as stack:
            running = self.start(stack, job, report, read_only=read_only or {}, writable=writable or {})
            return _result(running.lines, running, result, report)

    def send(self, job: Attach, content: Iterable[bytes], report: Callable[[str], None]) -> str:
        """Run a job with this input, as `run` does."""
        with ExitStack() as stack:
            running = self.start(stack, job, report, read_only={}, writable={})
            running.send(content)
            return _result(running.lines, running, str, report)

    def receive(self, snapshot: str, report: Callable[[str], None]) -> Iterator[bytes]:
        """Yield the content of an attachment. Raises `HaopError` if it has ended early."""
        end, held = secrets.token_hex(16), b""
        with ExitStack() as stack:
            running = self.start(stack, Fetch(snapshot, end), report, read_only={}, writable={})
            for chunk in running.chunks:
                content = held + chunk
                held = content[-len(end) :]
                if len(content) > len(end):  # An empty chunk would end a request to Docker.
                    yield content[: -len(end)]
                if held == end.encode():
                    return
            _result([running.last_error], running, bool, report)
            raise HaopError("the download has ended early")

    def start(
        self,
        stack: ExitStack,
        job: Any,
        report: Callable[[str], None],
        *,
        read_only: Mapping[str, str],
        writable: Mapping[str, str],
        is_shared: bool = False,
    ) -> RunningWorker:
        """Start a container with a job. The stack removes the container."""
        docker = Containers(self.cluster, self.cluster_id)
        stack.enter_context(closing(docker.client))
        worker = self._worker(docker, job, {**read_only}, {**writable})
        files = {package.ARCHIVE: _code(), **self.request(job, 0, is_shared=is_shared)}
        return stack.enter_context(file_jobs.running(docker, worker, WORK, files, report))

    def request(self, job: Any, number: int, *, is_shared: bool) -> dict[str, bytes]:
        """Return the files that give a container its job of this number. One that `is_shared` waits for the next."""
        request = {"kind": type(job).__name__, "job": job, "store": self.store, "is_shared": is_shared}
        return {JOB_FILE: json.dumps(request, default=asdict).encode(), JOB_MARK.format(number=number): b""}

    def _worker(
        self, docker: Containers, job: Any, read_only: dict[str, str], writable: dict[str, str]
    ) -> file_workers.Worker:
        is_reading = not isinstance(job, Inspect | Attach | Take | Prune | Repair | Check)
        if not is_reading:
            name, cache = container_name(self.cluster), cache_volume(self.cluster)
            file_workers.ensure_volume(docker, cache, {IDENTITY: self.cluster_id, INTERNAL: "true"})
            writable[cache] = CACHE
        else:
            name = f"{self.cluster}-file-{'restore' if writable else secrets.token_hex(4)}"
        network = "none"
        if self.store:  # that of the offsite service
            network = self.cluster if docker.have_networks(self.cluster) else "bridge"
        elif self.folder and is_reading:
            read_only[self.folder] = BACKUPS
        elif self.folder:
            read_only.pop(self.folder, None)
            writable[self.folder] = BACKUPS
        return file_workers.Worker(
            name=name,
            image=self.image(docker),
            argv=("python3", "-PBu", "-m", "haop.backup.files.worker"),
            capabilities=_CAPABILITIES,
            network=network,
            read_only=read_only,
            writable=writable,
            required=[self.folder] if self.folder else [],
            scratch=(WORK, ROOT),
            hostname=self.cluster_id,
            is_urgent=is_reading,  # the operator waits for a restore
            has_input=isinstance(job, Attach | Fetch),
            environment={"PYTHONPATH": f"{WORK}/{package.ARCHIVE}", "LC_ALL": "C.UTF-8", **guard.time_scale()},
        )


class SharedContainer:
    """Runs the jobs of one restore in one container: Docker takes longer to start one than restic to list snapshots.

    A container's mounts are fixed, so the caller predicts them. A job that needs others gets its own container.
    """

    def __init__(self, repository: FileRepository, writable: Mapping[str, str]) -> None:
        self._repository, self._writable = repository, writable
        self._stack = ExitStack()
        self._running: RunningWorker | None = None
        self._job_number = 0  # of the running container's latest job

    def run(
        self,
        job: Any,
        result: type[T],
        report: Callable[[str], None],
        *,
        read_only: Mapping[str, str] | None = None,
        writable: Mapping[str, str] | None = None,
    ) -> T:
        """Run a job that does not write to the repository, as `FileRepository.run` does."""
        if read_only or (writable and writable != self._writable):
            self.close()
            return self._repository.run(job, result, report, read_only=read_only, writable=writable)
        if self._running:
            self._job_number += 1
            self._running.put(self._repository.request(job, self._job_number, is_shared=True))
        else:
            self._job_number = 0
            self._running = self._repository.start(
                self._stack, job, report, read_only={}, writable=self._writable, is_shared=True
            )
        return _result(self._running.lines, self._running, result, report)

    def provide_image(self, progress: Progress) -> None:
        self._repository.provide_image(progress)

    def close(self) -> None:
        """Remove the container."""
        self._running = None
        self._stack.close()


def _result[T](lines: Iterable[bytes | str], running: RunningWorker, kind: type[T], report: Callable[[str], None]) -> T:
    """Wait for the end of a container's job, and return its result."""
    answer = dict[str, Any]()
    for line in lines:
        with suppress(ValueError):  # a kill has cut the line short
            answer.update(json.loads(line))
        if "progress" in answer:
            report(answer.pop("progress"))
        if "result" in answer:
            return converted(answer["result"], kind)
    if "lost" in answer:
        raise SnapshotsLost(answer["lost"])
    reason = answer.get("error") or running.last_error or "its container was killed, or ran out of memory"
    raise HaopError(shortened(one_line(reason)), hint="haop explain file-backup-failed")


def _code() -> bytes:
    """Return haop's package. The guard has it as a file; for a command, compression would take half a second."""
    own = Path(OWN_FILES, package.ARCHIVE)
    return package.archive_for(own) if os.path.lexists(own) else package.archive(is_compressed=False)


def container_name(cluster: str) -> str:
    """Return the name of the container that writes to the repository. Docker lets only one have it."""
    return f"{cluster}-file-backup"


def cache_volume(cluster: str) -> str:
    """Return the name of the volume with restic's cache, which has no content of any file."""
    return f"{cluster}_haop_restic_cache"


def _store_of(offsite: Offsite, variables: Mapping[str, str], as_of: datetime | None) -> Store:
    key_id, key, password = (variables.get(name, "") for name in Offsite.keys)
    return Store(
        path=offsite.store,
        sftp=offsite.sftp,
        host_keys=offsite.host_keys,
        endpoint=offsite.endpoint,
        region=offsite.region,
        upload_kibibytes=kibibytes(offsite.limit),
        key_id=key_id,
        key=key,
        password=password,
        as_of=as_of.astimezone(UTC).isoformat() if as_of else "",
    )
