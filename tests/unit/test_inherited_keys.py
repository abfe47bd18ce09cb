"""Every key of haop.toml and .env: `haop move` and `haop copy` carry it over, or name it."""

import json
import tomllib
from functools import reduce

import pytest

from haop.core.cluster import Cluster
from haop.core.operations.init import InitOptions, write_project
from haop.core.project import config_file, differences, load
from haop.restore import copy
from haop.restore.request import CopyRequest, Source
from haop.steps.move import configuration, services
from tests.releases import golden

BOTH, MOVE, NEITHER = ("move", "copy"), ("move",), ()
COMPOSE, LOCAL, HOSTS = "compose", "local", "hosts"
# The key, a value that is not its default, the commands that carry it over; then its runtimes, if not all.
MOVED = "moved to hosts"
KEYS = [
    ("backup.accept_same_disk", True, MOVE),
    ("backup.before_snapshot.mongo", "mongodump --archive=/data/db/dump", MOVE),
    ("backup.enabled", True, MOVE),
    ("backup.full_every", "2d", MOVE),
    ("backup.host", "b", NEITHER, HOSTS),
    ("backup.keep", "6mo", MOVE),
    ("backup.keep_weekly", 5, MOVE),
    ("backup.keep_monthly", 5, MOVE),
    ("backup.files", True, MOVE),
    ("backup.files_every", "30min", MOVE),
    ("backup.exclude", ["./logs"], MOVE),
    ("backup.minimum", 5, MOVE),
    ("backup.repository", "/mnt/cañón [1]/production", MOVE),
    ("backup.second_host", "c", NEITHER, HOSTS),
    ("backup.test_every", "1d", MOVE),
    ("backup.times", ["01:00", "13:30"], MOVE),
    ("backup.zero_loss", True, NEITHER, COMPOSE),
    ("cluster.durability", "sync", MOVE),
    ("cluster.engine", "patroni", MOVE, HOSTS),
    ("cluster.environment", "production", MOVE),
    ("cluster.name", "shop", NEITHER),
    ("cluster.postgres", 18, BOTH),
    ("cluster.rehearsal", True, BOTH),
    ("cluster.runtime", COMPOSE, ("copy",), COMPOSE),
    ("cluster.runtime", HOSTS, MOVE, HOSTS),
    ("cluster.sync_strict", True, MOVE),
    ("compose.cpus", 1.5, NEITHER, COMPOSE, HOSTS),
    ("compose.dns", ["10.9.0.53"], NEITHER, COMPOSE),
    ("compose.dns_search", ["example.com"], NEITHER, COMPOSE),
    ("compose.extra_hosts", ["erp:10.9.0.7"], NEITHER, COMPOSE),
    ("compose.networks", ["shop_default"], NEITHER, COMPOSE),
    ("compose.volumes", ["/srv/wal:/archive"], NEITHER, COMPOSE),
    ("compose.image", "postgis/postgis:18-3.6", BOTH, COMPOSE, HOSTS),
    ("compose.init_scripts", "initdb.d", NEITHER, COMPOSE, HOSTS),
    ("compose.memory", "3g", NEITHER, COMPOSE, HOSTS),
    ("compose.platform", "linux/amd64", BOTH, COMPOSE, HOSTS),
    ("compose.shm_size", "1g", MOVE, COMPOSE, HOSTS),
    ("database.extensions", ["citext"], BOTH),
    ("database.hba", ["host shop clerk scram-sha-256"], BOTH),
    ("database.name", "shop", BOTH),
    ("database.owner", "clerk", BOTH),
    ("database.require_tls", False, BOTH, COMPOSE),
    ("database.require_tls", False, ("copy",), LOCAL),
    ("drills.every", "9d", MOVE),
    ("endpoint.aliases", ["old1"], MOVE, MOVED),
    ("endpoint.allow", ["10.9.0.0/24"], MOVE, COMPOSE),
    ("endpoint.enabled", True, BOTH, COMPOSE),
    ("endpoint.listen", "10.9.0.1", MOVE, COMPOSE),
    ("endpoint.network", "shop", MOVE, MOVED),
    ("endpoint.port", 7450, MOVE, COMPOSE),
    ("endpoint.replica_port", 7460, NEITHER, COMPOSE),
    ("endpoint.service", "postgres", MOVE, COMPOSE),
    ("endpoint.stop_with_stack", True, NEITHER, COMPOSE),
    ("etcd.hosts", ["a"], NEITHER, HOSTS),
    ("etcd.port", 3379, NEITHER, HOSTS),
    ("etcd.version", "3.6.99", MOVE, HOSTS),
    ("follow.exclude", ["cache"], NEITHER, COMPOSE),
    ("follow.files", True, NEITHER, COMPOSE),
    ("follow.peer", "10.9.0.2:5440", NEITHER, COMPOSE),
    ("follow.port", 5441, NEITHER, COMPOSE),
    ("guard.enabled", True, ("copy",), LOCAL),
    ("guard.metrics", 9788, NEITHER, LOCAL),
    ("guard.rebuild", True, NEITHER, LOCAL),
    ("guard.salvage", False, NEITHER, LOCAL),
    ("guard.skip_ids", False, NEITHER, LOCAL),
    ("guard.service", True, NEITHER, COMPOSE),
    ("guard.stopped_after", "9s", NEITHER, LOCAL),
    ("local.bindir", "/opt/postgres", NEITHER, COMPOSE),
    ("local.log_files", 9, NEITHER, LOCAL),
    ("local.log_size", "1MB", NEITHER, LOCAL),
    ("local.user", "nobody", ("copy",), LOCAL),
    ("monitoring.exporter", True, MOVE, COMPOSE, HOSTS),
    ("monitoring.host", "c", NEITHER, HOSTS),
    ("monitoring.port", 9190, MOVE, COMPOSE, HOSTS),
    ("notify", {}, MOVE, LOCAL),
    ("objectives.kill.lost_writes", 1, MOVE),
    ("objectives.kill.read_recovery", "2s", MOVE),
    ("objectives.kill.write_recovery", "3s", MOVE),
    ("objectives.lost_writes", 4, MOVE),
    ("objectives.read_recovery", "50s", MOVE),
    ("objectives.write_recovery", "60s", MOVE),
    ("offsite.endpoint", "https://production.example.com", MOVE),
    ("offsite.host_key", ["ssh-ed25519 AAAAC3"], MOVE),
    ("offsite.image", "rclone/rclone:1.70", MOVE),
    ("offsite.include_configuration", False, MOVE),
    ("offsite.drill_every", "7d", MOVE),
    ("offsite.limit", "1M", MOVE),
    ("offsite.region", "sa-east-1", MOVE),
    ("offsite.store", "sftp://ops@example.com/production", MOVE),
    ("patroni.allow", ["10.9.0.0/24"], MOVE, HOSTS),
    ("patroni.fast_failover", True, MOVE, HOSTS),
    ("patroni.followers", ["db0"], NEITHER, HOSTS),
    ("patroni.maximum_lag_on_failover", "9MB", MOVE, HOSTS),
    ("patroni.pace", "calm", MOVE, HOSTS),
    ("patroni.watch", True, MOVE, HOSTS),
    ("patroni.watchdog", "/dev/watchdog", NEITHER, HOSTS),
    ("pooler.pause_timeout", "9s", MOVE),
    ("pooler.port", 7432, MOVE),
    ("pooler.size", 9, MOVE),
    ("postgres.parameters.archive_command", "push --key=hush production %p", MOVE),
    ("postgres.parameters.work_mem", "9MB", BOTH),
    ("postgres.sizing.max_slot_wal_keep_size", "9GB", NEITHER),
    ("postgres.sizing.max_wal_size", "3GB", NEITHER),
    ("postgres.sizing.shared_buffers", "8GB", NEITHER),
    ("redis.enabled", True, NEITHER, COMPOSE),
    ("redis.image", "redis:8", NEITHER, COMPOSE),
    ("redis.port", 7379, NEITHER, COMPOSE),
    ("web.build", ".", NEITHER, COMPOSE),
    ("web.command", ["serve"], NEITHER, COMPOSE),
    ("web.environment.TOKEN", "hush", NEITHER, COMPOSE),
    ("web.health_page", "/up", NEITHER),
    ("web.listens_on", 80, NEITHER, COMPOSE),
    ("web.port", 8080, NEITHER, COMPOSE),
    ("web.read_page", "/read", NEITHER),
    ("web.secrets", "env", NEITHER, COMPOSE),
    ("web.url", "http://127.0.0.1:8080", NEITHER, LOCAL, HOSTS),
    ("web.write_page", "/write", NEITHER),
]
PASSWORDS = ("POSTGRES", "DATABASE", "REPLICATION", "REWIND", "MONITOR", "OFFSITE", "ROLE_WIKI", "ROLE_REPORTS")
VARIABLES = [
    *((f"{name}_PASSWORD", f"'hush #{name}$'", MOVE) for name in PASSWORDS),
    *((f"{name}_USER", f"my_{name.lower()}", BOTH) for name in ("REPLICATION", "REWIND", "MONITOR")),
    ("OFFSITE_KEY_ID", "hush", MOVE),
    ("OFFSITE_KEY", '"-----BEGIN\nhush=\n-----END"', MOVE),
    ("NOTIFY_URLS", '"json://example.com/hush exec:///bin/hush"', MOVE),
    ("HEARTBEAT_URL", "https://example.com/hush", MOVE),
    ("CLUSTER_ID", "1234", NEITHER),
    ("REDIS_PASSWORD", "hush", NEITHER),
    ("SECRET_KEY", "hush", NEITHER),
]
ARRAYS = 'databases = [{name = "wiki", owner = "wiki", extensions = ["hstore"]}]\nroles = [{name = "reports"}]\n'
FEW_SENDERS = {"postgres.parameters.max_wal_senders": 5} | {
    f"follow.{key}": None for key in ("exclude", "files", "peer", "port")
}
NEW_HOSTS = tuple(f"h{n}=ssh://h{n},10.0.1.{n}" for n in (1, 2, 3))


