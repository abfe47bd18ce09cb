"""Bad input: one clear message, exit 2, and nothing changed."""

import errno
import os
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil
import pytest
import typer.main

from haop.cli.app import app
from haop.clients.postgres.binaries import Installation, installation
from haop.core.cluster import Cluster
from haop.core.project import load, lost_folders
from haop.core.runtimes.local import preflight
from haop.model.config.spec import POSTGRES_VERSIONS
from haop.system.waiting import wait_until
from tests import support
from tests.cli.refusals import Refusals, edit, snapshot
from tests.conftest import Haop
from tests.disks import unmount

AS_ROOT = os.geteuid() == 0


@pytest.fixture
def refused(haop: Haop, folder: Path) -> Refusals:
    return Refusals(haop, folder)


@pytest.fixture
def shop(haop: Haop, folder: Path) -> Path:
    """A project on the local runtime that was never started."""
    done = haop("init", "shop", "--runtime", "local", "--first-port", str(support.free_ports(2)))
    assert done.code == 0, done.err
    return folder / "shop"


@pytest.fixture
def stack(haop: Haop, folder: Path) -> Path:
    """A project on the Compose runtime that was never started. Refusing bad input needs no Docker."""
    done = haop("init", "stack", "--runtime", "compose", "--first-port", str(support.free_ports(2)))
    assert done.code == 0, done.err
    return folder / "stack"


