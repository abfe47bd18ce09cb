"""Values in `haop.toml`, `.env` and options, as people type them."""

import json
import re
import tomllib

import pytest

from haop.core.project import load
from haop.features import sidecar_kinds
from haop.model.config.spec import ClusterSpec
from haop.model.config.table import SpecError
from tests import support

pytestmark = pytest.mark.quick

BASE = """
database = { name = "app", owner = "app" }
nodes = [{ name = "db1", port = "5432" }, { name = "db2", port = 5433 }]
"""
COMPOSE = 'cluster = { name = "shop", postgres = "18", runtime = "Compose", engine = "Streaming", durability = "Sync" }'
HOSTS = """
cluster = { name = "shop", postgres = 18, runtime = "hosts", engine = "patroni" }
hosts = [{ name = "h1" }]
"""


def spec(text, cluster=COMPOSE):
    return ClusterSpec.from_toml(tomllib.loads(f"{BASE}{cluster}\n{text}"), sidecar_kinds())


@pytest.fixture
def shop(haop, folder):
    done = haop("init", "shop", "--runtime", "LOCAL", "--first-port", str(support.free_ports(2)))
    assert done.code == 0, done.err
    return folder / "shop"


def test_keys_mean_what_a_person_means(monkeypatch):
    monkeypatch.setenv("HOME", "/home/ana")
    read = spec("""
        compose = { memory = "1.5 GB", shm_size = "1024m", cpus = "1.5", init_scripts = "~/init" }
        local = { bindir = "~/pg/bin", log_size = "10mb" }
        guard = { rebuild = "True", salvage = "no" }
        backup = { repository = "~/backups", keep = "30 days", full_every = "4w", times = ["3:00", "3pm", 04:30:00] }
        offsite = { store = "s3://bucket", limit = "5 MB/s" }
    """)
    assert (read.postgres, read.runtime, read.engine, read.durability) == (18, "compose", "streaming", "sync")
    assert (read.nodes[0].port, read.guard.rebuild, read.guard.salvage) == (5432, True, False)
    assert (read.compose.memory, read.compose.shm_size, read.compose.cpus) == ("1572864k", "1024m", 1.5)
    assert (read.compose.init_scripts, read.local.bindir) == ("/home/ana/init", "/home/ana/pg/bin")
    backup = read.sidecars["backup"]
    assert (backup.repository, backup.times) == ("/home/ana/backups", ("03:00", "15:00", "04:30"))
    assert (backup.keep_seconds, backup.full_seconds) == (30 * 86400, 28 * 86400)
    assert (read.sidecars["offsite"].limit, read.local.log_bytes) == ("5120k", 10 * 2**20)


def test_parameters_take_dots_and_any_unit():
    read = spec("""
        [postgres.parameters]
        pg_stat_statements.track = "all"
        app.cache.max_size = "10 mb"
        work_mem = "10 mb"
        shared_buffers = "1GB"
        statement_timeout = "1h30m"
        cluster.lock_timeout = "2 minutes"
    """)
    assert read.parameters == {
        "pg_stat_statements.track": "all",
        "app.cache.max_size": "10 mb",
        "work_mem": "10240kB",
        "shared_buffers": "1GB",
        "statement_timeout": "5400000ms",
        "cluster.lock_timeout": "2 minutes",
    }


@pytest.mark.parametrize(
    ("text", "cluster", "cause"),
    [
        ('backup = { repository = "~/backups" }', HOSTS, "here or on the host"),
        ('backup = { repository = "/b", keep = 0 }', COMPOSE, "0 has no unit"),
        ('backup = { repository = "/b", times = "03:00:30" }', COMPOSE, "whole minutes"),
        ('postgres.parameters = { a.b = 1, "a.b" = 2 }', COMPOSE, "set twice"),
    ],
)
def test_ambiguous_key_names_the_cause(text, cluster, cause):
    with pytest.raises(SpecError, match=cause):
        spec(text, cluster)


def test_keep_with_a_spaced_m_prunes_nothing():
    assert spec('backup = { repository = "/b", keep = "6 m" }').sidecars["backup"].keep_seconds is None


def test_path_options_expand_the_home_folder(haop, shop, monkeypatch):
    monkeypatch.setenv("HOME", str(shop.parent))
    assert haop("-C", "~/shop", "render", "--check").code == 0


def test_moment_is_printed_back_and_json_stays_clean(haop, shop):
    done = haop("-C", "shop", "events", "--since", "2020-01-31 12:00:00.123 UTC", "--json")
    assert re.fullmatch(r"--since .* is 2020-0\d-\d\d [\d:]+\.123000[+-]\d\d:\d\d \(.+\)\n", done.err)
    assert "init" in [json.loads(line)["action"] for line in done.out.splitlines()]


@pytest.mark.parametrize(
    "command",
    [
        ("logs", "--since"),
        ("events", "--since"),
        ("restore", "cluster", "--to-time"),
        ("copy", "other", "--to-time"),
        ("salvage", "remove", "--older"),
    ],
)
def test_every_moment_option_refuses_an_ambiguous_day(haop, shop, command):
    done = haop("-C", str(shop), *command, "01/02/2026")
    assert done.code == 2
    assert f"{command[-1]}: '01/02/2026' can have the day or the month first" in done.err


@pytest.mark.parametrize(("written", "warns"), [("${SECRET}", True), ('"a${SECRET}"', True), ("'${SECRET}'", False)])
def test_variable_in_env_is_kept_and_explained(haop, shop, written, warns):
    env = shop / ".env"
    env.write_text(re.sub(r"(?m)^DATABASE_PASSWORD=.*", f"DATABASE_PASSWORD={written}", env.read_text()))
    assert load(shop).secrets().database_password == written.strip("'\"")
    for done in (haop("-C", "shop", "render"), haop("-C", "shop", "doctor")):
        assert ("DATABASE_PASSWORD in .env seems to name a variable" in done.out + done.err) is warns
        assert "SECRET" not in done.out + done.err
    assert haop("-C", "shop", "render").code == 0
