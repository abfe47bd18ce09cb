"""A stack exposes no secret, and its containers have only the privileges that they need."""

import os
import re
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import dotenv
import psycopg
import pytest
import redis

from haop.clients.postgres.connection import probe_startup
from haop.core.cluster import Cluster
from haop.core.operations import render
from haop.core.operations.init import InitOptions, initialise
from haop.errors import HaopError
from haop.model.config.spec import NODES_AT_LEAST, NODES_AT_MOST
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop, wheel
from tests.core.compose import stacks


def with_special_passwords(made: Cluster) -> Cluster:
    support.add_special_characters(made.project.root)
    return stacks.loaded(made.project.root)


@pytest.fixture(scope="module")
def shop() -> Iterator[Cluster]:
    """The default stack: two nodes and Redis."""
    with (
        support.folder() as where,
        stacks.up_and_running(where / "shop", with_special_passwords, redis=True) as cluster,
    ):
        yield cluster


def secret_values(cluster: Cluster) -> dict[str, str]:
    values = dotenv.dotenv_values(cluster.project.root / ".env")
    # Strip the special characters at the end, which would appear escaped.
    found = {
        key: value.removesuffix(support.SPECIAL_CHARACTERS)
        for key, value in values.items()
        if value and key.endswith("_PASSWORD")
    }
    assert len(found) == 6
    keys = (cluster.project.dot_haop / "tls").glob("*.key")
    return found | {path.name: path.read_text().splitlines()[1] for path in keys}


def for_each_service(read_service: Callable[[Cluster, str], str]) -> Callable[[Cluster], str]:
    return lambda cluster: "\n".join(read_service(cluster, service) for service in stacks.services(cluster))


USERS = {"db1": "postgres", "db2": "postgres", "redis": "redis"}
SHOWN: dict[str, tuple[Callable[[Cluster], str], str]] = {
    # each place that could leak a secret, and a word that proves that its output was read
    "inspect": (
        for_each_service(lambda c, name: stacks.docker("inspect", stacks.container(c, name))),
        "com.docker.compose",
    ),
    "config": (lambda c: stacks.compose(c, "config"), "replication"),
    "logs": (for_each_service(stacks.log), "ready to accept connections"),
    "environment": (
        for_each_service(lambda c, name: stacks.execute(c, name, f"cat {stacks.SERVER}/environ", user=USERS[name])),
        "POSTGRES_PASSWORD_FILE=",
    ),
    "processes": (
        for_each_service(lambda c, name: stacks.docker("top", stacks.container(c, name), "-eo", "pid,args")),
        "redis-server",
    ),
    "stack": (
        lambda c: "\n".join(path.read_text() for path in c.project.stack.rglob("*") if path.is_file()),
        "services:",
    ),
    "image": (
        for_each_service(lambda c, name: stacks.docker("history", "--no-trunc", stacks.inspect(c, name)["Image"])),
        "ENTRYPOINT",
    ),
}


@pytest.mark.parametrize("where", SHOWN)
@pytest.mark.ci
def test_no_secret_is_shown_by_docker(shop: Cluster, where: str) -> None:
    read, word = SHOWN[where]
    output = read(shop)
    assert word in output
    assert [key for key, value in secret_values(shop).items() if value in output] == []


@pytest.mark.parametrize(("command", "word"), [
    (("logs",), "database system is ready"), (("status", "--json"), "healthy"), (("status",), "healthy"),
    (("events",), "done"), (("events", "--json"), "done"), (("render", "--check"), "up to date"),
], ids=["logs", "status-json", "status", "events", "events-json", "render"])  # fmt: skip
def test_no_secret_is_shown_by_haop(shop: Cluster, haop: Haop, command: tuple[str, ...], word: str) -> None:
    done = haop("-C", str(shop.project.root), *command)
    assert word in done.out
    assert [key for key, value in secret_values(shop).items() if value in done.out + done.err] == []


def test_secrets_folder_is_private(shop: Cluster) -> None:
    secrets = shop.project.dot_haop / "secrets"
    folders = [path for path in secrets.iterdir() if path.is_dir()]
    for folder in (secrets, *folders):
        assert folder.stat().st_mode & 0o777 == 0o700, folder
    # `haop init` created these.
    assert {path.name for path in folders} == {"db1", "db2", "endpoint", "endpoint-replica", "guard", "redis"}
    files = {*secrets.iterdir(), shop.project.records / "secrets" / "superuser_password"} - {*folders}
    assert {path.stat().st_mode & 0o777 for path in files} == {0o600}