def every_command() -> list[tuple[str, ...]]:
    def walk(command: Any, path: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
        if hasattr(command, "commands"):
            for name, child in command.commands.items():
                yield from walk(child, (*path, name))
        else:
            yield path

    return list(walk(typer.main.get_command(app), ()))


NEED_A_PROJECT = [
    path
    for path in every_command()
    if path[0] not in {"init", "join", "protect", "adopt", "follow", "demo", "explain", "list", "version"}
]


# --- haop.toml


@pytest.mark.quick
@pytest.mark.parametrize("command", NEED_A_PROJECT, ids=" ".join)
def test_command_outside_a_project_is_refused(refused: Refusals, command: tuple[str, ...]) -> None:
    more = {
        ("rejoin",): ("db1",),
        ("rebuild",): ("db1",),
        ("drill", "show"): ("last",),
        ("drill", "run"): ("kill",),
        ("undo",): ("0/1",),
        ("restore", "rows"): ("orders", "--where", "id = 1"),
        ("restore", "table"): ("orders", "--latest"),
        ("restore", "file"): ("uploads",),
        ("restore", "machine"): ("--production",),
        ("restore-point",): ("before",),
        ("copy",): ("../staging",),
        ("backup", "keep"): ("20260131T030000Z",),
        ("backup", "unkeep"): ("20260131T030000Z",),
    }.get(command, ())
    refused(*command, *more, says=("no haop.toml in", "or its parent folders", "haop list"))


@pytest.mark.quick
def test_folder_of_a_plain_stack_leads_to_its_protection(refused: Refusals, folder: Path) -> None:
    (folder / "compose.yaml").write_text("services: {}\n")
    assert refused("status", says=()).endswith("\nhint:  to back this stack up: haop protect\n")


@pytest.mark.quick
def test_cluster_beside_a_compose_file_has_not_lost_its_folder(refused: Refusals, folder: Path, monkeypatch) -> None:
    (folder / "compose.yaml").write_text("services: {}\n")
    support.make_project(folder / "shop")
    started = lost_folders.KnownCluster("shop", folder / "shop", is_protected=False)
    monkeypatch.setattr(lost_folders, "clusters_of", lambda _: [started])
    refused("status", says=("change to the project's folder: cd ",))


@pytest.mark.quick
def test_move_without_a_folder_asks_for_the_hosts_too(haop: Haop, folder: Path) -> None:
    support.make_project(folder / "shop")
    done = haop("-C", "shop", "move", "--dry-run")
    assert (done.code, "three hosts" in done.err) == (2, True), done


@pytest.mark.quick
def test_subfolder_of_an_adopted_application_leads_to_its_folder(refused: Refusals, folder: Path) -> None:
    for name in ("compose.yaml", "src/main.py", "app-ha/haop.toml", "app-ha/stack/endpoint/client.sh"):
        file = folder / "app" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
    refused("-C", "app/src", "status", says=("change to the application's folder: cd ",))


@pytest.mark.quick
def test_missing_project_folder_is_refused(refused: Refusals) -> None:
    refused("-C", "nowhere", "status", says=("folder nowhere does not exist",))


@pytest.mark.quick
def test_toml_syntax_error_names_file_and_line(refused: Refusals, shop: Path) -> None:
    edit(shop / "haop.toml", "^postgres = .*", "postgres = = 18")
    line = next(i for i, text in enumerate((shop / "haop.toml").read_text().splitlines(), 1) if "= =" in text)
    refused("-C", "shop", "up", says=(f"{shop}/haop.toml", f"line {line}"))


@pytest.mark.quick
@pytest.mark.parametrize(
    ("old", "new", "says"),
    [
        ("^postgres = .*", "", ("cluster.postgres: missing", "one of 15, 16, 17, 18, 19")),
        ("^name = .*", "", ("cluster.name: missing",)),
        (r"^\[database\]\nname = .*\nowner.*", "", ("database: missing", "expected a table")),
        ("^postgres = .*", 'postgres = "new"', ("cluster.postgres: expected 15, 16, 17, 18 or 19, not 'new'",)),
        ("^postgres = .*", "postgres = 14", ("cluster.postgres: expected 15, 16, 17, 18 or 19, not 14",)),
        ("^durability = .*", 'durability = "often"', ("cluster.durability: expected async or sync, not 'often'",)),
        ("^runtime = .*", 'runtime = "moon"', ("cluster.runtime: expected", "not 'moon'")),
        ("^port = .*", 'port = "any"', ("nodes[0].port: expected a whole number from 1 to 65535, not 'any'",)),
        ("^port = .*", "port = 70000", ("nodes[0].port: expected", "not 70000")),
        ('^name = "db1"', 'name = "Db 1"', ("nodes[0].name: expected a name", "not 'Db 1'")),
        ("^owner = .*", 'owner = "public"', ("database.owner", "choose another")),
        ("^owner = .*", 'owner = "pg_shop"', ("database.owner", "choose another")),
        ("^owner = .*", 'owner = "replicator"', ("two roles are named 'replicator'",)),
        ("^write_recovery = .*", 'write_recovery = "soon"', ("objectives.write_recovery: expected a duration", "5s")),
        ("^lost_writes = .*", "lost_writes = -1", ("objectives.lost_writes: expected a whole number from 0",)),
        ("^durability = .*", 'durabilty = "sync"', ("cluster.durabilty: unknown key", "mean 'durability'?")),
        (r"^\[objectives\]", "[objectivs]", ("objectivs: unknown key", "mean 'objectives'?")),
        ('^name = "db2"', 'name = "db1"', ("nodes[1].name: 'db1' is already the name of nodes[0]",)),
        (
            r"^\[postgres.parameters\]",
            "[postgres.parameters]\nport = 1",
            ("postgres.parameters.port", "haop sets this itself"),
        ),
        (
            r"^\[postgres.parameters\]",
            "[postgres.parameters]\nx = [1]",
            ("postgres.parameters.x: expected a single-line string",),
        ),
    ],
)
def test_invalid_config_key_is_refused(
    refused: Refusals, shop: Path, old: str, new: str, says: tuple[str, ...]
) -> None:
    edit(shop / "haop.toml", old, new)
    refused("-C", "shop", "up", says=says)


@pytest.mark.quick
@pytest.mark.parametrize(
    ("old", "new", "says"),
    [
        (r"^\[compose\].*", '[compose]\nimage = "two words"', "compose.image: expected the name of an image such as"),
        (r"^\[compose\].*", '[compose]\nimage = ""', "compose.image: expected a non-empty string, not ''"),
        (r"^\[compose\].*", '[compose]\nmemory = "much"', "compose.memory: expected a size such as 512kB, 10MB or"),
        (r"^\[compose\].*", "[compose]\nmemory = 512", "compose.memory: expected a size such as"),
        (r"^\[compose\].*", '[compose]\nshm_size = "-1m"', "compose.shm_size: expected a size such as"),
        (r"^\[compose\].*", "[compose]\ncpus = 0", "compose.cpus: expected a number greater than 0, not 0"),
        (r"^\[compose\].*", '[compose]\ncpus = "x"', "compose.cpus: expected a number greater than 0, not 'x'"),
        (r"^\[compose\].*", "[compose]\ninit_scripts = 1", "compose.init_scripts: expected a non-empty string"),
        (r"^\[compose\].*", "[compose]\nmemroy = 1", "compose.memroy: unknown key; did you mean 'memory'?"),
        (r"^\[compose\].*", "[compos]", "compos: unknown key; did you mean 'compose'?"),
        (r"^\[redis\].*", "[[redis]]", "redis: expected a table"),
        (r"^\[guard\].*", "[guard]\nsalvages = true", "guard.salvages: unknown key; did you mean 'salvage'?"),
        ("^enabled = .*# `haop up`.*", "enabled = 1", "guard.enabled: expected true or false, not 1"),
        ("^enabled = .*# default.*", 'enabled = "may"', "redis.enabled: expected true or false, not 'may'"),
        ("^enabled = .*# default.*", "enabeld = true", "redis.enabeld: unknown key; did you mean 'enabled'?"),
        ("^image = .*", 'image = "Redis"', "redis.image: expected the name of an image such as"),
        (r"^port = \d+ +# published.*", "port = 0", "redis.port: expected a whole number from 1 to 65535, not 0"),
        (r"^# \[web\].*", '[web]\nimage = "a"\nbuild = "."', "web.image: expected image or build, not both"),
        (r"^# \[web\].*", '[web]\nimage = "a b"', "web.image: expected the name of an image such as"),
        (r"^# \[web\].*", '[web]\nimage = "a"\nport = "8o"', "web.port: expected a whole number from 1 to 65535"),
        (r"^# \[web\].*", '[web]\nimage = "a"\nlistens_on = 70000', "web.listens_on: expected a whole number from 1"),
        (r"^# \[web\].*", '[web]\nimage = "a"\ncommand = "run it"', "web.command: expected a list of strings such as"),
        (r"^# \[web\].*", '[web]\nimage = "a"\nsecrets = "none"', "web.secrets: expected files or env, not 'none'"),
        (r"^# \[web\].*", '[web]\nimage = "a"\nimages = "b"', "web.images: unknown key; did you mean 'image'?"),
        (r"^# \[web\].*", '[web]\nimage = "a"\nread_page = "x"', "web.read_page: expected a path such as /items/"),
        (r"^# \[web\].*", '[web]\nimage = "a"\nenvironment = "A=1"', "web.environment: expected a table"),
        (r"^# \[web\].*", '[web]\nimage = "a"\n[web.environment]\nA-B = 1', "web.environment.A-B: expected a variable"),
        (r"^# \[web\].*", '[web]\nimage = "a"\n[web.environment]\nA = [1]', "web.environment.A: expected a variable"),
        ('^name = "db2"', 'name = "redis"', "nodes[1].name: 'redis' is reserved"),
        ('^name = "db1"', 'name = "redis"', "nodes[0].name: 'redis' is reserved"),
        ('^name = "db1"', 'name = "db"', "nodes[0].name: 'db' is reserved"),
        ("^# listen = ", "listen = ", "endpoint.allow: with listen, name the networks"),
        ("^# allow = .*", 'allow = ["db"]', "endpoint.allow: expected IPv4 networks"),
        ('^name = "db2"', 'name = "cluster"', "nodes[1].name: 'cluster' is reserved"),
    ],
)  # fmt: skip
def test_invalid_compose_config_key_is_refused(refused: Refusals, stack: Path, old: str, new: str, says: str) -> None:
    edit(stack / "haop.toml", old, new)
    refused("-C", "stack", "render", says=(f"error: {stack}/haop.toml: {says}",))


@pytest.mark.quick
def test_sidecar_port_conflict_is_refused(refused: Refusals, stack: Path) -> None:
    spec, config = load(stack).spec, stack / "haop.toml"
    whole, node = config.read_text(), spec.nodes[1]
    edit(config, r"^port = \d+ +# published.*", f"port = {node.port}")
    refused("-C", "stack", "up", says=(f"haop.toml: redis.port: {node.port} is already the port of node 'db2'",))
    for port, holder in ((node.port, "node 'db2'"), (spec.sidecars["redis"].port, "[redis]")):
        config.write_text(whole)
        edit(config, r"^# \[web\].*", f'[web]\nimage = "a"\nport = {port}')
        refused("-C", "stack", "up", says=(f"haop.toml: web.port: {port} is already the port of {holder}",))


@pytest.mark.quick
@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("", 'web.url: expected a URL: with runtime = "local" haop does not run the application'),
        ('url = "127.0.0.1:8000"', "web.url: expected a scheme, a host and a port such as http://127.0.0.1:8000"),
        ('url = "http://a:b@host/"', "web.url: expected a scheme, a host and a port"),
        ('url = "http://h:port"', "web.url: expected a scheme, a host and a port"),
        ('url = "http://h:1/shop"', "web.url: expected a scheme, a host and a port"),
        ('url = "http://h:1"\nread_page = "/é"', "web.read_page: expected a path such as /items/"),
        ('url = "http://h:1"\nread_page = "items"', "web.read_page: expected a path such as /items/"),
        ('url = "http://h:1"\nwrite_page = 1', "web.write_page: expected a non-empty string"),
        ('url = "http://h:1"\nimage = "a"', "web.image: unknown key"),
    ],
)
def test_invalid_web_config_on_local_runtime_is_refused(refused: Refusals, shop: Path, text: str, says: str) -> None:
    with (shop / "haop.toml").open("a") as config:
        config.write(f"\n[web]\n{text}\n")
    refused("-C", "shop", "up", says=(f"error: {shop}/haop.toml: {says}",))


