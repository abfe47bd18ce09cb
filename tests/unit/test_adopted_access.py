"""An adoption keeps the restrictions of pg_hba.conf, and writes no secret setting into a file that git may get."""

import tomllib
from dataclasses import replace

import pytest

from haop.core.project import env_file, rendering
from haop.model import admission
from haop.model.config import hba, secret_settings
from haop.model.config.hosts import NO_HOSTS
from haop.model.config.spec import ClusterSpec
from haop.model.config.table import SpecError
from haop.model.service import Endpoint
from haop.steps.adoption import client_rules, plan
from haop.steps.adoption.facts import OldRule
from haop.steps.adoption.rules import Choices, build_plan
from haop.steps.drift import carry
from tests.unit.samples.old_container import OLD, SERVER

OF_IMAGE = ["local all all - trust", "host all all 127.0.0.1/32 trust", "host all all ::1/128 trust"]
SCRAM = "scram-sha-256"


def server_with(lines, *, tls=True):
    rules = []
    for line in (*OF_IMAGE, *lines):
        kind, databases, roles, address, method, *options = line.split()
        names = (tuple(words.split(",")) for words in (databases, roles))
        rules.append(OldRule(kind, *names, address.strip("-"), method, bool(options)))
    return replace(SERVER, rules=tuple(rules), tls=tls)


def outcome(lines, *, tls=True, **container):
    old, server = replace(OLD, **{"subnets": ("172.20.0.0/16",), **container}), server_with(lines, tls=tls)
    refusals = [*client_rules.problems(old, server, "shop", "shop", in_place=True)]
    return refusals[0].message if refusals else [*client_rules.entries(old, server)]


@pytest.mark.parametrize(
    ("lines", "kept"),
    [
        (["host all all all md5"], []),
        (["host shop shop all md5", "host all all 172.16.0.0/255.240.0.0 md5", "host all all all reject"], []),
        (["host all shop 10.0.0.0/8 reject", "host all all samenet md5"], []),
        (["host shop shop all md5", "host all all all reject"], [f"host shop shop {SCRAM}"]),
        (
            ["host all postgres all reject", "host all all all md5"],
            ["host all postgres reject", f"host all all {SCRAM}"],
        ),
        (["hostssl all all 0.0.0.0/0 md5", "hostgssenc all all all gss"], [f"hostssl all all {SCRAM}"]),
        (["host sameuser,a$b +staff,/^s all md5"], [f'host sameuser,a$b +staff,"/^s" {SCRAM}']),
    ],
)
def test_rules_of_the_containers_own_networks_are_kept(lines, kept):
    assert outcome(lines) == kept


@pytest.mark.parametrize(
    ("lines", "container", "reason"),
    [
        (["host all all 172.20.0.5/32 md5"], {}, "172.20.0.5"),
        (["host all all 172.20.0.0/16 md5"], {"subnets": ("172.20.0.0/16", "172.21.0.0/16")}, "172.21.0.0"),
        (["host all all samenet md5", "host shop reports 10.1.0.0/16 md5"], {"is_public": True}, "10.1.0.0"),
        (["host all all 10.1.2.0/24 reject", "host all all all md5"], {"is_public": True}, "10.1.2.0"),
        (["host shop shop all md5"], {"socket_users": {"web": ()}}, "the socket"),
        (["host all staff all ldap", "host all all all md5"], {}, "cannot keep: host all staff ldap"),
        (["hostssl all all all md5 clientcert"], {}, "clientcert"),
        (["host all all web.example md5"], {}, "web.example"),
        (["host wiki wiki all md5"], {}, "does not admit shop to shop"),
    ],
)
def test_rules_that_a_cluster_would_widen_are_refused(lines, container, reason):
    assert reason in outcome(lines, **container)


def test_server_without_tls_applies_hostnossl_to_every_client():
    lines = ["hostssl all all all md5", "hostnossl all postgres all reject", "hostnossl all all all md5"]
    assert outcome(lines, tls=False) == ["host all postgres reject", f"host all all {SCRAM}"]


def test_addresses_that_the_hosts_admit_get_the_same_rules():
    admitted = {"ana": admission.Entry(("10.0.0.9/32",), "mark")}
    rules = hba.Rules([f"host shop shop {SCRAM}"], ["monitor"])
    lines = admission.hba_lines(admitted, replace(NO_HOSTS, allow=()), rules)
    assert [line.split()[1:3] for line in lines if "monitor" not in line] == [["shop", "shop"]]


@pytest.mark.parametrize(
    ("name", "value", "is_secret"),
    [
        ("app.jwt_secret", "1234", True),
        ("app.signing", "hunter2", True),
        ("pgrst.db_uri", "postgres://a:b@db/shop", True),
        ("pg_net.api_key", "x", True),
        ("archive_command", "curl -T %p https://ops:hush@example.org/%f", True),
        ("archive_command", "AWS_SECRET_ACCESS_KEY=hush push %p", True),
        ("archive_command", "cp %p /archive/%f", False),
        ("app.token_is_required", "on", False),
        ("app.page_size", "50", False),
        ("cron.database_name", "shop", False),
        ("search_path", "keys, public", False),
    ],
)
def test_which_settings_may_be_secret(name, value, is_secret):
    assert secret_settings.is_secret(name, value) is is_secret


def test_only_env_and_the_nodes_secrets_have_a_secret_setting():
    server = replace(server_with(["host shop shop all md5"]), settings={"app.signing": "it's hush"})
    old = replace(OLD, subnets=("172.20.0.0/16",))
    adoption = build_plan(old, server, Choices(name="ha", ports=(1, 2)), SERVER.databases[1], {})
    files = plan.project_files(adoption)
    spec = ClusterSpec.from_toml(tomllib.loads(files["haop.toml"]))
    files |= rendering.stack_files(spec, {node.name: Endpoint(node.name, 5432) for node in spec.nodes}, ["samenet"])

    assert [name for name, text in files.items() if "hush" in text] == [".env"]
    assert rendering.secret_settings_files(spec, env_file.values(files[".env"])) == {
        "settings.conf": "app.signing = 'it''s hush'\n"
    }
    assert files["pg_hba.conf"].split()[-5:] == ["host", "shop", "shop", "samenet", SCRAM]

    with pytest.raises(SpecError, match="TYPE DATABASE ROLE"):
        ClusterSpec.from_toml(tomllib.loads(files["haop.toml"].replace(f"shop shop {SCRAM}", "shop shop trust")))


def test_carried_edit_of_a_secret_setting_goes_into_env():
    config, env = carry._file_edits(
        {"setting app.signing": "hush", "setting app.old_key": None}, {}, in_containers=True
    )

    assert "hush" not in config.change("")
    assert env_file.values(env.change("SERVER_SETTING_APP__OLD_KEY=1\n")) == {"SERVER_SETTING_APP__SIGNING": "hush"}
