"""The decisions of `haop adopt` about an existing container and its server."""

import re
import tomllib
from dataclasses import replace
from io import StringIO
from typing import Any

import pytest
from dotenv import dotenv_values

from haop.application.adoption_record import AdoptedVolume, Mount
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.cli.output import adopt as results
from haop.clients.postgres.roles import password_matches, verifier
from haop.core.operations.init import Protection
from haop.core.project import env_file, rendering
from haop.model.config.sections import OWN_PARAMETERS, ComposeSpec
from haop.model.config.spec import ClusterSpec
from haop.model.service import Endpoint
from haop.steps.adoption import plan
from haop.steps.adoption.facts import OldDatabase, OldRole
from haop.steps.adoption.findings import port_findings
from haop.steps.adoption.old_passwords import known_passwords
from haop.steps.adoption.problems import (
    application_database,
    container_problems,
    in_place_problems,
    server_problems,
    service_problems,
)
from haop.steps.adoption.rules import Choices, build_plan, carried_settings
from haop.steps.adoption.service_keys import KEYS, KeyHandling
from tests.unit.samples.old_container import OLD, SERVER


@pytest.mark.parametrize(
    ("change", "code"),
    [
        ({"environment": {}}, "image"),
        ({"environment": {"PG_MAJOR": "9.5", "PGDATA": "/x"}}, "version"),
        ({"managed_by_haop": True}, "ours"),
        ({"running": False}, "stopped"),
        ({"swarm_service": "shop_db"}, "swarm"),
        ({"swarm_service": "shop_db", "running": False}, "swarm"),
        ({"removed_when_stopped": True}, "auto-remove"),
        ({"user": "1000"}, "user"),
        ({"volume_users": ("backup",)}, "shared-volume"),
    ],
)
def test_containers_that_cannot_be_adopted(change: dict[str, Any], code: str) -> None:
    assert container_problems(OLD) == []
    assert [problem.code for problem in container_problems(replace(OLD, **change))] == [code]


@pytest.mark.parametrize(
    ("change", "code"),
    [
        ({"data": "/elsewhere"}, "no-volume"),
        ({"in_recovery": True}, "standby"),
        ({"receivers": 1}, "has-standbys"),
        ({"slots": ("events",)}, "slots"),
        ({"tablespaces": ("fast",)}, "tablespaces"),
        ({"links": ("pg_wal",)}, "links"),
        ({"free_bytes": 2**20}, "disk"),
        ({"databases": (OldDatabase("shop", "shop", True),)}, "no-postgres"),
        ({"roles": (OldRole("postgres", True, False, None),)}, "postgres-role"),
        ({"roles": (*SERVER.roles, OldRole("legacy", True, False, "md5" + "0" * 32))}, "md5"),
        ({"hba_weak_auth": True, "roles": (*SERVER.roles, OldRole("open", True, False, None))}, "no-password"),
    ],
)
def test_databases_that_cannot_be_adopted(change: dict[str, Any], code: str) -> None:
    assert server_problems(OLD, SERVER, 2) == []
    assert [problem.code for problem in server_problems(OLD, replace(SERVER, **change), 2)] == [code]


@pytest.mark.parametrize("version", ["9.6", "14"])
def test_closed_database_and_prepared_transaction_refuse_adoption_by_dump(version: str) -> None:
    old = replace(OLD, environment={**OLD.environment, "PG_MAJOR": version})
    server = replace(SERVER, closed=("archive",), prepared=1)
    assert container_problems(old) == server_problems(OLD, server, 2) == []
    assert [problem.code for problem in server_problems(old, server, 2)] == ["closed-database", "prepared"]


@pytest.mark.parametrize(
    ("mount", "data", "major", "before", "after"),
    [
        ("/var/lib/postgresql/data", "/var/lib/postgresql/data", 15, ".", "haop"),
        ("/var/lib/postgresql/data", "/var/lib/postgresql/data/pgdata", 17, "pgdata", "haop"),
        ("/var/lib/postgresql", "/var/lib/postgresql/18/docker", 18, "18/docker", "18/haop"),
        ("/var/lib/postgresql/18/docker", "/var/lib/postgresql/18/docker", 18, ".", "18/haop"),
    ],
)
def test_data_directory_is_moved_out_of_the_old_pgdata(
    mount: str, data: str, major: int, before: str, after: str
) -> None:
    taken = AdoptedVolume.of([Mount("v", "/var"), Mount("data", mount)], data, major)
    assert taken == AdoptedVolume(volume="data", mount=mount, before=before, after=after)


