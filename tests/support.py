"""Real clusters for tests: small, quick, and removed afterwards."""

import itertools
import os
import random
import re
import shutil
import tempfile
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path, PurePosixPath

import psycopg
import pytest
from psycopg.sql import Literal

from haop.agent import maintenance
from haop.clients.postgres.binaries import installation, installations
from haop.clients.postgres.connection import Login, connected
from haop.core.cluster import Cluster
from haop.core.engines.base import Promotion, ignore_event
from haop.core.engines.streaming.engine import StreamingEngine
from haop.core.engines.streaming.failover import Failover, PromotionPolicy
from haop.core.operations import status
from haop.core.operations.init import InitOptions, initialise
from haop.core.operations.up import up
from haop.core.project import load
from haop.core.runtimes.compose.runtime import ComposeRuntime
from haop.core.runtimes.hosts.runtime import HostsRuntime
from haop.core.runtimes.local import data, preflight
from haop.core.runtimes.local.processes import port_holder
from haop.core.runtimes.local.runtime import LocalRuntime
from haop.core.state.records.failover import OPEN_LOSSES
from haop.errors import CommandFailed, DeadlineExceeded
from haop.guard import process
from haop.model.config.sections import image_layout
from haop.model.config.spec import POSTGRES_VERSIONS
from haop.model.health import Health
from haop.model.promotion import AcceptedLoss
from haop.system.privileges import RunAs
from haop.system.programs import run
from haop.system.progress import NO_PROGRESS, NoProgress
from haop.system.waiting import wait_until

Quiet = NoProgress  # progress steps that print nothing
# Tests do not need to survive a power cut of this machine.
QUICK = {"fsync": "off", "max_wal_size": "64MB", "min_wal_size": "32MB", "shared_buffers": "16MB"}

_COUNT = itertools.count(1)


def installed_majors() -> list[int]:
    """The supported PostgreSQL major versions that are installed."""
    return sorted({found.major for found in installations() if found.major in POSTGRES_VERSIONS})


def runnable_bindir(major: int, run_as: RunAs, folder: Path) -> Path:
    """A bindir that the user can run: the installed one, or a copy below `folder`."""
    found = installation(major, None)
    return found.bindir if _can_run(found.bindir, run_as) else preflight.copy_package(found, folder)


def needs_a_copy(major: int) -> bool:
    """Whether the servers' user cannot run that PostgreSQL in place, for example below root's home."""
    return not _can_run(installation(major, None).bindir, preflight.choose_user(None, Path("/nonexistent")))


def _can_run(bindir: Path, run_as: RunAs) -> bool:
    try:
        run((str(bindir / "postgres"), "--version"), run_as=run_as, cwd=Path("/"))
    except CommandFailed:
        return False
    return True


_handed_out: deque[int] = deque(maxlen=400)  # a long run needs more ports than a worker has
_RANDOM = random.SystemRandom()  # unseeded: with SEED each test would start with the previous test's ports


def free_ports(count: int, lowest: int = 20000, span: int = 1500) -> int:
    """The first of `count` consecutive free ports, below the kernel's ephemeral range.

    No port is returned again soon: a stopped server's port is free, but clients may still connect to it. Parallel test
    workers have separate ranges, because time passes between the check and the use of a port.
    """
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0")[2:]) % 8
    for _ in range(200):
        first = lowest + worker * span + _RANDOM.randrange(span - count)
        ports = range(first, first + count)
        if set(_handed_out).isdisjoint(ports) and not any(port_holder(port) for port in ports):
            _handed_out.extend(ports)
            return first
    raise AssertionError("no free ports")


@contextmanager
def folder() -> Iterator[Path]:
    """A temporary folder that any user can enter (pytest's own cannot be)."""
    path = Path(tempfile.mkdtemp(prefix=f"haop-test-{os.getpid()}-"))
    path.chmod(0o755)
    try:
        yield path
    finally:
        shutil.rmtree(path, ignore_errors=True)


def compose_images() -> set[str]:
    """The tags of the local Docker images.

    Raises:
        Refused: Docker or Compose is unavailable.
    """
    from haop.clients.docker import compose, engine

    client = engine.connect()
    compose.check_version()
    tags = {str(tag) for image in client.images() for tag in image["RepoTags"] or []}
    client.close()
    return tags