@pytest.mark.quick
@pytest.mark.parametrize("table", ["redis", "compose"])
def test_compose_only_tables_are_refused_on_local_runtime(refused: Refusals, shop: Path, table: str) -> None:
    with (shop / "haop.toml").open("a") as config:
        config.write(f"\n[{table}]\n")
    refused("-C", "shop", "up", says=(f'{shop}/haop.toml: {table}: only with runtime = "compose"', "not 'local'"))


@pytest.mark.quick
def test_missing_redis_password_is_refused(refused: Refusals, stack: Path) -> None:
    edit(stack / ".env", "^REDIS_PASSWORD=.*", "")
    refused("-C", "stack", "render", says=(f"{stack}/.env: REDIS_PASSWORD is missing or empty", "add REDIS_PASSWORD="))


@pytest.mark.quick
@pytest.mark.usefixtures("no_docker")
def test_unreachable_docker_is_reported(refused: Refusals, stack: Path) -> None:
    says = ("Docker does not answer at", "DOCKER_HOST is unix:///nonexistent.sock", "start Docker, or install it")
    refused("-C", "stack", "up", says=says)


@pytest.mark.quick
def test_duplicate_ports(refused: Refusals, shop: Path) -> None:
    port = load(shop).spec.nodes[0].port
    edit(shop / "haop.toml", f"^port = {port + 1}", f"port = {port}")
    refused("-C", "shop", "up", says=(f"nodes[1].port: {port} is already the port of node 'db1'",))