def test_application_database_is_detected_or_must_be_named() -> None:
    several = replace(SERVER, databases=(*SERVER.databases, OldDatabase("reports", "shop", True)))
    only = replace(SERVER, databases=(SERVER.databases[0],))
    other_login = replace(OLD, environment={**OLD.environment, "POSTGRES_USER": "admin"})
    assert application_database(OLD, several, None) == SERVER.databases[1]
    assert application_database(other_login, SERVER, None) == SERVER.databases[1]
    assert application_database(other_login, several, "reports") == several.databases[2]
    assert application_database(other_login, only, None) == SERVER.databases[0]
    for server, wanted, message in (
        (several, None, "several"),
        (several, "x", "no database x"),
    ):
        found = application_database(other_login, server, wanted)
        assert not isinstance(found, OldDatabase)
        assert message in found.message


def test_settings_are_carried_over_unless_haop_decides_them() -> None:
    settings = {
        "work_mem": "8MB",
        "TimeZone": "UTC",
        "wal_level": "logical",
        "max_wal_senders": "2",
        "fsync": "off",
        "max_replication_slots": "20",
        "password_encryption": "md5",
        "listen_addresses": "*",
    }
    kept, dropped = carried_settings(replace(SERVER, settings=settings), nodes=3)
    assert kept == {
        "work_mem": "8MB",
        "timezone": "UTC",
        "wal_level": "logical",
        "fsync": "off",
        "max_replication_slots": "20",
        "wal_log_hints": "on",
    }
    assert dropped == ["max_wal_senders", "password_encryption"]


@pytest.mark.parametrize(
    ("owner", "login", "known", "environment", "accounts", "codes"),
    [
        (
            "shop",
            "shop",
            True,
            {"DATABASE_PASSWORD"},
            ["postgres"],
            {"password-kept", "postgres-made", "superuser-owner"},
        ),
        ("shop", "shop", False, set(), ["postgres", "shop"], {"new-password", "postgres-made", "superuser-owner"}),
        (
            "postgres",
            "postgres",
            True,
            {"POSTGRES_PASSWORD", "DATABASE_PASSWORD"},
            [],
            {"password-kept", "superuser-owner"},
        ),
        (
            "gitea",
            "postgres",
            True,
            {"POSTGRES_PASSWORD", "DATABASE_PASSWORD"},
            [],
            {"password-kept", "superuser-owner", "other-owner"},
        ),
        (
            "Shop-1",
            "Shop-1",
            True,
            {"DATABASE_PASSWORD"},
            ["postgres"],
            {"password-kept", "postgres-made", "superuser-owner"},
        ),
    ],
)
def test_passwords_are_kept_or_generated_per_role(
    owner: str, login: str, *, known: bool, environment: set[str], accounts: list[str], codes: set[str]
) -> None:
    old = replace(OLD, environment={**OLD.environment, "POSTGRES_USER": login})
    database = OldDatabase("shop", owner, True)
    server = replace(
        SERVER, databases=(SERVER.databases[0], database), roles=(OldRole(login, True, True, verifier("secret")),)
    )
    found = build_plan(
        old, server, Choices(name="ha", ports=(5432, 5433)), database, {login: "secret"} if known else {}
    )
    assert set(found.environment) == environment
    assert [account.name for account in found.accounts] == accounts
    assert {remark.code for remark in found.remarks} == codes | {"port", "old-stack", "checksums-off"}
    assert "secret" not in repr(found).replace("secrets=", "")  # the password, and not the name of that field


@pytest.mark.parametrize(
    ("container", "server", "unknown", "code"),
    [
        ({}, {"hba_trust_lines": ((128, "host all all all trust"),)}, ["shop"], "trust"),
        ({}, {}, ["shop"], "unknown-password"),
        ({"mounts": (Mount("a" * 64, SERVER.data, anonymous=True),)}, {}, [], "unnamed-volume"),
    ],
)
def test_reasons_to_refuse_adoption_in_place(container, server, unknown, code):
    assert [*in_place_problems(OLD, SERVER, [])] == []
    assert [each.code for each in in_place_problems(OLD, SERVER, [], "bridge")] == ["network-mode"]
    assert [each.code for each in in_place_problems(replace(OLD, **container), replace(SERVER, **server), unknown)] == [
        code
    ]


@pytest.mark.parametrize(
    ("public", "sources", "allow"),
    [
        (False, ("all",), ()),
        (True, ("all", "127.0.0.1/255.255.255.255", "::1/ffff::"), ("0.0.0.0/0",)),
        (True, ("10.1.0.0/255.255.0.0", "samenet"), ("10.1.0.0/16",)),
    ],
)
def test_endpoint_allows_only_previously_allowed_networks(public, sources, allow):
    wanted = Choices(name="ha", ports=(1, 2), in_place=True)
    found = build_plan(
        replace(OLD, is_public=public), replace(SERVER, sources=sources), wanted, SERVER.databases[1], {}
    )
    assert (found.spec.endpoint.port, found.spec.endpoint.allow) == (5432, allow)