def make_project(
    where: Path,
    *,
    runtime: str = "local",
    redis: bool = False,
    endpoint: bool = False,
    nodes: int = 2,
    postgres: int | None = None,
    durability: str | None = "async",
    parameters: Mapping[str, str] | None = None,
    guard: bool = False,
    service: bool | None = None,
    salvage: bool = True,
    hosts: Sequence[str] = (),
    bindir: Path | None = None,
) -> Cluster:
    """A project with quick settings, on free ports; not started. Without a guard, nothing is repaired automatically.

    On Compose the guard is a service, unless `service` says otherwise, or else HAOP_TEST_GUARD=process.

    With the runtime "hosts" and no `hosts`, all nodes are on this machine, in its own network. Patroni listens 2576
    above each node: both are below the ports of all other tests.
    """
    # Container and network names are global to the machine; SEED would give two clusters the same number.
    name = "shop" if runtime == "local" else f"shop-{os.getpid()}-{next(_COUNT)}"
    first = free_ports(nodes, 11000, 250) if runtime == "hosts" else free_ports(nodes + 1)
    init_options = InitOptions(
        name=name,
        nodes=nodes,
        postgres=postgres or (PATRONI_POSTGRES if runtime == "hosts" else None),
        durability=durability,
        database="shop",
        runtime=runtime,
        hosts=tuple(hosts),
        engine="patroni" if runtime == "hosts" else "streaming",
        first_port=None if hosts else first,
        bindir=str(bindir) if bindir else None,
    )
    root = initialise(where, init_options).project.root
    config = root / "haop.toml"
    # A drill's verdict must not depend on how busy this machine is.
    text = re.sub(r'^(write|read)_recovery = "[^"]*"', r'\1_recovery = "60s"', config.read_text(), flags=re.MULTILINE)
    if runtime == "hosts" and not hosts:
        text = with_free_port_of_etcd(text)
    # In containers, parameters cost an extra start, which checks that PostgreSQL accepts them.
    settings = {**(QUICK if runtime == "local" else {}), **(parameters or {})}
    lines = "".join(f'{key} = "{value}"\n' for key, value in settings.items())
    section = "[local]" if runtime == "local" else "[compose]"
    text = text.replace(f"\n{section}", f"{lines}\n{section}")
    for section, wanted in (("guard", guard), ("redis", redis)):
        text = re.sub(rf"(?ms)^(\[{section}\].*?enabled = )(true|false)", rf"\g<1>{str(wanted).lower()}", text, count=1)
    text = re.sub(r"(?ms)^(# )?\[endpoint\].*?\n\n", endpoint_table(runtime) if endpoint else "", text)
    text = re.sub(r"^metrics = \d+", "# metrics = 0", text, flags=re.MULTILINE)  # two guards may have chosen one port
    if not (os.environ.get("HAOP_TEST_GUARD") != "process" if service is None else service):
        text = text.replace("# service = true ", "service = false  ")
    if not salvage:
        text = text.replace("# salvage = true ", "salvage = false ")
    config.write_text(re.sub(r"^port = \d+ +# published.*", f"port = {first + nodes}", text, flags=re.MULTILINE))
    return Cluster.of(load(root))


def haproxy() -> str:
    """The path of HAProxy; skips if it is missing."""
    if not (path := shutil.which("haproxy", path="/usr/sbin:/usr/bin")):
        is_required = "haproxy" in os.environ.get("HAOP_REQUIRE", "").split(",")
        (pytest.fail if is_required else pytest.skip)("haproxy is not on this machine")
    return path


def endpoint_table(runtime: str) -> str:
    """The `[endpoint]` table for `haop.toml`; skips if HAProxy is missing."""
    if runtime == "local":
        haproxy()
    return f"[endpoint]\nport = {free_ports(2)}\n\n"


def with_free_port_of_etcd(config: str) -> str:
    """The text of `haop.toml` with free ports for the etcd members."""
    return re.sub(r"(?ms)(^\[etcd\].*?^port = )\d+", rf"\g<1>{free_ports(2)}", config)


PATRONI_POSTGRES = 17  # one image for all tests: each takes half a minute to build
# Characters that are special in password files, URLs, redis.conf and connection strings.
SPECIAL_CHARACTERS = ":\\@/%\\:"


