"""`haop init`: create a project folder from the templates."""

import os
import re
import shlex
import shutil
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from haop.clients.postgres.binaries import INSTALL_WHEEL, installations
from haop.core.cluster import Cluster
from haop.core.operations import render, sizing
from haop.core.project import (
    CONFIG,
    ENV,
    STACK,
    Edit,
    Project,
    env_file,
    identity,
    load_folder,
    location,
    rendering,
    toml_text,
)
from haop.core.runtimes.hosts import ssh
from haop.core.runtimes.local.preflight import check_length
from haop.core.runtimes.local.processes import port_holder
from haop.core.state.record import DOT_HAOP
from haop.errors import HaopError, Refused
from haop.features import sidecar_kinds
from haop.model.config.deployment import DEPLOYMENTS, HOSTS
from haop.model.config.endpoint import PORT, ProxySpec
from haop.model.config.hosts import LOCAL_DOCKER, NO_HOSTS, HostSpec, HostsSpec, parse_hosts
from haop.model.config.sections import HEARTBEAT, NOTIFY_URLS
from haop.model.config.sidecar import Sidecar
from haop.model.config.sidecar_roles import InNewCluster
from haop.model.config.spec import ClusterSpec, Durability, LocalSpec, NodeSpec
from haop.model.config.table import SpecError
from haop.model.versions import POSTGRES_VERSIONS, SUPPORTED
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK
from haop.system.files import file_type, sync_folder

ALLOW_REMARK = (
    "only the hosts and the operators can connect: add the networks of applications to [patroni] allow in haop.toml"
)
_WEB_PORT = 8000


@dataclass(frozen=True, slots=True)
class Protection:
    """The backups and alerts of a new project."""

    backup: str | None = None  # the repository
    is_same_disk: bool = False  # as the database's; the operator has been told
    alerts: str | None = field(default=None, repr=False)  # addresses
    heartbeat: str | None = field(default=None, repr=False)
    keys: Mapping[str, object] = field(default_factory=dict)  # further ones of [backup], such as what was declined


@dataclass(frozen=True, slots=True, kw_only=True)
class InitOptions:
    """The options of `haop init`; None: haop chooses."""

    name: str | None = None
    nodes: int = 2
    postgres: int | None = None
    runtime: str | None = None
    engine: str = "streaming"
    durability: str | None = None  # "async", "sync" or "sync_strict"
    database: str = "app"
    first_port: int | None = None
    bindir: str | None = None
    hosts: tuple[str, ...] = ()  # as `parse_hosts` reads them
    web: bool = False  # the stack also runs the demo application
    protection: Protection = field(default_factory=Protection)


@dataclass(frozen=True, slots=True)
class InitResult:
    """The project, and whether this call created it."""

    project: Project
    created: bool
    runtime_reason: str | None = None  # if haop chose the runtime


def initialise(folder: Path, options: InitOptions) -> InitResult:
    """Write the files of a new project into `folder`.

    Raises:
        Refused: the folder cannot be written, or has files that would be overwritten; or an option is not possible.
    """
    try:
        folder = folder.resolve()
        present = file_type(folder / CONFIG)
    except OSError as error:
        raise Refused(f"cannot read {folder}: {error.strerror}", hint="choose another folder") from error
    if present:
        return InitResult(load_folder(folder), created=False)
    _check_database(options.database)
    if options.bindir and options.runtime == "compose":
        raise Refused("--pg-bindir works only with --runtime local", hint="omit --pg-bindir, or use --runtime local")
    if (options.engine == "patroni") != (options.runtime == "hosts") and options.runtime:
        raise Refused(f"--engine {options.engine} does not run on --runtime {options.runtime}", hint="omit --runtime")
    if options.hosts and options.engine != "patroni":
        raise Refused("--host needs --engine patroni", hint="over several hosts a majority decides: --engine patroni")
    wanted = _wanted_runtime(options)
    chosen = None if wanted else choose_runtime()
    spec = specification(folder, options, wanted or (chosen.runtime if chosen else "local"))
    files = with_protection(rendering.project_files(spec, sizing.measure(spec, folder)), options.protection, spec.hosts)
    if options.web:
        files[CONFIG] = _with_web(files[CONFIG], spec)
    with _new_project(folder, files, Protection() if options.hosts else options.protection) as project:
        detail = f"PostgreSQL {spec.postgres}, {len(spec.nodes)} nodes"
        project.record("init", "done", at=SYSTEM_CLOCK.now(), detail=detail)
        render.refresh(Cluster.of(project))
    return InitResult(load_folder(folder), created=True, runtime_reason=chosen.reason if chosen else None)


