"""One host of a cluster over several machines: its containers, and the files that they need there."""

import hashlib
import io
import re
import socket
import tarfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import cached_property, partial
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Any

from haop.core.project import Project, applied
from haop.core.runtimes.compose import logs, preflight
from haop.core.runtimes.hosts import ssh
from haop.errors import HaopError, HostUnreachable, Refused
from haop.model import admission
from haop.model.config import hba
from haop.model.config.hosts import VOTER, WATCHDOG, HostSpec, watchdog_hint
from haop.model.config.sidecar_roles import StoresConfiguration
from haop.model.config.spec import node_image
from haop.model.hint import Hint, only_up
from haop.model.service import Kind, Service
from haop.system import package
from haop.system.clock import SYSTEM_CLOCK

if TYPE_CHECKING:
    from collections.abc import Callable

    from haop.clients.docker.compose import Compose
    from haop.clients.docker.containers import Containers

FILES = PurePosixPath("/etc/haop")
PATRONI = "patroni.yml"
_DIGEST, _PACKAGE_DIGEST = "digest", "package-digest"
_SCRIPT_SUFFIXES = {".sh", ".conf", ".lua"}  # in `stack/`: scripts, and what they read
_ANSWER_SECONDS, _CONNECT_SECONDS, _REMEMBERED_SECONDS = 10, 1.0, 15.0

_ETCD_VERSION_FILE = PurePosixPath("/etc/haop/etcd-version")


class _Connector:
    """Connects to a host's Docker. As a method of `HostStack` it would form a cycle that keeps the client open."""

    def __init__(self, host: HostSpec) -> None:
        self._host = host
        self.failure: HostUnreachable | None = None
        self._failed_at = 0.0

    def connect(self) -> Any:
        """Return a Docker client. A recent failure is raised again, so that a dead host costs its timeout only once."""
        from haop.clients.docker.engine import connect  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

        if self.failure and SYSTEM_CLOCK.monotonic() - self._failed_at < _REMEMBERED_SECONDS:
            raise self.failure
        try:
            return connect(ssh.engine(self._host), _ANSWER_SECONDS)
        except Refused as error:
            failure = HostUnreachable(f"{self._host.name} does not answer: {error.message}", hint=error.hint)
        except HostUnreachable as error:
            failure = error
        raise self.fail(failure)

    def fail(self, error: HostUnreachable) -> HostUnreachable:
        self.failure, self._failed_at = error, SYSTEM_CLOCK.monotonic()
        return error