def add_special_characters(root: Path) -> None:
    """Append characters that need escaping to each password in `.env`."""
    env = root / ".env"
    env.write_text(re.sub(r"(?m)^\w+_PASSWORD=.*$", lambda line: line[0] + SPECIAL_CHARACTERS, env.read_text()))


@contextmanager
def replaced_text(path: Path, text: str) -> Iterator[None]:
    """Give a file another text during the block."""
    before = path.read_text()
    assert text != before
    path.write_text(text)
    try:
        yield
    finally:
        path.write_text(before)


@contextmanager
def locked_out(cluster: Cluster) -> Iterator[None]:
    """During the block every node rejects haop's password, as after an ALTER ROLE by hand."""
    admin = cluster.accounts.admin
    with ExitStack() as opened:
        links = {
            each.name: opened.enter_context(connect(cluster, each.name, admin)) for each in cluster.project.spec.nodes
        }
        primary = links[primary_of(cluster)]

        def nodes_agree() -> bool:
            query = "SELECT rolpassword FROM pg_authid WHERE rolname = current_user"
            return len({link.execute(query).fetchone() for link in links.values()}) == 1

        def set_password(password: str) -> None:
            primary.execute(f"ALTER ROLE CURRENT_USER PASSWORD {Literal(password).as_string()}".encode())
            wait_until(nodes_agree, deadline=30, waiting_for="the standbys to replay the password")

        try:
            set_password("another")
            yield
        finally:
            set_password(cluster.secrets.admin_password)


class StopNodeAtStep(NoProgress):
    """Stops a node during `up`, as a late stop request from a command that was just killed would."""

    def __init__(self, cluster: Cluster, step: str, node: str | None = None) -> None:
        """Stop `node`, or a standby, when the step with that title begins."""
        self._cluster = cluster
        self._step = step
        self._node = node
        self.stopped = ""

    def step(self, title: str) -> AbstractContextManager[Callable[[str], None]]:
        """Stop the node, the first time only."""
        if self._step in title and not self.stopped:
            self.stopped = self._node or standby_of(self._cluster)
            self._cluster.runtime.stop(self.stopped)
        return super().step(title)


def _use_cheap_scram(cluster: Cluster) -> None:
    """Use one SCRAM iteration instead of 4096, which would take a sixth of the tests' CPU time."""
    if cluster.project.spec.postgres >= 16:
        with connected(cluster.runtime.endpoint(primary_of(cluster)), cluster.accounts.admin) as link:
            link.execute("SET synchronous_commit = local")
            link.execute("SET scram_iterations = 1")
            link.execute(
                f"ALTER ROLE postgres PASSWORD {Literal(cluster.secrets.postgres_password).as_string()}".encode()
            )


@contextmanager
def running(cluster: Cluster) -> Iterator[Cluster]:
    """Start and verify the cluster. Its logs are printed on failure, and its processes are killed afterwards."""
    try:
        up(cluster, Quiet())
        _use_cheap_scram(cluster)
        yield cluster
    except BaseException:
        print_logs(cluster)
        raise
    finally:
        destroy(cluster)


def destroy(cluster: Cluster) -> None:
    """Kill every process of the cluster, its guard first; remove its containers and volumes."""
    process.stop(cluster.project)
    crash(cluster)
    if cluster.project.spec.deployment.in_containers:
        cluster.runtime.down(volumes=True, report=lambda _: None)
        return
    for node in cluster.project.spec.nodes:
        data.release(cluster.project.dot_haop / "local" / node.name / "data", local(cluster).run_as)


def crash(cluster: Cluster) -> None:
    """Kill every process of the cluster, as a power cut would."""
    spec = cluster.project.spec
    for name in (*spec.sidecars, *(node.name for node in spec.nodes)):
        cluster.runtime.resume(name)
        cluster.runtime.kill(name)


def applied_file(cluster: Cluster, name: str) -> Path:
    """The copy of a file of `stack/` that the nodes use."""
    folder = cluster.project.dot_haop / "applied" / "stack"
    if cluster.deployment.in_containers:
        volume = cluster.runtime.containers("db1").client.inspect_volume(f"{cluster.project.spec.name}_haop_stack")
        folder = Path(volume["Mountpoint"])
    return folder / ".current" / name


def write_fence_marker(cluster: Cluster, node: str, word: str) -> None:
    """Write the marker that a fence or an interrupted rewind leaves. In a volume, the one that haop wrote is root's."""
    run_shell_on_node(cluster, node, f'rm -f "$PGDATA.fence"; echo {word} >"$PGDATA.fence"')