@pytest.mark.quick
@pytest.mark.parametrize(("setting", "says"), [
    ('shared_buffers = "lots"', ("shared_buffers", "lots")),
    ("max_conections = 200", ("max_conections",)),
    ("max_connections = -5", ("max_connections", "-5")),
])  # fmt: skip
def test_invalid_postgres_parameter_is_refused(
    refused: Refusals, shop: Path, setting: str, says: tuple[str, ...]
) -> None:
    edit(shop / "haop.toml", r"^\[postgres.parameters\].*", f"[postgres.parameters]\n{setting}")
    refused("-C", "shop", "up", says=("PostgreSQL rejects its settings", "haop.toml", *says))


# --- The machine


@pytest.mark.quick
def test_port_in_use_names_the_process(refused: Refusals, shop: Path) -> None:
    port = load(shop).spec.nodes[1].port
    with socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # after another cluster's connections there
        taken.bind(("127.0.0.1", port))
        taken.listen()
        refused("-C", "shop", "up", says=(f"port {port} of db2 is in use by process {os.getpid()} (",))


def missing_version() -> int:
    if missing := set(POSTGRES_VERSIONS) - set(support.installed_majors()):
        return max(missing)
    pytest.skip("every supported version of PostgreSQL is on this machine")


@pytest.mark.quick
def test_uninstalled_postgres_version_is_refused(refused: Refusals, shop: Path) -> None:
    wanted = missing_version()
    here = ", ".join(map(str, support.installed_majors()))
    asked = ("init", "new", "--runtime", "local", "--postgres", str(wanted))
    refused(*asked, says=(f"PostgreSQL {wanted} is not installed on this machine; installed: ",))
    edit(shop / "haop.toml", "^postgres = .*", f"postgres = {wanted}")
    refused("-C", "shop", "up", says=(f"PostgreSQL {wanted} is not installed on this machine; installed: {here}",))


