"""Which edits of a service are found, and what they write into haop.toml. No server runs here."""

import tomllib
from dataclasses import replace

import pytest

from haop.model.config.sections import ComposeSpec
from haop.model.config.spec import NodeSpec
from haop.steps.adoption.service_keys import KEYS, KeyHandling
from haop.steps.drift import carry, reading
from haop.steps.drift.comparison import Comparison, Definition, definition_of, is_same_setting
from haop.steps.drift.keys import DEFAULT_NETWORK
from tests.observed import haop_toml

pytestmark = pytest.mark.quick

DATA = {"type": "volume", "source": "data", "target": "/var/lib/postgresql"}
SERVICE = {"image": "postgres:18", "command": ["-c", "work_mem=8192"], "volumes": [DATA], "networks": {"default": None}}
SPEC = haop_toml(
    parameters={"work_mem": "8MB", "max_connections": "112", "log_lock_waits": "off"},
    nodes=(NodeSpec("db1", 5432, "shop_data"), NodeSpec("db2", 5433)),
)
DEFINITIONS = {"work_mem": Definition("4096", "kB"), "jit": Definition("on", None)}
# For each key that the nodes get: an edit, and the table [compose] or the parameters that result.
EDITS = {
    "command": (["postgres", "-N", "50"], {"parameters": {"max_connections": "62"}}),
    "cpus": (1.5, {"cpus": 1.5}),
    "deploy": ({"resources": {"limits": {"memory": str(2**30), "cpus": "2"}}}, {"memory": "1024m", "cpus": 2.0}),
    "dns": (["10.0.0.2", "10.0.0.3"], {"dns": ["10.0.0.2", "10.0.0.3"]}),
    "dns_search": (["example.org"], {"dns_search": ["example.org"]}),
    "extra_hosts": (["erp=10.0.0.7"], {"extra_hosts": ["erp:10.0.0.7"]}),
    "mem_limit": (str(2**29), {"memory": "512m"}),
    "platform": ("linux/amd64", {"platform": "linux/amd64"}),
    "shm_size": (str(2**30), {"shm_size": "1024m"}),
    "volumes": (
        [DATA, {"type": "bind", "source": "/in", "target": "/in", "read_only": True}],
        {"volumes": ["/in:/in:ro"]},
    ),
}


def compared(spec=SPEC, env=None, top=None, **keys):
    merged = {"name": "shop", "services": {"db": SERVICE | keys}, "volumes": {"data": {"name": "shop_data"}}}
    merged |= {"networks": {name: {"name": f"shop_{name}"} for name in ("default", "back")}, **(top or {})}
    service = reading.of_service(merged, "db", spec, "/shop", {"LANG": "C"})
    cluster = reading.of_cluster(spec, env or {}) | {DEFAULT_NETWORK: "joined"}
    return Comparison(service=service, cluster=cluster, major=18, definitions=DEFINITIONS)


def edits(before=None, **after):
    baseline = (before or compared()).first_baseline(trusted=frozenset())
    return [*map(str, compared(**after).drifts(baseline))]


def test_each_key_that_the_nodes_get_has_a_case():
    elsewhere = {"build", "image", "environment", "env_file"}  # Compose merges the last into the variables
    assert {*EDITS, *elsewhere} == {key for key, handling in KEYS.items() if handling is KeyHandling.NODES}


@pytest.mark.parametrize("key", EDITS)
def test_edit_is_written_into_haop_toml(key):
    value, expected = EDITS[key]
    comparison = compared(**{key: value})
    drifts = comparison.drifts(compared().first_baseline(trusted=frozenset()))
    text = '[postgres.parameters]\nWork_Mem = "8MB"\n' if key == "command" else ""
    written = tomllib.loads(carry.config_with(text, {each.key: comparison.wanted(each.key) for each in drifts}))
    assert written == {"postgres" if key == "command" else "compose": expected}


@pytest.mark.parametrize(
    "keys",
    [
        {},
        {"command": ["postgres", "--work-mem=8MB", "-c", "jit=true", "-c", "listen_addresses=*"]},
        {"environment": {"LANG": "C", "POSTGRES_PASSWORD": "new", "PGUSER": "shop", "FROM_SHELL": None}},
        {"shm_size": str(2**27), "labels": {"a": "b"}, "ports": [{"target": 5432}], "restart": "always"},
        {"networks": {"default": None, "back": None}},
        {"command": ["-c", "work_mem="]},  # from a variable that this shell lacks
        {"volumes": [DATA | {"target": "/var/lib/postgresql/data"}]},  # as before a major upgrade
        {"top": {"name": "store", "volumes": {"data": {"name": "store_data"}}}},
    ],
)
def test_edit_that_changes_nothing_for_the_nodes_is_not_named(keys):
    assert edits(**keys) == []


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ({"command": []}, "work_mem removed (haop.toml has 8MB)"),
        ({"command": [*SERVICE["command"], "-p", "5433"]}, "port (the nodes cannot get it)"),
        ({"command": [*SERVICE["command"], "-c", "app.jwt=hunter2"]}, "app.jwt changed"),
        (
            {"command": [*SERVICE["command"], "-c", "config_file=/in/the/image.conf"]},
            "config_file (the nodes cannot get it)",
        ),
        ({"environment": {"KEY": "hunter2"}}, "variable KEY changed"),
        ({"sysctls": {"net.core.somaxconn": "1"}}, "sysctls (the nodes cannot get it)"),
        ({"volumes": [DATA | {"source": "other"}]}, "data volume (the nodes cannot get it)"),
        ({"networks": {"back": None}}, "left the default network"),
    ],
)
def test_edit_is_named_without_its_secrets(keys, expected):
    assert edits(**keys) == [expected]