def run_shell_on_node(cluster: Cluster, node: str, script: str) -> str:
    """Run a shell script as the servers' user, with PGDATA set, bypassing haop; returns its output."""
    if isinstance(cluster.runtime, LocalRuntime):
        environment = {
            "PGDATA": str(cluster.project.dot_haop / "local" / node / "data"),
            "PATH": f"{cluster.runtime._bindir}:{os.environ['PATH']}",
        }
        run_as = cluster.runtime.run_as
        return run(("sh", "-euc", script), run_as=run_as, environment=environment, cwd=Path("/")).stdout
    runtime, spec = cluster.runtime, cluster.project.spec
    found = runtime.containers(node) if isinstance(runtime, HostsRuntime) else containers(cluster).stack.containers
    argv = (
        "docker",
        "run",
        "--rm",
        "--network",
        "none",
        "--volumes-from",
        found.id(node),
        "--user",
        "postgres",
        "--env",
        f"PGDATA={image_layout(spec.postgres).data}",
        "--entrypoint",
        "sh",
        f"postgres:{spec.postgres}",
        "-euc",
        script,
    )
    return run(argv).stdout


@contextmanager
def started_outside_haop(cluster: Cluster, node: str) -> Iterator[None]:
    """Start PostgreSQL on a fenced node's data, bypassing haop. It runs until haop or the test stops it."""
    before = """
        sed -i "/^include 'FENCED by haop/d" "$PGDATA/postgresql.auto.conf"
        rm -f "$PGDATA/FENCED.txt" "$PGDATA/postmaster.pid"
    """
    if isinstance(cluster.runtime, LocalRuntime):
        # A server that is killed while it starts can leave postmaster.opts empty.
        start = """
            [ ! -s "$PGDATA/postmaster.opts" ] || cp "$PGDATA/postmaster.opts" "$PGDATA.opts"
            eval "set -- $(cat "$PGDATA.opts")"
            setsid "$@" </dev/null >"$PGDATA.log" 2>&1 &
        """
        run_shell_on_node(cluster, node, before + start)
        yield  # destroying the cluster stops this server
        return
    compose, name = containers(cluster), f"by-hand-{os.getpid()}-{next(_COUNT)}"
    argv = (
        "docker",
        "run",
        "--detach",
        "--name",
        name,
        "--network",
        "none",
        "--volumes-from",
        compose.stack.containers.id(node),
        "--user",
        "postgres",
        "--env",
        f"PGDATA={compose.stack.data}",
        "--entrypoint",
        "sh",
        f"postgres:{cluster.project.spec.postgres}",
        "-euc",
        f'{before}\nexec postgres -D "$PGDATA"',
    )
    run(argv)
    try:
        yield
    finally:
        run(("docker", "rm", "--force", name))


def chown_to_server_user(cluster: Cluster) -> None:
    """Give the files that a test has created in the nodes' folders to the servers' user, as haop does."""
    home, run_as = cluster.project.dot_haop / "local", local(cluster).run_as
    for path in (home, *home.rglob("*")):
        os.chown(path, run_as.uid, run_as.gid, follow_symlinks=False)


def delete_data(cluster: Cluster, node: str) -> None:
    """Delete a stopped node's data directory and its fence marker."""
    run_shell_on_node(cluster, node, 'rm -rf "$PGDATA" "$PGDATA.fence"')
    assert not streaming(cluster).data.has_file(node, PurePosixPath("PG_VERSION"))


def local(cluster: Cluster) -> LocalRuntime:
    """The cluster's runtime, asserted to be the local one."""
    assert isinstance(cluster.runtime, LocalRuntime)
    return cluster.runtime


def containers(cluster: Cluster) -> ComposeRuntime:
    """The cluster's runtime, asserted to be Compose."""
    assert isinstance(cluster.runtime, ComposeRuntime)
    return cluster.runtime


def print_logs(cluster: Cluster) -> None:
    """Print the tail of each node's log, preceded by the node script's earlier messages."""
    spec = cluster.project.spec
    sidecars = [name for name, sidecar in spec.sidecars.items() if sidecar.logs_as_node]
    for name in (*(node.name for node in spec.nodes), *sidecars):
        lines = [
            f"{line.at:%H:%M:%S.%f} {line.level} {line.message}"
            for line in cluster.runtime.logs([name], follow=False, since=None)
        ]
        earlier = [line for line in lines[:-40] if " haop: " in line]
        print(f"--- {name}", *earlier, "...", *lines[-40:], sep="\n")


