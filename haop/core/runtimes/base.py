"""The interface of the runtimes."""

import shutil
import threading
from collections.abc import Callable, Collection, Generator, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from datetime import datetime
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Protocol

from haop.core.runtimes import work
from haop.errors import HaopError, Refused
from haop.model.docker_resource import DockerResource
from haop.model.finding import Gap
from haop.model.service import DiskFacts, Endpoint, Exit, Job, LastExit, LogLine, Request, Service, ServiceState
from haop.system.progress import Work

PASSFILE_LINES = "HAOP_PASSFILE_LINES"

if TYPE_CHECKING:
    from haop.clients.docker.containers import Containers

# Announces a step that may take a while; the function that it yields reports progress.
type Step = Callable[[str], AbstractContextManager[Callable[[str], None]]]


STOP_SECONDS = 120
RESTORED = "restored"  # suffix of a restored data directory until it replaces the node's


class Runtime(Protocol):
    """Runs services, each under its name. Every method is safe to call twice."""

    @property
    def tls(self) -> bool:
        """Whether the runtime's PostgreSQL servers support TLS."""

    @property
    def remark(self) -> str | None:
        """A remark for the operator before anything starts; None if there is none."""

    @property
    def networks(self) -> Sequence[str]:
        """The addresses of clients and peers, as `pg_hba.conf` writes them."""

    def endpoint(self, name: str, *, peers: bool = False) -> Endpoint:
        """Return the address of a node for haop's host, or for its peers."""

    def begin_check(self) -> None:
        """Start the slow queries of `check` and `create` in the background. Changes nothing, and never raises."""
        return

    def check(self, settings: str) -> None:
        """Refuse a configuration that could not start: a port in use, settings that PostgreSQL rejects."""

    def create(self, services: Mapping[str, Service], step: Step) -> Sequence[str]:
        """Create what services need: images, networks, volumes, containers. Applies their files, and starts nothing.

        Returns:
            Running services that have an older configuration.

        Raises:
            Refused: an existing resource belongs to another cluster.
        """

    def provide(self, services: Mapping[str, Service]) -> None:
        """Write the secrets that services need to start."""

    def refresh(self, names: Sequence[str]) -> None:
        """Give running nodes the secrets that `provide` has written since their start."""

    def orphans(self) -> Sequence[str]:
        """Return the services that `haop.toml` no longer names, but that still exist or have data."""

    def remove(self, name: str) -> None:
        """Stop an orphan, and delete it with its data."""

    def state(self, name: str) -> ServiceState:
        """Return the state of a service, without a connection to its server."""

    def start(self, service: Service) -> None:
        """Start a service, unless it is running; returns at once."""

    def stop(self, name: str, *, seconds: int = STOP_SECONDS) -> None:
        """Stop a service cleanly and wait; after so many seconds without progress it is killed, or the wait fails."""

    def logs(
        self, names: Sequence[str], *, follow: bool = False, since: datetime | None = None, newest_first: bool = False
    ) -> Iterator[LogLine]:
        """Yield the log entries of services in order of time, reading only as far as needed.

        Args:
            names: the nodes; only one with `newest_first`.
            follow: whether to wait for new entries.
            since: the time of the oldest entry.
            newest_first: start with the newest entry.
        """

    def exits(self, names: Sequence[str], until: threading.Event) -> Iterator[Exit]:
        """Report each exit of these nodes' servers at once, with events instead of polling.

        Every exit is reported once, whatever its cause, and perhaps a second time with the reason; earlier exits are
        not. Nodes may restart, be recreated or not exist yet. If the source of the events was down itself (a restart of
        Docker), the nodes that are not running afterwards are reported. Waiting costs almost nothing.

        Args:
            names: the nodes.
            until: once it is set, the iterator stops within about a second.

        Raises:
            HaopError: exits cannot be observed, now or any more.
        """

    def frozen(self, name: str) -> bool:
        """Return whether the kernel has frozen all processes of a node; False if unknown. Cheap to call."""

    def still_runs(self, name: str) -> bool:
        """Return whether the process that was last seen for a service still exists; False if unknown. Cheap to call."""

    def down(self, *, volumes: bool, report: Callable[[str], None]) -> None:
        """Remove the resources from `create`, once all services are stopped; with `volumes`, also their data."""

    def kill(self, name: str) -> None:
        """Kill all processes of a service with SIGKILL."""

    def pause(self, name: str) -> None:
        """Freeze a service's processes; they keep their sockets and memory, but do not answer."""

    def resume(self, name: str) -> None:
        """Unfreeze the processes of a paused service."""

    def run_script(self, service: Service, *arguments: str) -> str:
        """Run a service's script with these arguments, alongside the running service; returns its output.

        Raises:
            HaopError: the script failed; includes its last lines.
        """

    def stream_script(self, service: Service, arguments: Sequence[str], receive: Callable[[bytes], None]) -> None:
        """Run a service's script alongside the running service, and pass its output to `receive` as it arrives.

        An exception of `receive` ends the script.
        """

    def run_isolated(
        self, service: Service, arguments: Sequence[str], report: Callable[[str], None], *, node: str | None = None
    ) -> Generator[bytes]:
        """Run a service's script with these arguments, without a network, and yield its output.

        The script is stopped when the generator is closed.

        Args:
            service: the service whose script runs. `HAOP_PLACE` is a path for its data, and does not exist yet.
            arguments: the script's arguments.
            report: receives each line of stderr.
            node: put `HAOP_PLACE` next to this node's data directory; None: the data are deleted at the end.
                The service's own name: the script may write to the service's volume.

        Raises:
            HaopError: the script failed; includes its last lines.
        """

    # The remaining members have defaults, because only some runtimes need them.

    @property
    def data(self) -> Data | None:
        """The data and fence markers of the nodes; None if the engine manages them."""
        return None

    @property
    def machines(self) -> Machines | None:
        """Host-level fault injection; None if all services are on this machine."""
        return None

    @property
    def adopted_endpoints(self) -> AdoptedEndpoints:
        """The endpoints that run as the application's adopted service; only for a cluster over hosts."""
        raise HaopError("the cluster does not run on several hosts")

    def containers(self, name: str) -> Containers:
        """Return the containers on the machine of a service; only for a deployment `in_containers`."""
        raise HaopError(f"{name} does not run in a container")

    def disk(self, name: str) -> DiskFacts | Gap:
        """Return the free space, mode and owner of a node's data directory.

        In a container, this works only while the container runs.
        """
        from haop.clients.docker import examination  # noqa: PLC0415 - 150 ms, only for users of Docker

        try:
            return examination.data_directory(self.containers(name), name)
        except HaopError as error:
            return Gap(f"{name}: {error.message}", failed=True)

    def work(self, name: str) -> Sequence[Work]:
        """Return what the processes of a running node are working on, and how far they have come.

        Raises:
            HaopError: they cannot be listed.
        """
        listing = self.containers(name).execute(name, "sh", "-c", work.LIST_PROCESSES)
        return work.of_processes(name, work.parse(listing), listing)

    def cut(self, name: str, *, clients: bool = True) -> None:
        """Disconnect a node from its peers and, by default, its clients; only for a deployment `in_containers`."""
        raise HaopError(f"{name} does not run in a container")

    def reconnect(self, name: str) -> None:
        """Connect a node again, if it was disconnected."""
        return

    def run_job(self, node: str, job: Job, report: Callable[[str], None]) -> Generator[bytes]:
        """Run a job's script on a node's disk with the nodes' PostgreSQL binaries, and yield its output.

        It is stopped when the generator is closed.

        Raises:
            HaopError: the job failed; includes the last lines of its stderr, each of which `report` has received.
        """
        raise Refused("this runtime cannot run programs on a node's disk")

    def check_programs(self, settings: str, step: Step) -> None:
        """Get the nodes' PostgreSQL binaries or image, and refuse settings that they reject.

        The data may be of another version.
        """
        return

    def start_failure(self, settings: str, secrets: Mapping[PurePosixPath, str]) -> str | None:
        """Start a server like a node, but on throwaway data. Return why it fails; None also without its image."""
        return None

    def share_configuration(self) -> None:
        """Let the commands of other operators see the applied configuration. Raises `ConnectionFailed`."""
        return

    def applied_files(self) -> Mapping[str, bytes]:
        """Return the files of the applied configuration, by their paths in the project folder; none if unknown."""
        return {}

    def missing_resources(self) -> Mapping[str, Collection[DockerResource]]:
        """Return the Docker resources that were removed since the services were created, by service, if known."""
        return {}

    def origins(self) -> Sequence[Path]:
        """Return the known project folders from which the services were created or started, the earliest first."""
        return ()

    def first_in_hba(self, line: str) -> AbstractContextManager[bool]:
        """Put a rule first in the running nodes' `pg_hba.conf` while the context is open.

        The context yields whether the runtime can do that.
        """
        return nullcontext(enter_result=False)

    def store_definition(self, name: str) -> None:
        """Store what the guard needs to create a service again after its removal."""
        return

    def has_placeholders(self) -> bool:
        """Return whether placeholder containers protect the services' Docker resources from a prune."""
        return False

    def release_data(self) -> None:
        """Remove what has protected the volumes from a prune since `down`; the nodes use them again."""
        return

    def remove_placeholders(self) -> None:
        """Remove the placeholder containers that protect the services' Docker resources from a prune."""
        return

    def start_placeholders(self) -> None:
        """Start placeholder containers, which protect from a prune what the services need to start again.

        The guard calls this before it stops all services.
        """
        return

    def needs_restart_for_secrets(self, service: Service) -> bool:
        """Return whether a running service has got secrets that it reads only at its start."""
        return False

    def stop_requests(self, names: Sequence[str], until: threading.Event) -> Iterator[tuple[str, Request]]:
        """Yield the requests to stop or start these nodes that Docker gets from other programs.

        Only for a deployment `in_containers`.

        Raises:
            HaopError: they cannot be observed, now or any more.
        """
        raise HaopError("the nodes do not run in containers")

    def prepare_create(self) -> None:
        """Cache the slow queries that the next creation of the services needs. Changes nothing, and raises nothing."""
        return

    def follow_tag(self) -> None:
        """Make later calls of `create` regard a container as outdated if the nodes' tag names another image."""
        return

    def check_image(self) -> None:
        """Refuse an image of another major version than `haop.toml` names, before a node is stopped or cloned."""
        return

    def render(self, services: Callable[[], Mapping[str, Service]]) -> Mapping[str, str]:
        """Return the files of `stack/` that only this runtime needs.

        Calls `services` only if the files describe them.
        """
        return {}

    def unexpected_exits(self) -> Sequence[LastExit]:
        """Return the last unexpected exit of each service, as far as the runtime knows it."""
        return ()

    def address(self, name: str) -> str | None:
        """Return a running service's address on the applications' network; this machine may have no route to it."""
        return None

    def answers_by_second_route(self, name: str) -> bool:
        """Return whether a node accepts a new session by a route that uses no port of this machine.

        False if there is no such route.

        Raises:
            HaopError: it could not be asked.
        """
        return False

    def reverse_tunnel(self, server: Endpoint) -> AbstractContextManager[Endpoint]:
        """Expose a server of this machine to the nodes while the context is open; yields the address that they use."""
        return nullcontext(server)

    def psql(self) -> Path | None:
        """Return the psql on this machine that fits the servers best; None if there is none."""
        return Path(found) if (found := shutil.which("psql")) else None

    def psql_in_container(
        self, name: str, arguments: Sequence[str], *, superuser: bool, terminal: bool
    ) -> tuple[str, ...] | None:
        """Return the command that runs psql in a node's container, without any secret; None if there is none.

        The command takes the passwords of further roles from its variable `PASSFILE_LINES`.

        Raises:
            HaopError: the node is not running.
        """
        return None