def test_secrets_in_containers_are_private_and_on_tmpfs(shop: Cluster) -> None:
    for node in stacks.nodes(shop):
        listed = stacks.execute(shop, node, "stat -c '%a %U %n' /run/haop/secrets/*").splitlines()
        assert len(listed) >= 6
        others = [line for line in listed if not line.startswith("600 postgres ")]
        assert others == ["600 root /run/haop/secrets/environment.started"]  # only haop reads that file
        assert stacks.execute(shop, node, "stat -f -c %T /run/haop/secrets").strip() == "tmpfs"
        assert stacks.execute(shop, node, "stat -c '%a %U' /run/haop/secrets").strip() == "755 root"
    assert stacks.execute(shop, "redis", "stat -c '%a %U' /dev/shm/redis.conf").strip() == "600 redis"


# --- psql, dsn


def test_psql_runs_in_container_if_host_has_none(shop: Cluster, folder: Path) -> None:
    """The host has Docker but no PostgreSQL client. No password is exposed during the session or left behind."""
    for program in ("docker", "sh"):
        (folder / program).symlink_to(str(shutil.which(program)))
    environment = {**os.environ, "PATH": str(folder)}

    def psql(*arguments: str, stdin: str = "") -> support.CommandResult:
        return stacks.haop_subprocess(shop.project.root, "psql", *arguments, input=stdin, env=environment)

    of_this = "FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
    ask = f"SELECT current_user, current_database(), pg_is_in_recovery(), ssl {of_this}"
    assert psql("--superuser", "-c", ask, "--", "-At").out == "postgres|shop|f|t\n"
    assert psql("--standby", "--", "-Atq", stdin=f"{ask};\n").out == "shop|shop|t|t\n"
    assert (
        psql("db1", "--superuser", "-c", "\\connect - shop", "-c", "SELECT current_user", "--", "-Atq").out == "shop\n"
    )
    failed = psql("-c", "SELECT pear")
    assert failed.code == 1
    assert 'column "pear" does not exist' in failed.err
    with subprocess.Popen(
        (sys.executable, "-m", "haop", "psql", "-c", "SELECT pg_sleep(250), 'haop'"),
        cwd=shop.project.root,
        env=environment,
        stdout=subprocess.DEVNULL,
    ) as sleeping:
        asleep = "SELECT pid FROM pg_stat_activity WHERE query LIKE 'SELECT pg_sleep(250%'"
        wait_until(lambda: support.sql(shop, "db1", asleep), deadline=60, waiting_for="psql to sleep")
        shown = "\n".join(read(shop) for read, _ in SHOWN.values())
        shown += "".join(p.read_text() for p in Path("/proc").glob("[0-9]*/cmdline") if p.exists())
        support.sql(shop, "db1", asleep.replace("SELECT pid", "SELECT pg_terminate_backend(pid)", 1))
    assert sleeping.returncode == 1
    assert [key for key, value in secret_values(shop).items() if value in shown] == []
    assert "psql." not in stacks.execute(shop, "db1", "ls -a /dev/shm")


@pytest.mark.parametrize(("options", "standby"), [((), "f"), (("--read",), "t")], ids=["write", "read"])
def test_dsn_from_network_connects_inside_the_network(
    shop: Cluster, haop: Haop, options: tuple[str, ...], standby: str
) -> None:
    done = haop("-C", str(shop.project.root), "dsn", "--from", "network", *options)
    assert "@db1:5432,db2:5432/shop?" in done.out
    assert "mount .haop/tls/ca.crt" in done.err
    ask = "SELECT current_user, pg_is_in_recovery(), ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
    script = f"PGPASSWORD=$(cat /run/secrets/owner_password) psql '{done.out.strip()}' -Atc '{ask}'"
    assert stacks.execute(shop, "db2", script) == f"shop|{standby}|t\n"


ASYNCPG = """
import asyncio, asyncpg, ssl, sys

strict = ssl.create_default_context(cafile="/run/secrets/ca.crt")
assert strict.verify_flags & ssl.VERIFY_X509_STRICT, sys.version

async def main():
    for more in ({}, {"ssl": strict}):
        connection = await asyncpg.connect(**more)
        print(*await connection.fetchrow(sys.argv[1]))
        await connection.close()

asyncio.run(main())
"""