def test_command_is_compared_beside_a_configuration_file_of_the_image():
    command = ["-c", "config_file=/in/the/image.conf"]
    before = compared(command=[*command, *SERVICE["command"]])
    assert edits(before, command=[*command, "-c", "jit=off"]) == ["jit = off", "work_mem removed (haop.toml has 8MB)"]


def test_nodes_leave_a_network_with_the_service():
    spec = replace(SPEC, compose=ComposeSpec(networks=("shop_default", "shop_back")))
    before = compared(spec, networks={"default": None, "back": None})
    assert edits(before, spec=spec) == ["left the network shop_back"]


def test_edit_of_haop_toml_alone_is_no_drift_and_of_both_a_conflict():
    spec = replace(SPEC, parameters=SPEC.parameters | {"work_mem": "32MB"})
    assert edits(spec=spec) == []
    assert edits(spec=spec, command=["-c", "work_mem=32MB"]) == []
    assert edits(spec=spec, command=["-c", "work_mem=1MB"]) == [
        "work_mem = 1MB (haop.toml was edited too, and has 32MB)"
    ]


def test_mounted_files_are_read_with_their_includes(tmp_path):
    (tmp_path / "conf.d").mkdir()
    (tmp_path / "main.conf").write_bytes(b"jit = on\r\ninclude_dir 'conf.d'\r\ninclude_if_exists 'none.conf'\r\n")
    (tmp_path / "conf.d/1.conf").write_text("jit off # slow\nwork_mem = 1MB\ninclude '/extra.conf'")
    (hba := tmp_path / "pg_hba.conf").write_text("host all all all md5\n")
    keys = {
        "command": ["-c", "config_file=/etc/postgresql/main.conf", "-c", "hba_file=/etc/postgresql/pg_hba.conf"],
        "volumes": [DATA, {"type": "bind", "source": str(tmp_path), "target": "/etc/postgresql"}],
        "configs": [{"source": "extra", "target": "/extra.conf"}],
        "top": {"configs": {"extra": {"content": "work_mem = '8MB'"}}},
    }
    before = compared(**keys)
    assert edits(before, **keys) == ["jit = off"]
    hba.write_text("host all all all reject\n")
    assert edits(before, **keys) == ["jit = off", "file /etc/postgresql/pg_hba.conf (the nodes cannot get it)"]


@pytest.mark.parametrize(
    ("row", "first", "second", "is_same"),
    [
        (("search_path", '"$user", public', None, "string"), '"App"', '"app"', False),
        (("application_name", "", None, "string"), "007", "7", False),
        (("timezone", "GMT", None, "string"), "UTC", "utc", True),
        (("log_statement", "none", None, "enum"), "DDL", "ddl", True),
        (("jit", "on", None, "bool"), "Yes", None, True),
    ],
)
def test_only_texts_differ_by_their_spelling(row, first, second, is_same):
    assert is_same_setting(first, second, definition_of(*row)) == is_same


@pytest.mark.parametrize(
    ("in_toml", "in_service", "expected"),
    [
        ("3kB", "3kB", []),
        ("3kB", "16MB", ["work_mem = 16MB (haop.toml has 3kB)"]),
        ("3kB", "8MB", ["work_mem = 8MB (haop.toml has 3kB)"]),  # the owner has taken the edit back
        ("8MB", "16MB", ["work_mem = 16MB (haop.toml has 8MB)"]),  # haop was killed before it wrote the file
        ("32MB", "16MB", ["work_mem = 16MB (haop.toml was edited too, and has 32MB)"]),
    ],
)
def test_value_of_an_interrupted_carry_is_no_edit_of_the_owner(in_toml, in_service, expected):
    baseline = replace(compared().first_baseline(trusted=frozenset()), written={"setting work_mem": ["3kB"]})
    spec = replace(SPEC, parameters=SPEC.parameters | {"work_mem": in_toml})
    assert [*map(str, compared(spec, command=["-c", f"work_mem={in_service}"]).drifts(baseline))] == expected