def runs_in_containers(options: InitOptions) -> bool:
    """Return whether a project with these options would run in containers."""
    return DEPLOYMENTS[_wanted_runtime(options) or choose_runtime().runtime].in_containers


def _wanted_runtime(options: InitOptions) -> str | None:
    return options.runtime or ("hosts" if options.engine == "patroni" else "local" if options.bindir else None)


def with_protection(files: Mapping[str, str], protection: Protection, hosts: HostsSpec = NO_HOSTS) -> dict[str, str]:
    """Return the files of a new project, with backups and alerts turned on."""
    texts, keys = dict(files), protection.keys
    if protection.backup:
        second = {"second_host": hosts.machines[1].name} if len(hosts.machines) > 1 else {}
        accepted = {"accept_same_disk": True} if protection.is_same_disk else {}
        keys = {"repository": protection.backup, **second, **accepted, **keys}
    if keys:
        texts[CONFIG] = toml_text.with_table(texts[CONFIG], "backup", keys)
    for edit in alert_edits(protection.alerts, protection.heartbeat, has_notifier=False):
        texts[edit.file] = edit.change(texts[edit.file])
    return texts


def alert_edits(addresses: str | None, heartbeat: str | None, *, has_notifier: bool) -> list[Edit]:
    """Return the edits of `haop.toml` and `.env` that send alerts to these addresses, and the heartbeat to its own."""
    values = {key: value for key, value in ((NOTIFY_URLS, addresses), (HEARTBEAT, heartbeat)) if value}
    edits = [Edit(ENV, partial(env_file.with_values, changes=values))] if values else []
    if addresses and not has_notifier:
        edits.append(Edit(CONFIG, partial(toml_text.with_table, table="notify", values={})))
    return edits


def _with_web(config: str, spec: ClusterSpec) -> str:
    """Return `haop.toml` with a table `[web]` that names no image, so that haop's demo application runs.

    Raises:
        Refused: the cluster does not run on Compose.
    """
    if spec.runtime != "compose":
        hint = "omit --web, or use --runtime compose"
        raise Refused(f"--web needs Docker Compose on one machine, and the runtime is {spec.runtime}", hint=hint)
    ports = {*(node.port for node in spec.nodes), *(spec.endpoint.ports if spec.endpoint else ())}
    port = free_ports(1, _WEB_PORT)
    while port in ports:  # nothing listens on them yet
        port = free_ports(1, port + 1)
    return toml_text.with_table(config, "web", {"port": port})


def create_backup_folder(protection: Protection) -> None:
    """Create the folder of the backup repository, if one is chosen. Raises `Refused` if that fails."""
    try:
        if protection.backup:
            state_file.make_folder(Path(protection.backup), mode=0o777)
    except OSError as error:
        hint = f"create it first: sudo mkdir -p {shlex.quote(str(protection.backup))}"
        raise Refused(f"cannot create {protection.backup}: {error.strerror}", hint=hint) from error


def write_project(folder: Path, files: dict[str, str], protection: Protection | None = None) -> Project:
    """Write the files of a new project, all or none; create the folder of its backups.

    Raises:
        Refused: their content is invalid, the folder cannot be written, or it already has files with these names.
    """
    with _new_project(folder, files, protection or Protection()) as project:
        return project


def require_room(folder: Path, files: Mapping[str, str]) -> None:
    """Refuse a new project whose `haop.toml` is invalid, or whose folder is unsafe or taken. Changes nothing."""
    check_config(files[CONFIG])
    check_length(folder / DOT_HAOP)
    if taken := [name for name in (*files, "stack") if (folder / name).exists() and name != ".gitignore"]:
        hint = "move it away, or choose another folder; haop does not overwrite it"
        raise Refused(f"{folder} already has a {taken[0]}, but no {CONFIG}", hint=hint)
    location.require_trusted_destination(folder)


@contextmanager
def _new_project(folder: Path, files: dict[str, str], protection: Protection) -> Iterator[Project]:
    """Write a project. An error, also one of the block, removes the new files and folders."""
    require_room(folder, files)
    wanted = [folder, Path(protection.backup)] if protection.backup else [folder]
    new_folders = {path for each in wanted for path in (each, *each.parents) if not os.path.lexists(path)}
    new_files = [folder / name for name in (*files, STACK, DOT_HAOP) if not os.path.lexists(folder / name)]
    written: list[Path] = []
    try:
        create_backup_folder(protection)
        _write_folder(folder, files)
        written = new_files  # not earlier: they might be those of another command that was quicker
        yield load_folder(folder)
    except HaopError:
        for path in written:
            shutil.rmtree(path, ignore_errors=True)
            path.unlink(missing_ok=True)
        for path in sorted(new_folders, reverse=True):
            with suppress(OSError):
                path.rmdir()
        raise