def test_asyncpg_connects_with_strict_x509_verification(shop: Cluster, haop: Haop, folder: Path) -> None:
    """asyncpg rejected the certificates of early haop versions; it has its own TLS code and DSN parser."""
    with zipfile.ZipFile(wheel("asyncpg", "3.15", folder)) as archive:
        archive.extractall(folder)
    (folder / "ask.py").write_text(ASYNCPG)
    output = haop("-C", str(shop.project.root), "dsn", "--from", "network", "--format", "env", "--show-password")
    (folder / "dsn").write_text(output.out)
    ask = "SELECT current_user, pg_is_in_recovery(), ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
    answers = stacks.docker(
        "run",
        "--rm",
        "--network",
        shop.project.spec.name,
        "--volume",
        f"{folder}:/client:ro",
        "--volume",
        f"{shop.project.dot_haop / 'tls' / 'ca.crt'}:/run/secrets/ca.crt:ro",
        "python:3.15-slim",
        "sh",
        "-c",
        f'set -a; . /client/dsn; exec python3 /client/ask.py "{ask}"',
    )
    assert answers.splitlines() == ["shop False True"] * 2


# --- compose.yaml


OPTIONS = """
[compose]
image = "postgres:18"
memory = "1g"
cpus = 1.5
shm_size = "300m"
init_scripts = "initdb.d"

[redis]
enabled = {redis}
image = "redis:7"
port = 7001
"""
WEB = """
[web]
image = "haop-test-web"
port = 7002
listens_on = 8000
command = ["python3", "app.py", "--price=$5", "it's \\"quoted\\""]
secrets = "{secrets}"
[web.environment]
PRICE = "5"
DEBUG = true
TOKEN = "${{POSTGRES_PASSWORD}}"
"""


@pytest.mark.parametrize(
    ("nodes", "redis", "web"),
    [(NODES_AT_LEAST, "false", ""), (3, "true", "files"), (3, "false", "env"), (NODES_AT_MOST, "true", "env")],
)
def test_compose_accepts_what_is_rendered_with_every_key_set(folder: Path, nodes: int, redis: str, web: str) -> None:
    root = initialise(folder / "shop", InitOptions(runtime="compose", nodes=nodes, first_port=20000)).project.root
    toml = (root / "haop.toml").read_text().partition("\n[compose]")[0] + OPTIONS.format(redis=redis)
    (root / "haop.toml").write_text(toml + (WEB.format(secrets=web) if web else ""))
    cluster = stacks.loaded(root)
    render.refresh(cluster)
    assert stacks.compose(cluster, "config", "--quiet") == "", "no warning either"
    services = stacks.compose(cluster, "config", "--services").split()
    assert sorted(services) == sorted([*stacks.services(cluster), "haop_apply"])


# --- An attacker with the privileges of postgres in a container


def test_root_follows_no_symlink_planted_by_postgres(shop: Cluster) -> None:
    """Root writes secrets and deletes WAL kept from a rewind; a compromised server must not redirect either."""
    before = stacks.execute(shop, "db1", "cat /etc/passwd")
    planted = "ln -s /etc/passwd /run/haop/secrets/.new; ln -s /etc/passwd /run/haop/secrets/health_passfile.new"
    stacks.try_docker("exec", "--user", "postgres", stacks.container(shop, "db1"), "sh", "-c", planted)
    stacks.execute(shop, "db1", "sh /etc/haop/node.sh secrets", user="root")
    containers = support.containers(shop).data
    kept = containers._kept
    stacks.execute(shop, "db1", f"rm -rf {kept}; ln -s /etc {kept}", user="postgres")
    try:
        with suppress(HaopError):
            containers.discard("db1", ["passwd"])
        assert stacks.execute(shop, "db1", "cat /etc/passwd") == before
    finally:
        stacks.execute(shop, "db1", f"rm {kept}", user="postgres")


def test_redis_client_cannot_disable_authentication(shop: Cluster) -> None:
    """Nor can the client disable persistence or shut Redis down."""
    port, password = shop.project.spec.sidecars["redis"].port, shop.secrets.values["REDIS_PASSWORD"]
    with redis.Redis(port=port) as stranger, pytest.raises(redis.exceptions.AuthenticationError):
        stranger.ping()
    with redis.Redis(port=port, password=password) as client:
        assert client.set("a", 1)
        for refused in (
            "CONFIG SET requirepass x",
            "CONFIG SET appendonly no",
            "ACL SETUSER default nopass",
            "SHUTDOWN",
        ):
            with pytest.raises(redis.exceptions.NoPermissionError):
                client.execute_command(*refused.split())
        assert client.flushdb(), "as django-redis clears its cache"