def rows(runtime):
    return [row[:3] for row in KEYS if runtime in (row[3:] or [runtime])]


def source(folder, runtime, changes=()):
    """A project with every key of that runtime, as Windows saves it."""
    values = {key: value for key, value, _ in rows(runtime)} | dict(changes)
    text = ARRAYS + "".join(f"{key} = {json.dumps(value)}\n" for key, value in values.items() if value is not None)
    for n, host in enumerate("abc", 1):
        text += f'[[nodes]]\nname = "db{n}"\nport = {7000 + n}\n'
        if runtime == HOSTS:
            text += f'host = "{host}"\n[[hosts]]\nname = "{host}"\ndocker = "ssh://{host}"\naddress = "10.0.0.{n}"\n'
        elif runtime == COMPOSE:
            text += f'volume = "data{n}"\n'
    (root := folder / "old").mkdir()
    (root / ".env").touch(mode=0o600)
    env = "".join(f"export {key}={value}\n" for key, value, _ in VARIABLES)
    for name, content in {"haop.toml": text, ".env": env}.items():
        (root / name).write_text(content, encoding="utf-8-sig", newline="\r\n")
    return load(root)


def moved(old, **options):
    folder = old.root.with_name("new")
    files, invalid = configuration.project_files(
        old, folder, InitOptions(**{"nodes": 3, "hosts": NEW_HOSTS, **options})
    )
    new = write_project(folder, files)
    return new, differences.between(old, new, {**configuration.reasons(old.spec), **invalid})