@pytest.mark.quick
def test_bindir_without_postgres_binaries_is_refused(refused: Refusals, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("HAOP_PG_BINDIR", raising=False)
    asked = ("init", "new", "--runtime", "local", "--pg-bindir", "/proc")
    refused(*asked, says=("/proc does not have all of PostgreSQL's programs", "initdb"))


@pytest.mark.quick
def test_unwritable_folder_is_refused(refused: Refusals, folder: Path) -> None:
    (folder / "file").touch()
    refused("init", "file/deep/shop", says=("cannot write to", "Not a directory"))
    refused("init", "/proc/shop", says=("cannot write to /proc/shop",))


@pytest.mark.quick
def test_state_folder_without_write_permission_is_refused(refused: Refusals, shop: Path) -> None:
    if AS_ROOT:
        pytest.skip("root may write to every folder; a read-only file system is tried instead")
    (shop / ".haop").chmod(0o555)
    refused("-C", "shop", "up", says=("cannot write to", "check its owner"))


@pytest.mark.quick
@pytest.mark.parametrize("length", [300, 5000])
def test_too_long_folder_name_is_refused(refused: Refusals, length: int) -> None:
    refused("init", "x" * length, says=("File name too long",))
    refused("-C", "x" * length, "status", says=("File name too long",))


@pytest.mark.quick
def test_too_long_project_path_is_refused(haop: Haop, refused: Refusals, folder: Path) -> None:
    deep = "/".join(["x" * 200] * 5)
    refused("init", deep, says=("too long for PostgreSQL", "at most 900 bytes"))
    (folder / "shop").mkdir()
    assert haop("init", "shop", "--runtime", "local", "--first-port", str(support.free_ports(2))).code == 0
    (folder / deep).parent.mkdir(parents=True)
    (folder / "shop").rename(folder / deep)
    refused("-C", deep, "up", says=("too long for PostgreSQL", "at most 900 bytes"))


@pytest.mark.quick
def test_folder_inaccessible_to_server_user_is_refused(haop: Haop, refused: Refusals, folder: Path) -> None:
    if not AS_ROOT:
        pytest.skip("only root runs the servers as another user")
    (folder / "closed").mkdir(mode=0o700)
    assert haop("init", "closed/shop", "--runtime", "local", "--first-port", str(support.free_ports(2))).code == 0
    says = ("cannot enter", f"{folder}/closed (mode 700)", f"chmod o+x {folder}/closed")
    refused("-C", "closed/shop", "up", says=says)


@pytest.mark.quick
def test_unknown_server_user_is_refused(refused: Refusals, shop: Path) -> None:
    edit(shop / "haop.toml", r"^\[local\].*", '[local]\nuser = "nosuchuser"')
    refused("-C", "shop", "up", says=("local.user", "'nosuchuser'"))


@pytest.mark.quick
def test_root_as_server_user_is_refused(refused: Refusals, shop: Path) -> None:
    edit(shop / "haop.toml", r"^\[local\].*", '[local]\nuser = "root"')
    says = "PostgreSQL refuses to run as root" if AS_ROOT else "only root can run servers as another user"
    refused("-C", "shop", "up", says=("local.user", says))


@pytest.mark.quick
def test_data_directory_of_another_version_is_refused(refused: Refusals, shop: Path) -> None:
    (data := shop / ".haop" / "local" / "db2" / "data").mkdir(parents=True)
    (data / "PG_VERSION").write_text("13\n")
    refused("-C", "shop", "up", says=(f"{data} has data of PostgreSQL 13; haop.toml says", "set postgres = 13"))


@pytest.mark.quick
def test_data_directory_with_another_system_identifier_is_refused(refused: Refusals, shop: Path) -> None:
    local = shop / ".haop" / "local"
    (control := local / "db2" / "data" / "global" / "pg_control").parent.mkdir(parents=True)
    control.write_bytes(b"\1" + bytes(8191))
    (local / "db2" / "data" / "PG_VERSION").write_text(f"{load(shop).spec.postgres}\n")
    (local / "cluster").mkdir()
    (local / "cluster" / "system_identifier").write_text("7000000000000000000\n")
    refused("-C", "shop", "up", says=("belongs to another cluster (system identifier 1, not 7000000000000000000)",))


# --- .env


@pytest.mark.quick
def test_missing_env_file_is_refused(refused: Refusals, shop: Path) -> None:
    (shop / ".env").unlink()
    refused("-C", "shop", "up", says=(f"{shop}/.env: cannot be read (No such file", "restore it"))


@pytest.mark.quick
def test_missing_env_key_is_refused(refused: Refusals, shop: Path) -> None:
    edit(shop / ".env", "^REWIND_PASSWORD=", "REWIND_PASWORD=")
    refused("-C", "shop", "up", says=(f"{shop}/.env: REWIND_PASSWORD is missing", "did you mean 'REWIND_PASWORD'?"))


@pytest.mark.quick
def test_world_readable_env_file_is_refused(refused: Refusals, shop: Path) -> None:
    (shop / ".env").chmod(0o644)
    refused("-C", "shop", "status", says=("readable by others (mode 644)", f"chmod 600 {shop}/.env"))


# --- Command-line arguments


@pytest.mark.quick
def test_invalid_option_values_are_refused(refused: Refusals) -> None:
    refused("init", "new", "--nodes", "1", says=("--nodes", "2<=x<=9"))
    refused("init", "new", "--nodes", "10", says=("--nodes", "2<=x<=9"))
    refused("init", "new", "--postgres", "14", says=("--postgres", "15<=x<=19"))
    refused("init", "new", "--runtime", "moon", says=("--runtime", "'moon'", "compose", "local"))
    refused("init", "new", "--engine", "magic", says=("--engine", "'magic'", "streaming"))
    refused("init", "new", "--durability", "maybe", says=("--durability", "async", "sync"))
    refused("status", "--colour", says=("No such option",))
    refused("explode", says=("No such command 'explode'",))


@pytest.mark.quick
def test_invalid_init_options_write_nothing(refused: Refusals, folder: Path) -> None:
    refused("init", "new", "--name", "Bad Name", says=("cluster.name: expected a name", "not 'Bad Name'"))
    refused("init", "new", "--database", "my-db", says=("database.name: expected a name", "not 'my-db'"))
    refused("init", "new", "--database", "postgres", says=("database.name", "reserved by PostgreSQL"))
    refused("init", "new", "--first-port", "80", says=("--first-port", "1024<=x<=65500"))
    assert not (folder / "new").exists()


@pytest.mark.quick
def test_init_overwrites_nothing(refused: Refusals, folder: Path) -> None:
    (folder / "mine").mkdir()
    (folder / "mine" / ".env").write_text("PRECIOUS=1\n")
    refused("init", "mine", says=("already has a .env", "does not overwrite it"))


@pytest.mark.quick
@pytest.mark.parametrize(
    "command", [("logs", "--node", "db9"), ("failover", "--to", "db9"), ("rejoin", "db9")], ids=lambda words: words[0]
)
def test_unknown_node_is_refused(refused: Refusals, shop: Path, command: tuple[str, ...]) -> None:
    refused("-C", "shop", *command, says=("there is no node 'db9'", "nodes: db1, db2"))


@pytest.mark.quick
def test_invalid_since_duration_is_refused(refused: Refusals, shop: Path) -> None:
    refused("-C", "shop", "logs", "--since", "long ago?", says=("--since", "10 minutes ago", "'long ago?'"))


@pytest.mark.quick
def test_hand_edited_stack_file_is_not_overwritten(refused: Refusals, shop: Path) -> None:
    with (shop / "stack" / "postgresql.conf").open("a") as file:
        file.write("work_mem = '7MB'  # mine\n")
    for command in ("render", "up"):
        error = refused("-C", "shop", command, says=("stack/postgresql.conf was edited by hand", "haop.toml"))
        assert "-work_mem = '7MB'  # mine" in error


@pytest.mark.quick
def test_down_with_volumes_needs_confirmation(haop: Haop, refused: Refusals, shop: Path) -> None:
    (data := shop / ".haop" / "local" / "db1").mkdir(parents=True)
    refused("-C", "shop", "down", "--volumes", says=("Delete all data of cluster 'shop'", "not a terminal", "--yes"))
    assert data.exists()
    assert haop("-C", "shop", "down", "--volumes", "--yes").code == 0
    assert not data.exists()


# --- On a running cluster. Local runtime only: the messages are the same, and it starts in a second


@pytest.fixture(scope="module")
def live() -> Iterator[Cluster]:
    with support.folder() as where, support.running(support.make_project(where / "shop")) as cluster:
        yield cluster


@pytest.fixture
def on_live(haop: Haop, live: Cluster) -> Iterator[Callable[..., support.CommandResult]]:
    """Runs commands in the running project, whose haop.toml and .env are restored afterwards."""
    kept = {path: path.read_text() for path in (live.project.root / "haop.toml", live.project.root / ".env")}
    yield lambda *words: haop("-C", str(live.project.root), *words)
    for path, text in kept.items():
        path.write_text(text)


def test_wrong_password_is_reported_and_blocks_failover(on_live: Haop, live: Cluster) -> None:
    with support.locked_out(live):
        found = on_live("status")
        assert found.code == 3, "the primary is still running"
        assert found.out.count("the server rejects the password in .env") >= 2
        before = snapshot(live.project.root)
        refused = on_live("failover", "--yes")
        assert refused.code == 2
        assert "is running as primary, but refuses haop's connections" in refused.err
        assert snapshot(live.project.root) == before
    edit(live.project.root / ".env", "^POSTGRES_PASSWORD=.*", "POSTGRES_PASSWORD=wrong")
    found = on_live("status")
    assert (found.code, "not applied: POSTGRES_PASSWORD" in " ".join(found.out.split())) == (0, True), found


def test_invalid_parameter_leaves_running_cluster_unchanged(on_live: Haop, haop: Haop, live: Cluster) -> None:
    root = live.project.root
    edit(root / "haop.toml", r"^\[postgres.parameters\].*", '[postgres.parameters]\nwork_mem = "much"')
    Refusals(haop, root)("-C", str(root), "up", says=("PostgreSQL rejects its settings", "work_mem"))


def test_failover_and_rejoin_refuse_a_live_primary(haop: Haop, live: Cluster) -> None:
    root = live.project.root
    refused = Refusals(haop, root)
    refused("-C", str(root), "failover", "--yes", says=("db1 is primary and answers", "haop drill failover"))
    refused("-C", str(root), "rejoin", "db1", says=("db1 is the primary",))
    assert support.primary_of(live) == "db1"


def test_drill_needs_confirmation(haop: Haop, live: Cluster) -> None:
    root = live.project.root
    Refusals(haop, root)("-C", str(root), "drill", "failover", says=("Drill 'kill' on db1", "not a terminal", "--yes"))


def test_servers_started_by_root_run_as_another_user(haop: Haop, live: Cluster) -> None:
    if not AS_ROOT:
        pytest.skip("only root runs the servers as another user")
    done = haop("-C", str(live.project.root), "up")
    assert done.code == 0
    assert f"running as root: servers run as user '{support.local(live).run_as.name}'" in done.err
    pid = int((live.project.dot_haop / "local" / "db1" / "data" / "postmaster.pid").read_text().splitlines()[0])
    assert Path(f"/proc/{pid}").stat().st_uid == support.local(live).run_as.uid != 0


# --- A full or read-only disk under a local project; tests/core/compose has the same for a volume


def mount(*arguments: str) -> None:
    done = subprocess.run(["mount", *arguments], capture_output=True, text=True, check=False)
    if done.returncode:
        pytest.skip(f"cannot mount a small file system here: {done.stderr.strip()}")


@pytest.fixture
def newest() -> Installation:
    return installation(support.installed_majors()[-1])


@pytest.fixture
def disk(folder: Path, newest: Installation, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[str], Path]]:
    """Mounts a tmpfs of the given size; a second call resizes it."""
    if not AS_ROOT:
        pytest.skip("only root can mount a small file system")
    if newest.wheel:  # else haop may have to copy PostgreSQL onto the disk, which would fill it
        monkeypatch.setenv("HAOP_PG_BINDIR", str(preflight.copy_package(newest, folder)))
    where = folder / "disk"
    where.mkdir()

    def sized(size: str) -> Path:
        mount(
            *(("-o", f"remount,size={size}") if where.is_mount() else ("-t", "tmpfs", "-o", f"mode=755,size={size}")),
            *(() if where.is_mount() else ("tmpfs",)),
            str(where),
        )
        return where

    try:
        yield sized
    finally:
        if where.is_mount():
            if (where / "shop" / "haop.toml").exists():
                support.destroy(Cluster.of(load(where / "shop")))
            unmount(where)