def test_client_without_tls_is_refused_with_require_tls(shop: Cluster) -> None:
    assert shop.project.spec.require_tls, "as haop init writes it for containers"
    endpoint, login = shop.runtime.endpoint(support.primary_of(shop)), shop.accounts.application
    with pytest.raises(psycopg.OperationalError, match="no encryption"):
        psycopg.connect(
            host=endpoint.host,
            port=endpoint.port,
            user=login.user,
            password=login.password,
            dbname=login.database,
            sslmode="disable",
        )
    # The readiness probe works without TLS.
    word = probe_startup(endpoint, login.user, login.database)
    assert word
    assert word.accepts_clients


# --- Hardening


@pytest.mark.ci
def test_containers_have_minimal_capabilities(shop: Cluster) -> None:
    for service in stacks.services(shop):
        host = stacks.inspect(shop, service)["HostConfig"]
        assert host["CapDrop"] == ["ALL"]
        added = {"CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "SETGID", "SETUID"} if service != "redis" else set()
        assert {name.removeprefix("CAP_") for name in host["CapAdd"] or []} == added
        assert host["SecurityOpt"] == ["no-new-privileges:true"]
        assert not host["Privileged"]
        assert ("/run/haop" in host.get("Tmpfs", {})) == (service != "redis")


@pytest.mark.ci
def test_servers_do_not_run_as_root(shop: Cluster) -> None:
    for service, user in USERS.items():
        assert stacks.execute(shop, service, f"stat -c %U {stacks.SERVER}").strip() == user
        assert re.search(r"CapEff:\s*0+$", stacks.execute(shop, service, f"cat {stacks.SERVER}/status"), re.MULTILINE)


@pytest.mark.ci
def test_orphan_that_fails_or_is_killed_does_not_crash_the_server(shop: Cluster) -> None:
    """Such as the child of a health check that Docker has killed, or of a user's `docker exec`."""
    with support.connect(shop, "db1", shop.accounts.admin) as session:
        orphans = "(sh -c 'sleep 0.2; exit 2' &); (sh -c 'sleep 0.2; kill -9 $$' &); sleep 1"
        stacks.execute(shop, "db1", orphans)
        assert session.execute("SELECT 1").fetchall() == [(1,)]


def test_only_named_volumes_are_writable(shop: Cluster) -> None:
    name = shop.project.spec.name
    for service in stacks.services(shop):
        mounts = {each["Name"] for each in stacks.inspect(shop, service)["Mounts"] if each["RW"]}
        assert mounts == {f"{name}_{service}", *(() if service == "redis" else (f"{name}_cluster",))}


def test_restart_policy_stop_signal_and_log_rotation(shop: Cluster) -> None:
    for service in stacks.services(shop):
        found = stacks.inspect(shop, service)
        assert found["HostConfig"]["RestartPolicy"]["Name"] == "unless-stopped"
        assert found["HostConfig"]["LogConfig"] == {
            "Type": "json-file",
            "Config": {"max-size": "10m", "max-file": "5"},
        }
        assert found["Config"]["Labels"]["io.haop.cluster"] == shop.project.spec.name
        if service != "redis":
            assert found["Config"]["StopSignal"] == "SIGINT"
            assert found["Config"]["StopTimeout"] == 120


@pytest.mark.ci
def test_ports_are_published_only_on_loopback(shop: Cluster) -> None:
    ports = {node.name: ("5432/tcp", node.port) for node in shop.project.spec.nodes}
    ports |= {name: ("6379/tcp", addon.port) for name, addon in shop.project.spec.sidecars.items()}
    assert "redis" in ports
    for service, (inside, outside) in ports.items():
        bound = stacks.inspect(shop, service)["NetworkSettings"]["Ports"]
        assert {port: to for port, to in bound.items() if to} == {
            inside: [{"HostIp": "127.0.0.1", "HostPort": str(outside)}]
        }


def test_the_replication_network_is_internal_and_only_nodes_are_on_it(shop: Cluster) -> None:
    name = shop.project.spec.name
    internal = '{{.Internal}} {{index .Labels "io.haop.cluster"}}'
    assert stacks.docker("network", "inspect", "--format", internal, f"{name}-replication").split() == ["true", name]
    assert stacks.docker("network", "inspect", "--format", internal, name).split() == ["false", name]
    for service in stacks.services(shop):
        attached = set(stacks.inspect(shop, service)["NetworkSettings"]["Networks"])
        assert attached == ({name} if service == "redis" else {name, f"{name}-replication"})
    for volume in ("db1", "db2", "cluster", "redis"):
        label = stacks.docker(
            "volume", "inspect", "--format", '{{index .Labels "io.haop.cluster"}}', f"{name}_{volume}"
        )
        assert label.strip() == name