class HostStack:
    """The containers of one host. Nothing connects to it before its first use."""

    def __init__(self, project: Project, identity: str | None, host: HostSpec) -> None:
        self._project = project
        self._identity = identity
        self._hosts = project.spec.hosts
        self.host = host
        self.follows_tag = False  # only for `haop upgrade`, which has compared the collations
        self._connector = _Connector(host)

    @cached_property
    def hba_rules(self) -> hba.Rules:
        """The roles and databases that pg_hba.conf allows for client addresses."""
        entries = self._project.spec.hba
        return hba.Rules(entries, self._project.secrets(exposed=True).own_roles) if entries else hba.OPEN

    @cached_property
    def containers(self) -> Containers:
        from haop.clients.docker.containers import Containers  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

        spec = self._project.spec
        return Containers(
            spec.name,
            self._identity,
            adopted_services=[spec.application.hosts_endpoint.name] if spec.application.hosts_endpoint else (),
            connect=self._connector.connect,
            address=partial(ssh.engine, self.host),
        )

    @property
    def compose(self) -> Compose:
        """Runs `docker compose` for this host's containers."""
        return self._compose_in(self._project.stack)

    def _compose_in(self, folder: Path) -> Compose:
        from haop.clients.docker.compose import Compose  # noqa: PLC0415 - see above

        return Compose(folder / f"{self.host.name}.yaml", applied.env_path(self._project), ssh.engine(self.host))

    @cached_property
    def sources(self) -> tuple[set[str], set[str]]:
        """The source addresses of this machine and of the host; see `ssh.source_addresses`."""
        return ssh.source_addresses(self.host, [host.address for host in self._hosts.machines if host != self.host])

    def mark_unreachable(self, error: HostUnreachable) -> HostUnreachable:
        """Drop the client of a host that has stopped answering. Returns the error, with the host's name."""
        if error is self._connector.failure:
            return error
        self.__dict__.pop("containers", None)
        return self._connector.fail(HostUnreachable(f"{self.host.name} does not answer any more", hint=error.hint))

    def require_free_ports(self, wanted: Mapping[str, Sequence[int]]) -> None:
        """Refuse ports of stopped services on which something else listens.

        Raises:
            Refused: names the port.
        """
        for service, ports in wanted.items():
            if (found := self.containers.inspect(service)) and found["State"]["Running"]:
                continue
            for port in ports:
                with suppress(OSError), socket.create_connection((self.host.address, port), _CONNECT_SECONDS):
                    hint = "stop what listens there (ss -ltnp), or choose another port in haop.toml"
                    raise Refused(f"port {port} of {service} is in use on {self.host.name}", hint=hint)

    def check_base(self, services: Mapping[str, Service], report: Callable[[str], None]) -> None:
        """Pull the base image of the nodes before a build, and refuse an unusable image. Refuse an unusable device."""
        from haop.clients.docker.compose import pull  # noqa: PLC0415 - see above

        base = node_image(self._project.spec)
        built = {each.image for each in services.values() if each.image and base in each.arguments.values()}
        if not all(map(self.containers.has_image, built)):
            if not self.containers.has_image(base):
                pull(base, ssh.engine(self.host), report, self._project.spec.compose.platform)
            preflight.check_base(self._project.spec, self.containers)
        for device in {device for each in services.values() for device in each.devices}:
            image = next(filter(self.containers.has_image, built), base)
            _require_device(self.containers, self.host.name, device, image)

    def build(self, services: Mapping[str, Service], folder: Path, report: Callable[[str], None]) -> None:
        """Build the missing images of these services, from a folder with the files of `stack/`."""
        self.check_base(services, report)
        self._compose_in(folder).build([*services.values()], self.containers.has_image, report)

    def check_etcd(self) -> None:
        """Refuse to downgrade the host's etcd member."""
        member = f"{VOTER}{self.host.name}"
        require_not_older(member, _etcd_version(self.containers, member), self._hosts.etcd_version)

    def remember_etcd(self) -> None:
        """Record the version of the host's etcd member in the member's volume, which outlives the container."""
        member, record = f"{VOTER}{self.host.name}", _ETCD_VERSION_FILE
        if (previous := _etcd_version(self.containers, member)) and self.containers.files.read(
            member, record
        ) != previous.encode():
            self.containers.files.put(member, record.parent, packed({record.name: previous}, 0))

    def create(self, services: Mapping[str, Service], report: Callable[[str], None]) -> Sequence[str]:
        """Create missing containers, and recreate outdated stopped ones; returns the outdated ones that are running."""
        from haop.core.runtimes.compose.preflight import config_hash  # noqa: PLC0415 - see above

        self.check_etcd()
        existing = {name: found for name in services if (found := self.containers.inspect(name))}
        hashes = self.compose.hashes() if existing else {}
        outdated = [
            name
            for name, found in existing.items()
            if config_hash(found) != hashes.get(name) or self._has_moved(services[name], found)
        ]
        running = [name for name in outdated if existing[name]["State"]["Running"]]
        if due := [name for name in services if name not in existing or (name in outdated and name not in running)]:
            self.compose.build([services[name] for name in due], self.containers.has_image, report)
            with self._naming_missing_folder(*(services[name] for name in due)):
                self.compose.run("up", "--no-start", "--no-deps", *due, report=report)
            for name in (name for name in due if services[name].runs_haop):
                self._provide_package(name)  # at once: a recreated node must start even if this command gets no further
            self.check_etcd()  # after `haop down` its volume can be read only now
        self.remember_etcd()
        return running

    def _has_moved(self, service: Service, container: Mapping[str, Any]) -> bool:
        """Return whether the tag names other programs by now.

        Not for the sidecars that only build on the nodes' image.
        """
        base = node_image(self._project.spec)
        follows = self.follows_tag and (service.kind is Kind.NODE or service.image == base)
        return follows and container["Image"] != self.containers.image_id(container["Config"]["Image"])

    def admitted(self, node: str) -> admission.Admitted:
        """Return the addresses that a node allows in addition to those of `haop.toml`.

        The node must have a container.
        """
        return admission.parse(self.containers.files.read(node, FILES / admission.FILE))

    def provide(self, service: Service) -> bool:
        """Write the files of a service into its own volume. Returns whether they have changed."""
        shared, secrets = self._files_of(service)
        with self._naming_missing_folder(service):
            self._provide_configuration(service)
            if self._has_digest(service.name, secrets[_DIGEST]):
                return False
        # Docker finds no file at all in a container whose folder is missing.
        if (folder := _folder_of(service)) and not self.containers.files.modified(service.name, FILES):
            raise self._no_folder(folder)
        if service.runs_haop:
            self._provide_package(service.name)
        owner = _owner(service.user)
        if shared:  # each upload starts a process on the host
            self.containers.files.put(service.name, FILES, packed(shared, owner, 0o444))
        self.containers.files.put(service.name, FILES, packed(secrets, owner))
        return True

    @contextmanager
    def _naming_missing_folder(self, *services: Service) -> Iterator[None]:
        try:
            yield
        except HaopError as error:
            for folder in filter(None, map(_folder_of, services)):
                if folder in error.reason and logs.NO_SOURCE.search(error.reason):
                    raise self._no_folder(folder) from error
            raise

    def _no_folder(self, folder: str) -> HaopError:
        hint = Hint("mount its disk, create it, or name another folder in haop.toml; then: haop up", "up")
        return HaopError(f"there is no folder {folder} on {self.host.name}", hint=hint)

    def _provide_configuration(self, service: Service) -> None:
        """Give the applied configuration to a service that stores it. It reads that anew, and needs no restart."""
        if not (sidecar := StoresConfiguration.among(self._project.spec.sidecars).get(service.name)):
            return
        present = self.containers.files.read(service.name, FILES / applied.PACKED)
        wanted = applied.secret_for(self._project, service.name)
        if present and not sidecar.include_configuration:
            wanted = applied.encode({})
        if wanted and wanted != present and self.containers.files.modified(service.name, FILES):
            self.containers.files.put(service.name, FILES, packed({applied.PACKED: wanted}, _owner(service.user)))

    def _provide_package(self, service: str) -> None:
        """Write the archive of haop's code into a service's volume, unless it is current.

        Root owns it: a drill's helper runs a node's copy as root, so the node must not be able to change it.
        """
        if not self.has_current_code(service):
            files = packed({package.ARCHIVE: package.archive(), _PACKAGE_DIGEST: package.digest()}, 0, 0o444)
            self.containers.files.put(service, FILES, files)

    def has_current_code(self, service: str) -> bool:
        return self.containers.files.read(service, FILES / _PACKAGE_DIGEST) == package.digest().encode()

    def has_files(self, service: Service) -> bool:
        """Return whether a service's volume has its current files."""
        _, secrets = self._files_of(service)
        return self._has_digest(service.name, secrets[_DIGEST])

    def _has_digest(self, service: str, digest: str) -> bool:
        return self.containers.files.read(service, FILES / _DIGEST) == digest.encode()

    def _files_of(self, service: Service) -> tuple[dict[str, str], dict[str, str]]:
        """Return the files that everybody may read; and the secret ones, last of them a digest of all."""
        # A script is copied there, too; the servers' user runs it.
        stack = self._project.stack
        beside = (stack / service.script).parent.iterdir() if service.script else ()
        scripts = (each for each in beside if each.suffix in _SCRIPT_SUFFIXES)
        shared = {str(each.relative_to(stack)): each.read_text(encoding="utf-8") for each in scripts}
        secrets = {str(path): text for path, text in service.secrets.items()}
        if service.kind is Kind.NODE:
            secrets[PATRONI] = admission.apply_to_patroni_config(
                secrets[PATRONI], self.admitted(service.name), self._hosts, self.hba_rules
            )
        code = {package.ARCHIVE: package.digest()} if service.runs_haop else {}
        digest = hashlib.sha256(repr(sorted({**secrets, **shared, **code}.items())).encode()).hexdigest()
        return shared, {**secrets, _DIGEST: digest}

    def amend(self, service: str, file: str, change: Callable[[str], str]) -> None:
        """Change one of the files that `provide` has written; its next call writes them all again."""
        found, content = self.containers.inspect(service), self.containers.files.read(service, FILES / file)
        if not found or not content:
            raise HaopError(f"{service} has no file {FILES / file}", hint=only_up())
        changed = {_DIGEST: "", file: change(content.decode())}
        self.containers.files.put(service, FILES, packed(changed, _owner(found["Config"]["User"])))