@pytest.mark.parametrize("variable", ["a@b c", "postgres://app:a%40b%20c@db/shop"])
def test_a_password_is_found_in_the_variables_of_the_project(variable):
    server = replace(
        SERVER, roles=(OldRole("app", True, False, verifier("a@b c")),), databases=(OldDatabase("shop", "app", True),)
    )
    assert known_passwords(OLD, server, ()) == {}
    assert known_passwords(replace(OLD, variables=("other", variable)), server, ()) == {"app": "a@b c"}


@pytest.mark.parametrize("password", ["it's", "a\\b", "$HOME #x", '"'])
def test_env_file_round_trips_special_passwords(password):
    text = env_file.with_values("A=1\nB=2\nC='3'\n", {"B": password})
    assert dotenv_values(stream=StringIO(text), interpolate=False) == {"A": "1", "B": password, "C": "3"}


def test_container_that_runs_pg_dump_is_reported() -> None:
    old = replace(OLD, neighbours=("web", "cron"), backup_containers=("cron",))
    found = build_plan(old, SERVER, Choices(name="ha", ports=(1, 2)), SERVER.databases[1], {"shop": "secret"})
    (remark,) = [remark for remark in found.remarks if remark.code == "dumps"]
    assert remark.message.startswith("cron seems to back it up")


def test_role_names_avoid_existing_roles() -> None:
    roles = tuple(OldRole(name, True, False, None) for name in ("shop", "monitor", "replicator", "haop_replicator"))
    found = build_plan(OLD, replace(SERVER, roles=roles), Choices(name="ha", ports=(1, 2)), SERVER.databases[1], {})
    assert found.environment == {"MONITOR_USER": "haop_monitor", "REPLICATION_USER": "haop2_replicator"}


def test_passwords_are_matched_against_md5_and_scram_verifiers() -> None:
    # The verifiers that PostgreSQL 17 stored for the role shop with the password "secret".
    kept = (
        "md5f433c50293bc7afbe20b67ceb15a1e55",
        (
            "SCRAM-SHA-256$4096:5/PRO9CMe95MePZAJzRiBQ==$d1rPRQkQX1pyzUcKg0DB+4/B/jF/F9uUBfT+ZLK1vdA="
            ":buPS8/2kycNAb0clST24SYEh+FhrudrtW9w+zvKNtTU="
        ),
    )
    assert [password_matches(each, "shop", "secret") for each in kept] == [True, True]
    assert [password_matches(each, "shop", "Secret") for each in kept] == [False, False]


# The keys of a service in the schema of the Compose specification.
COMPOSE_KEYS = """
    annotations attach blkio_config build cap_add cap_drop cgroup cgroup_parent command configs container_name cpu_count
    cpu_percent cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpus cpuset credential_spec depends_on
    deploy develop device_cgroup_rules devices dns dns_opt dns_search domainname entrypoint env_file environment
    expose extends
    external_links extra_hosts gpus group_add healthcheck hostname image init ipc isolation label_file labels links
    logging mac_address mem_limit mem_reservation mem_swappiness memswap_limit models network_mode networks
    oom_kill_disable oom_score_adj pid pids_limit platform ports post_start pre_stop privileged profiles provider
    pull_policy pull_refresh_after read_only restart runtime scale secrets security_opt shm_size stdin_open
    stop_grace_period stop_signal storage_opt sysctls tmpfs tty ulimits use_api_socket user userns_mode uts volumes
    volumes_from working_dir"""


def planned(old=OLD, server=SERVER, service=None):
    choices = Choices(name="ha", ports=(1, 2), in_place=True, service=service or {})
    return build_plan(old, server, choices, SERVER.databases[1], {"shop": "secret"})


def test_each_key_of_a_service_is_carried_named_or_refused():
    assert sorted(KEYS) == COMPOSE_KEYS.split()
    for key, fate in {**KEYS, "of_a_later_compose": KeyHandling.NAMED}.items():
        service = {key: {"any": "value"}}
        named = [each.message for each in planned(service=service).remarks if each.code == "service-keys"]
        assert [message.rpartition(" ")[2] for message in named] == [key] * (fate is KeyHandling.NAMED)
        assert [each.code for each in service_problems(OLD, service, [])] == ["service-key"] * (
            fate is KeyHandling.REFUSED
        )