class Machines(Protocol):
    """Faults of whole machines, for drills."""

    @property
    def obstacle(self) -> str | None:
        """Why host faults cannot be injected (a host cannot fail on its own); None if they can."""

    def power_off(self, name: str) -> None:
        """Simulate a power failure of a service's host, with everything on it, for a minute at most."""

    def drop_inbound(self, name: str) -> None:
        """Drop packets from the other hosts to a service's host, for a minute at most. Outbound packets still pass."""

    def interrupt(self, names: Sequence[str]) -> None:
        """Kill services, which start again by themselves after a minute at most."""

    def clear_faults(self) -> None:
        """End all injected host faults immediately."""


class AdoptedEndpoints(Protocol):
    """The endpoints that run as an application's adopted service, on any host and on this machine."""

    @property
    def local(self) -> Containers:
        """The containers of this machine."""

    def provide(self, service: Service, *, only_here: bool = False) -> None:
        """Write the adopted service's scripts and secrets; with `only_here`, not to other machines."""

    def states(self) -> Mapping[str, bool]:
        """Return whether the adopted service runs, for each machine that has its container."""

    def running(self) -> Mapping[str, Containers]:
        """Return the containers of each machine on which the adopted service runs."""

    def scripts(self, service: Service) -> Mapping[str, Callable[..., str]]:
        """Return a function that runs the service's script, for each machine on which the adopted service runs."""

    def writable_mounts(self, machine: str) -> Collection[str]:
        """Return the volumes and folders that the application's containers on a machine may write, as SERVICE:PATH."""

    def address(self, machine: str) -> str:
        """Return the address of the adopted service's container on a machine."""