def fill(where: Path) -> Path:
    """Fill the file system."""
    filler = where / "filler"
    with filler.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(2**16))
        except OSError:
            pass
    return filler


def nodes_in(where: Path) -> set[str]:
    """The nodes that have processes in that folder."""
    found = set()
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            if str(where) in " ".join(process.cmdline()):
                found.add(process.environ().get("HAOP_NODE", "nobody's"))
    return found


@pytest.mark.parametrize("size", ["30m", "64m"], ids=["initialising", "cloning"])
def test_full_disk_during_up_is_reported_and_recoverable(haop: Haop, disk: Callable[[str], Path], size: str) -> None:
    where = disk(size)
    support.make_project(where / "shop")
    done = haop("-C", "disk/shop", "up")
    assert done.code == 1, done.err
    errors = [line for line in done.err.splitlines() if line.startswith("error: ")]
    assert len(errors) == 1
    assert "No space left on device" in errors[0]
    staying = {"db1"} if size != "30m" else set()  # a complete primary, if it fitted, and its log writer
    wait_until(lambda: nodes_in(where) <= staying, deadline=20, waiting_for="what haop up started to end")
    disk("500m")
    again = haop("-C", "disk/shop", "up")
    assert again.code == 0, again.err
    assert haop("-C", "disk/shop", "status").code == 0


