"""Runs services as processes of this machine.

Each service has a folder below `.haop/local/`: `data`, the fence marker `data.fence` next to it, `log`, `secrets/`.
All nodes share `cluster/`. `.haop/processes/` records the process of each node.
"""

import atexit
import os
import shutil
import signal
import tempfile
import threading
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from datetime import datetime
from functools import cache, cached_property
from pathlib import Path, PurePosixPath
from typing import IO

import psutil

from haop.clients.postgres import binaries
from haop.core.project import STACK, Project, applied, project_folder
from haop.core.runtimes import fence_marker, trial_start, work
from haop.core.runtimes.base import RESTORED, STOP_SECONDS, Runtime, Step
from haop.core.runtimes.local import logs, preflight, processes
from haop.core.runtimes.local.data import LocalData, LocalFolders
from haop.core.state.records.configuration import APPLIED, CURRENT
from haop.core.state.records.runtimes import EMPTY_REPOSITORY, NODE_FOLDERS
from haop.errors import CommandFailed, DeadlineExceeded, HaopError, Refused
from haop.migration.readers import layouts
from haop.model.config.sidecar_roles import ReceivesWal
from haop.model.finding import Gap
from haop.model.service import DiskFacts, Endpoint, Exit, Job, Kind, LogLine, Problem, Service, ServiceState, State
from haop.system import pids, state_file
from haop.system.privileges import RunAs
from haop.system.programs import run, spawn, stream
from haop.system.progress import Work
from haop.system.waiting import wait_until

_HOST = "127.0.0.1"
_LOG_SECONDS = 2.0
_SCRIPT_SECONDS = 7 * 24 * 3600.0  # of a large backup
_VERSION = PurePosixPath("PG_VERSION")