class Files(Protocol):
    """The files of services, also of stopped ones: below a node's data directory, or anywhere with an absolute path."""

    def has_file(self, name: str, path: PurePosixPath) -> bool:
        """Return whether a file exists."""

    def read(self, name: str, path: PurePosixPath) -> bytes | None:
        """Return the content of a file; None if it does not exist."""

    def read_chunks(self, name: str, path: PurePosixPath, offset: int) -> Generator[bytes]:
        """Yield the chunks of a file from an offset on; none if it does not exist.

        Close the generator to stop early.
        """

    def share_files(self, name: str, files: Sequence[PurePosixPath], to: str) -> PurePosixPath:
        """Give a running service's server read access to files in one folder of another service.

        Returns:
            The folder, as that server sees it. Files that do not exist are left out.
        """


class Data(Files, Protocol):
    """The nodes' data directories and fence markers, also of stopped nodes."""

    def unshare_files(self, to: str) -> None:
        """Remove the files that `share_files` gave to a running service, if any."""

    def collect(self, name: str, into: Path) -> Sequence[str]:
        """Copy the WAL that was kept next to the data directory into a folder, which is created; returns the names."""

    def discard(self, name: str, kept: Sequence[str]) -> None:
        """Remove the kept WAL with these names; WAL that cannot be removed yet stays."""

    def fence(self, name: str, *, damaged: bool = False) -> None:
        """Kill a node, write its fence marker, prevent its restart; verified. An interrupted rewind stays marked.

        Args:
            name: the node.
            damaged: whether its WAL is damaged: only a rebuild can then make it a standby.
        """

    def fence_dead(self, name: str) -> bool:
        """Write the fence marker of a node that has no process any more, while `fence` still waits for the runtime.

        Returns:
            Whether the node can accept no write from now on; False if that is not certain yet: wait for `fence`.
        """

    def enforce(self, name: str) -> str | None:
        """Kill any server that runs on the data of a fenced node, and make PostgreSQL refuse to start there.

        Returns:
            The server that was killed; None if there was none, or the node is not fenced.

        Raises:
            HaopError: the server is still running.
        """

    def readmit(self, name: str, *, rebuild: bool = False) -> None:
        """Allow a fenced node to start again, but only as a standby.

        Args:
            name: the node.
            rebuild: whether a clone replaces its data, once the clone is complete.

        Raises:
            HaopError: an interrupted rewind left its data unusable: only a rebuild is possible.
        """

    def reinstate(self, name: str) -> None:
        """Allow a fenced node to start again in its former role. Only safe if no other node was promoted.

        Raises:
            HaopError: an interrupted rewind left its data unusable.
        """

    def replace(self, name: str) -> None:
        """Let a stopped node start as the primary, on the data that `run_isolated` restored next to its data directory.

        The old data directory is kept. Only safe if no other node can become the primary.
        """

    def replacing(self, name: str) -> bool:
        """Return whether a node's next start will replace its data directory with restored data."""

    def rejoining(self, name: str) -> bool:
        """Return whether a running node is about to become a standby, by its marker; it must not be stopped now."""

    def rebuilding(self, name: str) -> bool:
        """Return whether a rebuild of the node is pending or in progress."""

    def cancel_rebuild(self, name: str) -> None:
        """Cancel the pending rebuild of a stopped node: restore its data and its fence marker."""