def on_each(stacks: Mapping[str, HostStack], act: Callable[[HostStack], object]) -> Mapping[str, HostUnreachable]:
    """Act on all hosts at once. Returns those that do not answer, with the reason.

    Raises:
        HaopError: the action failed on a host, or no host answers.
    """

    def attempt(stack: HostStack) -> HostUnreachable | None:
        try:
            act(stack)
        except HostUnreachable as error:
            return error
        return None

    with ThreadPoolExecutor(len(stacks), thread_name_prefix="host") as pool:
        results = dict(zip(stacks, pool.map(attempt, stacks.values()), strict=True))
    unreachable = {name: error for name, error in results.items() if error}
    if len(unreachable) == len(results):
        raise next(iter(unreachable.values()))
    return unreachable


def packed(files: Mapping[str, str | bytes], owner: int, mode: int = 0o400) -> bytes:
    """Return a tar archive of files; by default only their owner can read them, and run those that are scripts."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name, text in files.items():
            entry, content = tarfile.TarInfo(name), text.encode() if isinstance(text, str) else text
            entry.size, entry.mode, entry.uid, entry.gid = len(content), mode, owner, owner
            entry.mode |= 0o100 if name.endswith(".sh") else 0
            entry.mtime = SYSTEM_CLOCK.now().timestamp()  # a server reloads a file whose mtime has changed
            archive.addfile(entry, io.BytesIO(content))
    return packed.getvalue()


def _folder_of(service: Service) -> str | None:
    return service.volume.source if service.volume else None


def _owner(user: str | None) -> int:
    return int(user) if user and user.isdecimal() else 0


def _newest_version(texts: Iterable[str]) -> str | None:
    """Return the highest version among these versions and names of images; None if none has one.

    >>> _newest_version(["3.6.9", "quay.io/coreos/etcd:v3.6.14-arm64", "10.0.0.1:5000/etcd:latest", ""])
    '3.6.14'
    """
    found = (match[1] for text in texts if (match := re.search(r"(?:^|:v?)(\d+\.\d+\.\d+)(?![.\d])", text)))
    return max(found, key=lambda version: tuple(map(int, version.split("."))), default=None)


def _etcd_version(containers: Containers, member: str) -> str | None:
    """Return the highest version that an etcd member has run; None without a container to read its volume."""
    if not (found := containers.inspect(member)):
        return None
    return _newest_version(
        [found["Config"]["Image"], (containers.files.read(member, _ETCD_VERSION_FILE) or b"").decode()]
    )


def require_not_older(member: str, previous: str | None, wanted: str) -> None:
    """Refuse a downgrade.

    Raises:
        Refused: names both versions.
    """
    if previous and _newest_version([previous, wanted]) != wanted:
        raise Refused(
            f"{member} has run etcd {previous}, and would be downgraded to {wanted}",
            hint=f'upgrade haop on this machine, or set version = "{previous}" under [etcd] in haop.toml',
        )


def _require_device(containers: Containers, host: str, device: str, image: str) -> None:
    """Refuse a watchdog device that is missing, or that the node could not write to.

    Raises:
        Refused: with the commands for that host.
    """
    from haop.clients.docker.helpers import is_writable  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    if not is_writable(containers, image, device, WATCHDOG):
        raise Refused(
            f"{host} has no device {device} that the user postgres (999) may write",
            hint=f"{watchdog_hint(device)}; or remove watchdog under [patroni] in haop.toml",
        )