def test_full_disk_stops_init_and_up_cleanly(haop: Haop, disk: Callable[[str], Path]) -> None:
    where = disk("300m")
    support.make_project(where / "shop")
    filler = fill(where)
    refused = haop("init", "disk/second")
    assert refused.code == 2, refused.err
    assert "No space left on device" in refused.err
    assert not (where / "second").exists()
    done = haop("-C", "disk/shop", "up")
    assert done.code == 1
    assert "error: No space left on device" in done.err
    assert "make room on the disk" in done.err
    assert not support.processes_in(where)
    filler.unlink()
    assert haop("-C", "disk/shop", "up").code == 0


def test_full_disk_leaves_no_partial_copy_of_postgres(newest: Installation, disk: Callable[[str], Path]) -> None:
    if not newest.wheel:
        pytest.skip("this machine's newest PostgreSQL is not a wheel, and is never copied")
    where = disk("10m")
    with pytest.raises(OSError, match="No space left on device") as full:
        preflight.copy_package(newest, where)
    assert full.value.errno == errno.ENOSPC
    assert list(where.iterdir()) == []


def test_read_only_disk_is_refused(refused: Refusals, disk: Callable[[str], Path]) -> None:
    where = disk("300m")
    support.make_project(where / "shop")
    mount("-o", "remount,ro", str(where))
    refused("-C", "disk/shop", "up", says=("cannot write to", "read-only"))
    refused("init", "disk/second", says=("cannot write to", "Read-only file system"))


@pytest.mark.quick
@pytest.mark.parametrize("time", ["99999999999h", "soon"])
def test_invalid_guard_pause_duration_is_refused(refused: Refusals, shop: Path, time: str) -> None:
    refused("-C", "shop", "guard", "pause", "--for", time, says=("--for", time))