def _write_folder(folder: Path, files: dict[str, str]) -> None:
    try:
        state_file.make_folder(folder, mode=0o775)
        identity.forget_project_folder(folder)
        _write_new(folder, files)
    except OSError as error:
        raise Refused(f"cannot write to {folder}: {error.strerror}", hint="choose a folder that is yours") from error


def specification(folder: Path, options: InitOptions, runtime: str) -> ClusterSpec:
    """Return a new cluster's specification: the options, completed with names, free ports and a PostgreSQL version.

    Raises:
        Refused: that PostgreSQL version is not installed, or the hosts cannot form an etcd quorum.
    """
    deployment = DEPLOYMENTS[runtime]
    major = newest_image(options.postgres) if deployment.in_containers else _installed_major(options)
    try:
        hosts = hosts_spec(options) if runtime == HOSTS.runtime else NO_HOSTS
    except SpecError as error:
        raise Refused(str(error), hint="see the allowed values with --help") from error
    nodes = _nodes(options, hosts)
    endpoint = _new_endpoint(nodes[0].port) if deployment.has_service_network else None
    durability = options.durability or default_durability(len(nodes), is_over_hosts=bool(hosts))
    return ClusterSpec(
        name=options.name or name_from(folder),
        postgres=major,
        nodes=nodes,
        hosts=hosts,
        runtime=runtime,
        engine=options.engine,
        durability=Durability.ASYNC if durability == "async" else Durability.SYNC,
        sync_strict=durability == "sync_strict",
        database=options.database,
        owner=options.database,
        require_tls=deployment.in_containers,  # each of its images has TLS
        parameters={},
        local=LocalSpec(bindir=options.bindir),
        sidecars=_sidecars(runtime, endpoint),
        endpoint=endpoint,
    )


def default_durability(nodes: int, *, is_over_hosts: bool) -> str:
    """Return the value of --durability with which no failover of a new cluster loses an acknowledged commit.

    On one machine the guard salvages the old primary's WAL. With two nodes, `sync_strict` would stop all writes
    whenever one of them is down.
    """
    if not is_over_hosts:
        return "async"
    return "sync_strict" if nodes >= 3 else "sync"


def hosts_spec(options: InitOptions) -> HostsSpec:
    """Return the hosts of the --host options; without any, only this machine, for testing.

    Raises:
        SpecError: the hosts cannot be parsed, or cannot form an etcd quorum.
    """
    hosts = parse_hosts(map(_resolve_context, options.hosts)) or (HostSpec("here", LOCAL_DOCKER, "127.0.0.1"),)
    port = 2379 if options.hosts else free_ports(2, 2379)
    return HostsSpec.of(hosts, etcd_port=port)


def check_config(config: str) -> None:
    """Check the new haop.toml before anything is written.

    Raises:
        Refused: it would not load.
    """
    try:
        ClusterSpec.from_toml(tomllib.loads(config), sidecar_kinds())
    except (SpecError, tomllib.TOMLDecodeError) as error:
        raise Refused(str(error), hint="see the allowed values with --help") from error


def name_from(folder: Path) -> str:
    """Return the cluster's name, from the folder's name; invalid characters become hyphens."""
    letters = "".join(c if c.isascii() and c.isalnum() else "-" for c in folder.name.lower()).strip("-")
    return letters[:31] if letters and letters[0].isalpha() else "cluster"


def free_ports(count: int, first: int) -> int:
    """Return the first of `count` consecutive free ports, from `first` on.

    Raises:
        Refused: there are none.
    """
    while first + count <= 65535:
        taken = [port for port in range(first, first + count) if port_holder(port)]
        if not taken:
            return first
        first = taken[-1] + 1
    raise Refused("no free ports", hint="choose a lower port: --first-port")


def _check_database(name: str) -> None:
    """Refuse a name for a new database that needs quotes, or is postgres.

    `haop.toml` accepts more names, for adopted databases.
    """
    hint = "choose another name: --database"
    if not re.fullmatch(r"[a-z_][a-z0-9_]{0,62}", name):
        rule = "a-z, 0-9 and _, starting with a letter, at most 63"
        raise Refused(f"database.name: expected a name ({rule}), not {name!r}", hint=hint)
    if name == "postgres":
        raise Refused("database.name: 'postgres' is reserved by PostgreSQL", hint=hint)


def _resolve_context(host: str) -> str:
    """Replace the name of a Docker context, which only this machine knows, by its address."""
    named = re.search(r"(?<==)context:([^,]*)", host)
    return host.replace(named[0], ssh.of_context(named[1])) if named else host