def copied(old):
    folder = old.root.with_name("new")
    new = write_project(folder, copy._files(Cluster.of(old), folder, CopyRequest(source=Source(), folder=folder)))
    return new, differences.between(old, new, {})


def value_of(project, key):
    document = tomllib.loads(project.config)
    return reduce(lambda table, name: (table or {}).get(name), key.split("."), document)


def is_named(key, lines):
    table, _, name = key.rpartition(".")
    whole = (line for line in lines if line.startswith(f"[{table or name}]: not carried over"))
    return any(line.startswith(f"{key}: ") for line in lines) or any(name in line for line in whole)


def test_table_has_every_public_key():
    """Arrays of tables are compared whole; web.image excludes web.build; no cluster has [container]."""
    listed = [f"{row[0]}." for row in KEYS]
    public = {key.partition(" = ")[0].partition("[]")[0] for key in golden.current("configuration")}
    missing = {key for key in public if not any(each.startswith(f"{key}.") for each in listed)}
    of_container = {"container", "container.name", "container.project", "container.service"}
    assert missing == {"databases", "hosts", "nodes", "roles", "web.image", *of_container}


@pytest.mark.parametrize("command", BOTH)
@pytest.mark.parametrize("deployment", [COMPOSE, LOCAL, HOSTS])
def test_each_key_is_carried_over_or_named(folder, deployment, command):
    old = source(folder, deployment)
    new, lines = (moved if command == "move" else copied)(old)
    for key, value, carriers in rows(deployment):
        assert (value_of(new, key) == value, not is_named(key, lines)) == (command in carriers,) * 2, key
    before, after = old.secrets().values, new.secrets().values
    named = {key for line in lines if line.startswith(".env") for key in line.split(": ")[2].split(", ")}
    for key, _, carriers in VARIABLES:
        assert (after.get(key) == before[key], key not in named) == (command in carriers,) * 2, key
    assert (new.spec.databases, {*new.spec.roles}) == (old.spec.databases, {"wiki", "reports"})
    arrays = [line.partition(":")[0] for line in lines if line.startswith("[[")]
    assert arrays == ["[[hosts]]"] * (command == "move" or deployment == HOSTS) + ["[[nodes]]"]
    assert "hush" not in str(lines)