class LocalRuntime(Runtime):
    """Runs nodes as processes. Their network cannot be disconnected."""

    def __init__(self, project: Project) -> None:
        self._project = project
        self._spec = project.spec
        self._state = project.dot_haop
        self._applied = APPLIED.path(project) / STACK
        self._folders = LocalFolders(NODE_FOLDERS.path(project), project.spec.local.user)
        self._pids: dict[str, tuple[int, str | None]] = {}  # a cache for `frozen`: each node's PID and its identity

    @property
    def _stack(self) -> Path:
        """The folder with the applied files of `stack/`."""
        return layouts.running_stack(self._applied / CURRENT, self._project.root)

    @cached_property
    def data(self) -> LocalData:
        return LocalData(self._folders)

    @property
    def programs(self) -> Path:
        """The folder of the PostgreSQL programs that the servers' user runs."""
        return self._bindir

    @property
    def run_as(self) -> RunAs:
        """The user who runs the servers."""
        return self._folders.run_as

    @cached_property
    def tls(self) -> bool:
        """Whether this machine's build of PostgreSQL supports TLS."""
        return binaries.has_tls(self._installed)

    @property
    def remark(self) -> str | None:
        """The user who runs the servers, if haop runs as root."""
        return f"running as root: servers run as user '{self.run_as.name}'" if self.run_as.switches else None

    @property
    def networks(self) -> Sequence[str]:
        """The client addresses for `pg_hba.conf`: only the loopback address."""
        return (f"{_HOST}/32",)

    def endpoint(self, name: str, *, peers: bool = False) -> Endpoint:
        """Return the loopback address and the node's port."""
        return Endpoint(_HOST, self._spec.node(name).port)

    def disk(self, name: str) -> DiskFacts | Gap:
        """Return the free space, mode and owner of a node's data directory, also if the node is stopped."""
        data = self._folders.data(name)
        try:
            with self.run_as.files():
                status, disk = data.stat(), os.statvfs(data)
            owned = status.st_uid == self.run_as.uid
        except FileNotFoundError:
            return Gap(f"{name} has no data yet")
        except (HaopError, OSError) as error:
            return Gap(f"{name}: {error}", failed=True)
        return DiskFacts(
            filesystem=str(status.st_dev),
            free_bytes=disk.f_bavail * disk.f_frsize,
            size_bytes=disk.f_blocks * disk.f_frsize,
            mode=status.st_mode & 0o777,
            owned=owned,
        )

    def check(self, settings: str) -> None:
        """Refuse ports in use, unusable folders, a missing PostgreSQL, and settings that it rejects."""
        preflight.check_length(self._state)
        preflight.check_writable(self._state)
        preflight.check_traversable(self._folders.root, self.run_as)
        for node in self._spec.nodes:
            with self.run_as.files():
                preflight.check_data(self._folders.data(node.name), self._spec.postgres, self._folders.cluster)
            if self.state(node.name).state in {State.STOPPED, State.ABSENT}:
                preflight.check_port(node)
            else:
                with self.run_as.files():
                    preflight.check_port_unchanged(node, self._folders.data(node.name))
        if self._spec.require_tls and not self.tls:
            raise Refused(
                "database.require_tls: this machine's PostgreSQL has no TLS", hint="set it to false in haop.toml"
            )
        preflight.check_settings(settings, self._installed)

    def provide(self, services: Mapping[str, Service]) -> None:
        """Create folders, secrets and logs, owned by the servers' user."""
        _shield_from_git_clean(EMPTY_REPOSITORY.path(self._project))
        for service in services.values():
            self._folders.prepare(service, applied.secret_for(self._project, service.name))

    def create(self, services: Mapping[str, Service], step: Step) -> Sequence[str]:
        """Apply `stack/`. Create the folders and, if the servers' user needs it, a copy of PostgreSQL's package."""
        self.provide(services)
        applied.publish(self._applied, applied.read_folder(self._project.stack))
        applied.publish_configuration(self._project)
        project_folder.claim(self._project)
        _ = self._bindir
        return [each.name for each in services.values() if each.kind is Kind.SIDECAR and self._is_outdated(each)]

    def origins(self) -> Sequence[Path]:
        return [origin for node in self._spec.nodes if (origin := self._folders.origin(node.name))]

    def applied_files(self) -> Mapping[str, bytes]:
        return applied.read_folder(self._project.applied)

    def _is_outdated(self, service: Service) -> bool:
        """Return whether a sidecar runs with an outdated environment. A node's settings are in files."""
        if not (process := self.data.process(service.name)):
            return False
        _, wanted = self._program(service)
        with suppress(psutil.NoSuchProcess):
            return not wanted.items() <= process.environ().items()
        return False

    def refresh(self, names: Sequence[str]) -> None:
        """Do nothing about new secrets: servers read the files themselves."""

    def orphans(self) -> Sequence[str]:
        """Return the nodes that still have a folder, although `haop.toml` no longer names them."""
        known = {"cluster", *(node.name for node in self._spec.nodes), *self._spec.sidecars}
        return [name for name in self._folders.names() if name not in known and self._folders.has_log(name)]

    def remove(self, name: str) -> None:
        """Stop the node and delete its folder."""
        self.stop(name)
        self.kill(name)
        self._folders.remove(name)

    def state(self, name: str) -> ServiceState:
        """Return the state from the process table and the node's folder."""
        data = self._folders.data(name)
        fenced, intruder = self._folders.fenced(name), self.data.intruder(name)
        if process := self.data.process(name):
            old = processes.started_with(process, data)
            state = State.PAUSED if pids.is_paused(process) else State.RUNNING
            return ServiceState(state, fenced, origin=str(old.parents[3]), files_missing=old != data, intruder=intruder)
        if self._folders.has_file(name, _VERSION):
            needs_rebuild = fence_marker.needs_rebuild(self._folders.read_marker(name))
            return ServiceState(State.STOPPED, fenced, intruder=intruder, needs_rebuild=needs_rebuild)
        if (sidecar := self._spec.sidecars.get(name)) and self._folders.record(name).exists():
            lacks_folder = isinstance(sidecar, ReceivesWal) and not os.path.exists(sidecar.wal)  # noqa: PTH110 - it never raises
            return ServiceState(State.ABSENT, has_failed=True, problem=Problem.NOT_MOUNTED if lacks_folder else None)
        port = next((node.port for node in self._spec.nodes if node.name == name), None)
        holder = processes.port_holder(port) if port else None
        return ServiceState(State.ABSENT, fenced, remark=f"port {port} is in use by {holder}" if holder else None)

    def start(self, service: Service) -> None:
        """Start the node script, which then becomes the server."""
        with self._folders.starting(service.name):
            if self.state(service.name).state not in {State.RUNNING, State.PAUSED}:
                self._spawn(service)

    def _spawn(self, service: Service) -> None:
        self.provide({service.name: service})
        argv, environment = self._program(service)
        if service.volume and service.volume.source:
            self._folders.chown_empty(Path(service.volume.source))
        self.data.clear_lock(service.name)
        with self._folders.log_to_append(service.name) as log:
            pid = spawn(argv, log=log, run_as=self.run_as, environment=environment, cwd=Path("/"))
        try:
            processes.remember(self._folders.record(service.name), pid)
        except OSError:
            processes.kill(psutil.Process(pid))
            raise

    def run_script(self, service: Service, *arguments: str) -> str:
        """Run a service's script as the servers' user, and return its output.

        A running service has its files: they are not written, as the disk may be full.
        """
        if not self.data.process(service.name):
            self.provide({service.name: service})
        argv, environment = self._program(service)
        done = run(
            (*argv, *arguments), run_as=self.run_as, environment=environment, cwd=Path("/"), timeout=_SCRIPT_SECONDS
        )
        return done.stdout

    def stream_script(self, service: Service, arguments: Sequence[str], receive: Callable[[bytes], None]) -> None:
        argv, environment = self._program(service)
        chunks = stream((*argv, *arguments), lambda _: None, run_as=self.run_as, environment=environment, cwd=Path("/"))
        with closing(chunks):
            for chunk in chunks:
                receive(chunk)

    def run_isolated(
        self, service: Service, arguments: Sequence[str], report: Callable[[str], None], *, node: str | None = None
    ) -> Generator[bytes]:
        """Run a service's script apart from the service, as the servers' user, and yield its output.

        The network is not isolated here, so the script must not use it.
        """
        self.provide({service.name: service})
        argv, environment = self._program(service)
        target = self._folders.sibling(node or service.name, RESTORED)
        more = {"HAOP_PLACE": str(target), "HAOP_PASSWORD_FILE": str(target.parent / "secrets/superuser_password")}
        yield from stream(
            (*argv, *arguments), report, run_as=self.run_as, environment={**environment, **more}, cwd=Path("/")
        )

    def run_job(self, node: str, job: Job, report: Callable[[str], None]) -> Generator[bytes]:
        """Run a job on a node's folder as the servers' user, and yield its output."""
        folder = self._folders.root / node
        environment = {
            **job.environment,
            "HAOP_VOLUME": str(folder),
            "PGDATA": str(self._folders.data(node)),
            "HAOP_CLUSTER": str(self._folders.cluster),
            "HAOP_BINDIR": str(self._bindir),
            "HAOP_SECRETS": str(folder / "secrets"),
        }
        argv = ("sh", "-c", job.script, job.name, *job.arguments)
        yield from stream(argv, report, run_as=self.run_as, environment=environment, cwd=Path("/"))

    def check_programs(self, settings: str, step: Step) -> None:
        preflight.check_settings(settings, self._installed)

    def start_failure(self, settings: str, secrets: Mapping[PurePosixPath, str]) -> str | None:
        script = trial_start.script(str(self._bindir), settings, secrets)
        try:
            run(("sh",), run_as=self.run_as, cwd=Path("/"), timeout=trial_start.SECONDS, stdin=script)
        except CommandFailed as error:
            return trial_start.reason(error.reason)
        return None

    def _program(self, service: Service) -> tuple[tuple[str, ...], Mapping[str, str]]:
        """Return the command line and environment of a service's script."""
        folder = self._folders.root / service.name
        environment = {
            **service.environment,
            "HAOP_LISTEN": _HOST,
            "HAOP_PORT": str(service.port),
            "PGDATA": str(self._folders.data(service.name)),
            "HAOP_BINDIR": str(self._bindir),
            "HAOP_STACK": str(self._stack),
            "HAOP_SECRETS": str(folder / "secrets"),
            "HAOP_CLUSTER": str(self._folders.cluster),
        }
        assert service.script, "a process has no image with an entrypoint"
        script = (folder / "files" if service.script in service.files else self._stack) / service.script
        if service.script_text:
            script = Path(_temporary_script(service.script_text).name)
        return ("sh", str(script), *service.command), environment

    def stop(self, name: str, *, seconds: int = STOP_SECONDS) -> None:
        """Stop a service and wait; a node gets PostgreSQL's fast shutdown.

        That terminates sessions, writes a checkpoint, and sends all WAL to the standbys.
        """
        if not (process := self.data.process(name)):
            self._forget_sidecar(name)
            return
        self.resume(name)
        wait_until(  # an interrupted rewind would leave unusable data
            lambda: self._folders.read_marker(name) != fence_marker.REWINDING or not self.data.process(name),
            deadline=seconds,
            waiting_for=f"the rewind of {name}",
            hint=f"haop logs --node {name}",
            progress=lambda: self.work(name),
        )
        with suppress(psutil.NoSuchProcess):
            if process.name() == processes.SERVER:
                process.send_signal(signal.SIGINT)
                wait_until(
                    lambda: not pids.is_alive(process),
                    deadline=seconds,
                    pause=0.001,
                    waiting_for=f"process {process.pid} of {name} to exit",
                    hint="check the disks: a disk or network file system may hang",
                    progress=lambda: self.work(name),
                )
            else:
                processes.kill(process)  # the node script is still cloning or searching for a primary
        self._forget_sidecar(name)
        self._await_log(name)

    def _forget_sidecar(self, name: str) -> None:
        """Remove the process record of a stopped sidecar.

        A record without its process means that the sidecar has failed.
        """
        if name in self._spec.sidecars:
            self._folders.record(name).unlink(missing_ok=True)

    def work(self, name: str) -> Sequence[Work]:
        if not (process := self.data.process(name)):
            return ()
        files = (Path("/proc/meminfo"), Path("/proc/vmstat"))
        kernel = "".join(file.read_text(encoding="ascii") for file in files if file.exists())
        return work.of_processes(name, processes.family(process), kernel)

    def kill(self, name: str) -> None:
        """Kill the postmaster and all its children with SIGKILL."""
        if process := self.data.process(name):
            processes.kill(process)
        self._forget_sidecar(name)

    def pause(self, name: str) -> None:
        """Freeze the postmaster and all its children with SIGSTOP. A process that waits for a disk stops later."""
        if process := self.data.process(name):
            processes.freeze(process, name)

    def resume(self, name: str) -> None:
        if process := self.data.process(name):
            processes.unfreeze(process)

    def exits(self, names: Sequence[str], until: threading.Event) -> Iterator[Exit]:
        folders = {name: (self._folders.record(name), self._folders.data(name)) for name in names}
        return processes.exits(folders, self.run_as, until)

    def frozen(self, name: str) -> bool:
        """Return whether SIGSTOP has stopped all processes of a node."""
        if name in self._pids and pids.is_awake(*self._pids[name]):
            return False
        if process := self.data.process(name):
            self._pids[name] = process.pid, pids.identity(process.pid)
        return process is not None and processes.all_paused(process)

    def still_runs(self, name: str) -> bool:
        return self.data.process(name) is not None

    def psql(self) -> Path | None:
        """Return the psql next to the servers' programs; the system's if only the servers' user may run those."""
        found = self._installed
        if found.run_as and found.run_as.switches:
            return Path(system) if (system := shutil.which("psql")) else None
        return found.bindir / "psql"

    def down(self, *, volumes: bool, report: Callable[[str], None]) -> None:
        """With `volumes`, delete everything below `.haop/local/`; else there is nothing to do."""
        if volumes:
            for name in self._folders.names():
                report(str(self._folders.root / name))
            self._folders.clear()
            applied.delete(self._project)

    @cached_property
    def _installed(self) -> binaries.Installation:
        return binaries.installation(self._spec.postgres, self._spec.local.bindir, self.run_as)

    @cached_property
    def _bindir(self) -> Path:
        """The PostgreSQL programs for the servers' user: the installed ones, or a copy of the pip package."""
        found = self._installed
        try:
            run((str(found.bindir / "postgres"), "--version"), run_as=self.run_as, cwd=Path("/"))
        except CommandFailed as error:
            if not found.wheel:
                hint = "make the folder readable for that user"
                raise Refused(f"user '{self.run_as.name}' cannot run {found.bindir}/postgres", hint=hint) from error
            return preflight.copy_package(found, self._state)
        return found.bindir

    def _await_log(self, name: str) -> None:
        """Wait briefly until the log is complete, unless the node runs. Programs that it started may keep it open."""
        with suppress(DeadlineExceeded):
            wait_until(
                lambda: self.data.process(name) or logs.is_complete(self._folders.root, name, self.run_as),
                deadline=_LOG_SECONDS,
                pause=0.005,
                waiting_for=f"the log of {name}",
            )

    def logs(
        self, names: Sequence[str], *, follow: bool = False, since: datetime | None = None, newest_first: bool = False
    ) -> Iterator[LogLine]:
        """Yield the entries of the nodes' log files. After a stop, waits for the last lines."""
        if not newest_first:
            return logs.merged(self._folders.root, names, self.run_as, follow=follow, since=since)
        (name,) = names
        self._await_log(name)
        return logs.newest_first(self._folders.root, name, self.run_as)


@cache
def _temporary_script(text: str) -> IO[str]:
    """Return a file with this text that the servers' user can read. It lasts until this process ends."""
    file = tempfile.NamedTemporaryFile("w", prefix="haop-", suffix=".sh", encoding="utf-8")  # noqa: SIM115 - closed at the exit
    atexit.register(file.close)
    file.write(text)
    file.flush()
    Path(file.name).chmod(0o644)
    return file


def _shield_from_git_clean(repository: Path) -> None:
    """Create an empty git repository, so that `git clean -x` takes its folder for another project, and spares it."""
    if not (head := repository / "HEAD").exists():
        for name in ("objects", "refs"):
            state_file.make_folder(repository / name)
        state_file.replace(head, "ref: refs/heads/main\n")