def test_nodes_get_what_the_server_could_reach():
    mounts = (
        Mount("/srv/import", "/import", read_only=True),
        Mount("dumps", "/dumps"),
        Mount("/srv/init", "/docker-entrypoint-initdb.d"),
        Mount("a" * 64, "/scratch", anonymous=True),
    )
    variables = {"TZ": "Asia/Tokyo", "PGHOST": "db", "POSTGRES_DB_FILE": "/name", "KEY": "two\nlines"}
    old = replace(OLD, mounts=OLD.mounts + mounts, own_environment=variables, networks={"shop_default": True})
    old = replace(old, memory=2**30, cpus=1.5, shm_size=2**30, dns=("10.0.0.2",), dns_search=("example.org",))
    found = planned(old, replace(SERVER, connects_out=True))
    assert ClusterSpec.from_toml(tomllib.loads(plan.project_files(found)["haop.toml"])).compose == ComposeSpec(
        image="postgres:17",
        memory="1024m",
        cpus=1.5,
        shm_size="1024m",
        volumes=("/srv/import:/import:ro", "dumps:/dumps"),
        networks=("shop_default",),
        dns=("10.0.0.2",),
        dns_search=("example.org",),
    )
    assert re.findall("SERVER_ENV_.*", plan.project_files(found)[".env"]) == ["SERVER_ENV_TZ='Asia/Tokyo'"]
    remarks = {each.code: each.message.rpartition(" ")[2] for each in found.remarks}
    assert (remarks["mounts"], remarks["variables-left"], "not-internal" in remarks) == ("/scratch", "KEY", True)
    assert planned(old).spec.compose.networks == ()


@pytest.mark.parametrize(
    ("change", "sharing", "code"),
    [
        ({"mounts": (Mount("/var/run/docker.sock", "/docker.sock"),)}, [], "service-key"),
        ({"network_users": ("app",)}, [], "shared-network"),
        ({}, ["app"], "shared-socket"),
    ],
)
def test_ways_to_the_server_that_would_be_lost_are_refused(change, sharing, code):
    assert [each.code for each in service_problems(replace(OLD, **change), {}, sharing)] == [code]


def test_adopted_cluster_gets_only_the_defaults_for_replication_and_for_the_log():
    spec = planned().spec
    rendered = rendering.stack_files(spec, {node.name: Endpoint(node.name, 5432) for node in spec.nodes}, ())[
        "postgresql.conf"
    ]
    of_haop = {*re.findall(r"(?m)^(\w+) =", rendered)} - spec.parameters.keys()
    replication = r"(max_)?wal_.*|max_(replication|slot|standby)_.*|hot_standby.*|recovery_.*|log_recovery_.*"
    as_in_postgres = {"checkpoint_completion_target", "checkpoint_timeout", "log_checkpoints", "synchronous_commit"}
    own = {*OWN_PARAMETERS, "password_encryption"}
    assert {name for name in of_haop if not re.fullmatch(replication, name)} - own == as_in_postgres


@pytest.mark.parametrize(
    ("port", "published", "severities"),
    [
        (0, [], []),
        (5433, ["5432", "5433"], []),
        (0, [""], []),
        (5433, ["5430-5440"], []),
        (0, ["5432"], ["INFO"]),
        (5433, ["5432"], ["INFO"]),
        (5433, [], ["INFO"]),
    ],
)
def test_endpoint_port_is_compared_with_the_published_one(port, published, severities):
    project = ComposeProject(name="shop", folder="/shop", files=())
    lines = Override(project=project, service="db", file="compose.yaml", copy=None, text="")
    bindings = {"5432/tcp": [{"HostPort": each} for each in published], "80/tcp": [{"HostPort": "5433"}]}
    assert [each.severity.name for each in port_findings(port, lines, bindings)] == severities


@pytest.mark.parametrize(("named_alone", "is_warned"), [("db", True), ("shop-db-1", False), (None, False)])
def test_plan_warns_of_a_service_that_is_named_outside_its_folder(named_alone, is_warned):
    adoption = planned(replace(OLD, project=ComposeProject(name="shop", folder="/srv/shop", files=())))
    text = "\n".join(results.planned(adoption, named_alone).text)
    assert ("instead run in /srv/shop: haop adopt db" in text) == is_warned


def test_plan_shows_the_backup_folder_but_not_the_alert_address():
    adoption = replace(planned(), protection=Protection("/mnt/dsik", alerts="slack://secret"))
    lines = results.planned(adoption, None).text
    assert ("backups: /mnt/dsik; alerts: on" in lines, "slack" in str(lines)) == (True, False)