@pytest.mark.parametrize("deployment", [COMPOSE, LOCAL, HOSTS])
def test_copy_has_no_backup_destination_alert_address_or_heartbeat(folder, deployment):
    new, _ = copied(source(folder, deployment))
    settings = str(config_file.tables(new)) + (new.root / ".env").read_text()
    assert [word for word in ("production", "hush", "example.com") if word in settings] == []


@pytest.mark.parametrize(
    ("deployment", "changes", "key", "expected"),
    [
        (COMPOSE, {"pooler.port": 5432}, "pooler", {"pause_timeout": "9s", "size": 9}),
        (COMPOSE, {"pooler.port": 432}, "pooler", {"pause_timeout": "9s", "size": 9}),
        (COMPOSE, {"monitoring.port": 8005}, "monitoring", {"exporter": True}),
        (COMPOSE, {"backup.repository": "~/backups"}, "backup.repository", "/home/ops/backups"),
        (COMPOSE, FEW_SENDERS, "backup", None),
        (COMPOSE, FEW_SENDERS, "offsite", None),
        (COMPOSE, {"objectives.write_recovery": "5s"}, "objectives.write_recovery", "30s"),
        (LOCAL, {"database.require_tls": None}, "database.require_tls", True),
        (COMPOSE, {"web.build": None, "web.image": "shop"}, "web", None),
        (HOSTS, {}, "patroni.fast_failover", None),
    ],
)
def test_value_that_does_not_fit_the_hosts_is_named_and_not_refused(
    folder, monkeypatch, *, deployment, changes, key, expected
):
    monkeypatch.setenv("HOME", "/home/ops")
    new, lines = moved(source(folder, deployment, changes), nodes=4)
    assert value_of(new, key) == expected
    assert [line for line in lines if line.lstrip("[").startswith(key)]


@pytest.mark.parametrize(("before", "options", "expected"), [
    (("async", None), {}, ("sync", True)),
    (("sync", None), {}, ("sync", True)),
    (("async", None), {"nodes": 2}, ("sync", None)),
    (("sync", True), {"nodes": 2}, ("sync", True)),
    (("sync", True), {"durability": "sync"}, ("sync", None)),
    (("sync", True), {"durability": "async"}, ("async", None)),
])  # fmt: skip
def test_moved_cluster_waits_for_a_standby_unless_that_is_declined(folder, before, options, expected):
    keys = ("cluster.durability", "cluster.sync_strict")
    new, lines = moved(source(folder, COMPOSE, dict(zip(keys, before, strict=True))), **options)
    assert tuple(value_of(new, key) for key in keys) == expected
    assert any(is_named(key, lines) for key in keys) == (before != expected)


def test_new_cluster_has_a_second_repository_unless_it_has_an_offsite_copy(folder):
    no_store = {key: None for key, *_ in KEYS if key.startswith("offsite.")}
    new, _ = moved(source(folder, COMPOSE, no_store))
    assert [new.spec.host_of(name) for name in ("backup", "backup-h2")] == ["h1", "h2"]


def test_clusters_on_one_machine_do_not_share_a_repository(folder):
    old = source(folder, COMPOSE)
    new, _ = moved(old, hosts=("here=unix:///run/docker.sock,10.0.1.3", *NEW_HOSTS[:2]))
    assert new.spec.sidecars["backup"].repository == f"{old.spec.sidecars['backup'].repository}-new"


@pytest.mark.parametrize(("changes", "remark"), [({}, "exec:// gets no messages"), ({"notify": None}, "no heartbeat")])
def test_carried_address_that_cannot_work_over_hosts_is_named(folder, changes, remark):
    old = source(folder, LOCAL, changes)
    assert remark in str([*services.remarks(Cluster.of(old), Cluster.of(moved(old)[0]))])


def test_names_on_the_network_of_a_moved_stack_outlast_a_second_move(folder):
    names = {key: value for key, value, *rest in KEYS if MOVED in rest}
    new, _ = moved(source(folder, HOSTS, names))
    assert {key: value_of(new, key) for key in names} == names


@pytest.mark.parametrize(("enabled", "reason"), [(True, "it keeps running"), (False, "it is turned off")])
def test_only_a_running_redis_is_said_to_keep_running(folder, enabled, reason):
    old = source(folder, COMPOSE, {"redis.enabled": enabled})
    (line,) = (each for each in moved(old)[1] if each.startswith("[redis]"))
    assert reason in line