def sql(
    cluster: Cluster, node: str, statement: str, *, database: str = "postgres", answer_seconds: float = 30
) -> list[tuple[object, ...]]:
    """Run a statement on a node as haop's superuser; the rows, if it has any."""
    admin = cluster.accounts.admin
    login = Login(user=admin.user, password=admin.password, database=database, ca=admin.ca)
    with connected(cluster.runtime.endpoint(node), login, answer_seconds=answer_seconds) as connection:
        cursor = connection.execute(statement.encode())
        return cursor.fetchall() if cursor.description is not None else []  # a row may have no columns


def connect(cluster: Cluster, node: str, login: Login) -> psycopg.Connection[tuple[object, ...]]:
    """A plain connection to one node, as any client would open it; not in haop's own database."""
    if login.database == maintenance.DATABASE:
        login = replace(login, database="postgres")
    endpoint = cluster.runtime.endpoint(node)
    return psycopg.connect(
        host=endpoint.host, port=endpoint.port, autocommit=True, connect_timeout=2, **login.parameters()
    )


def streaming(cluster: Cluster) -> StreamingEngine:
    """The cluster's engine, asserted to be the streaming one."""
    assert isinstance(cluster.engine, StreamingEngine)
    return cluster.engine


def promote_without_salvage(cluster: Cluster) -> Promotion:
    """Fail over, and leave the WAL that only the dead primary has on its disk, and acknowledge that loss."""
    policy = PromotionPolicy(salvage=False, accept=AcceptedLoss.LOSS)
    done = Failover(streaming(cluster), None, policy).run(NO_PROGRESS, ignore_event)
    OPEN_LOSSES.remove(cluster.project)
    return done


def primary_of(cluster: Cluster) -> str:
    """The name of the only primary."""
    primary = cluster.engine.observe().primary
    assert primary, "the cluster has no primary, or two"
    return primary.name


def standby_of(cluster: Cluster) -> str:
    """The name of the first standby."""
    return cluster.engine.observe().standbys[0].name


def await_health(cluster: Cluster, deadline: float = 30) -> None:
    """Wait until the cluster is healthy: a single observation may meet a server that is slow to answer."""
    found: list[status.Assessment] = []

    def is_healthy() -> bool:
        found.append(status.observe(cluster))
        return found[-1].health is Health.HEALTHY

    try:
        wait_until(is_healthy, deadline=deadline, pause=0.2, waiting_for="health")
    except DeadlineExceeded:
        raise AssertionError(found[-1].findings) from None


def cut_stream(cluster: Cluster, standby: str) -> None:
    """Stop the standby's WAL receiver; the standby keeps running."""
    sql(cluster, standby, "ALTER SYSTEM SET primary_conninfo = ''")
    sql(cluster, standby, "SELECT pg_reload_conf()")
    no_receiver = "SELECT 1 WHERE NOT EXISTS (SELECT FROM pg_stat_wal_receiver)"
    wait_until(lambda: sql(cluster, standby, no_receiver), deadline=20, waiting_for=f"{standby}'s stream to end")


def processes_in(where: Path) -> list[str]:
    """Command lines of living processes that name a path below `where`."""
    found = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit() and int(entry.name) != os.getpid():
            try:
                command = (entry / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
            except OSError:
                continue
            if str(where) in command:
                found.append(command)
    return found


@dataclass(frozen=True)
class CommandResult:
    """The exit code and the output of a command."""

    code: int
    out: str
    err: str


def bytes_read() -> int:
    """The bytes that this process has read so far, from files and other sources."""
    try:
        counters = dict(line.split(": ") for line in Path("/proc/self/io").read_text().splitlines())
    except OSError:
        pytest.skip("this system does not count what a process reads")
    return int(counters["rchar"])


def allow_slow_drills(project: Path) -> None:
    """Lengthen the objectives, so that no verdict depends on the load of the machine. No write may be lost."""
    config = project / "haop.toml"
    config.write_text(re.sub(r'(?m)^(write|read)_recovery = "[^"]*"', r'\1_recovery = "60s"', config.read_text()))