def _nodes(options: InitOptions, hosts: HostsSpec) -> tuple[NodeSpec, ...]:
    """Return the nodes: on consecutive ports on one machine, or spread evenly over several hosts."""
    if len(hosts.machines) <= 1:
        first = options.first_port or free_ports(options.nodes, 5432)
        host = hosts.machines[0].name if hosts else None
        return tuple(NodeSpec(f"db{i + 1}", first + i, host=host) for i in range(options.nodes))
    names, first = [host.name for host in hosts.machines], options.first_port or 5432
    return tuple(
        NodeSpec(f"db{i + 1}", first + i // len(names), host=names[i % len(names)]) for i in range(options.nodes)
    )


def _sidecars(runtime: str, endpoint: ProxySpec | None) -> dict[str, Sidecar]:
    sidecars = (
        kind.default_for_new_cluster(lambda port: free_ports(1, port), endpoint)
        for kind in sidecar_kinds()
        if issubclass(kind, InNewCluster) and runtime in kind.runtimes
    )
    return {sidecar.name: sidecar for sidecar in sidecars if sidecar}


def _installed_major(options: InitOptions) -> int:
    """Return the chosen major version, or the newest that is installed; an unreleased one only if it is alone."""
    majors = sorted({installation.major for installation in installations(options.bindir)}, reverse=True)
    if not majors:
        hint = f"install it (Debian: apt-get install postgresql; {INSTALL_WHEEL}), or use --pg-bindir"
        raise Refused("PostgreSQL is not installed on this machine", hint=hint)
    if options.postgres and options.postgres not in majors:
        raise Refused(
            f"PostgreSQL {options.postgres} is not installed on this machine; installed: {', '.join(map(str, majors))}",
            hint=f"use --postgres {majors[0]}, or name its folder with --pg-bindir",
        )
    if not (known := [major for major in majors if major in POSTGRES_VERSIONS]):
        hint = f"install one of these (Debian: apt-get install postgresql-N; {INSTALL_WHEEL}), or use --pg-bindir"
        raise Refused(f"PostgreSQL {majors[0]} is installed on this machine; haop runs {SUPPORTED}", hint=hint)
    return options.postgres or known[0]


def _write_new(folder: Path, files: dict[str, str]) -> None:
    """Create a project's files, and remove them again on an error.

    `haop.toml` is written last, so that an interrupted init does not leave a project.
    """
    written: list[Path] = []
    try:
        for name in sorted(files, key=lambda name: name == CONFIG):
            if name == ".gitignore" and (folder / name).exists():
                continue
            mode = 0o600 if name == ".env" else 0o644
            descriptor = os.open(folder / name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
            written.append(folder / name)
            with os.fdopen(descriptor, "w", encoding="utf-8") as file:
                file.write(files[name])
                file.flush()
                os.fsync(descriptor)
        sync_folder(folder)
    except OSError:
        for path in written:
            path.unlink()
        raise


@dataclass(frozen=True, slots=True)
class RuntimeChoice:
    """A runtime, and the reason for it."""

    runtime: str
    reason: str


def choose_runtime() -> RuntimeChoice:
    """Choose the runtime compose if Docker and Compose v2 work, else local."""
    from haop.clients.docker import compose, engine  # noqa: PLC0415 - takes 150 ms; only needed to query Docker

    try:
        with closing(engine.connect()) as client:
            version = client.version()["Version"]
        compose.check_version()
    except Refused as problem:
        return RuntimeChoice("local", f"{problem.message}; to run on Docker Compose: --runtime compose")
    return RuntimeChoice("compose", f"Docker {version} is running; to run without containers: --runtime local")


def runs_only_in_containers() -> bool:
    """Return whether Docker Compose works here, while no PostgreSQL that haop runs is installed."""
    try:
        _installed_major(InitOptions())
    except Refused:
        return choose_runtime().runtime == "compose"
    return False


def newest_image(major: int | None) -> int:
    """Return `major` if given; else the newest PostgreSQL version, preferring those with a local image."""
    if major:
        return major
    from haop.clients.docker import engine  # noqa: PLC0415 - see above

    try:
        with closing(engine.connect()) as client:
            tags = {tag for image in client.images() for tag in image["RepoTags"] or []}
    except HaopError:
        tags = set()
    return next((n for n in reversed(POSTGRES_VERSIONS) if f"postgres:{n}" in tags), POSTGRES_VERSIONS[-1])


def _new_endpoint(first_node: int) -> ProxySpec:
    """Return an endpoint on free ports, as far from the first node's port as its default port is from 5432."""
    port = free_ports(2, first_node + PORT - 5432)
    return ProxySpec(port=port, replica_port=port + 1)
