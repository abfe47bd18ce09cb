"""Every check of `haop doctor`, triggered by a table of cases; none reports a finding for a healthy cluster."""

import re
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any

import psycopg
import pytest
from rich.console import Console

from haop.addons.web.config import Passwords, Redis
from haop.backup.config import Archive, Offsite
from haop.cli.output import doctor, show
from haop.clients.postgres.connection import error_summary
from haop.core.operations.status import Assessment
from haop.core.project import Project
from haop.diagnostics.doctor import fixes
from haop.diagnostics.doctor.check import CheckOutcome, Diagnosis
from haop.diagnostics.doctor.checks.cluster import CLUSTER
from haop.diagnostics.doctor.checks.hazards import HAZARDS
from haop.diagnostics.doctor.checks.unreplicated import UNREPLICATED
from haop.diagnostics.doctor.examination import REGISTRY, judge
from haop.diagnostics.doctor.facts import Facts, GitFacts, StackFacts
from haop.model import catalogue
from haop.model.config.sections import ComposeSpec
from haop.model.config.spec import Durability, NodeSpec
from haop.model.diagnosis import (
    EtcdMemberFacts,
    HostFacts,
    MountFacts,
)
from haop.model.finding import Finding, Gap, Severity
from haop.model.health import Health
from haop.model.service import DiskFacts
from haop.model.settings import PendingSetting
from haop.system.clock import SYSTEM_CLOCK
from tests.observed import cluster, finding_codes, primary, slot, standby, unreachable
from tests.unit.samples.doctor_facts import (
    GB,
    MB,
    PATRONI,
    SECRETS,
    SETTINGS,
    VERIFIERS,
    WEB,
    Change,
    container,
    healthy_facts,
    rule,
    spec,
    status_finding,
    verifier,
)

if TYPE_CHECKING:
    from collections.abc import Mapping


def project(**values: Any) -> Change:
    return lambda facts: replace(facts, project=replace(facts.project, **values))


def certificate_expiry(server: str, days: int) -> Change:
    """The server's certificate expires in that many days."""
    return lambda facts: replace(facts, certificates={server: SYSTEM_CLOCK.now() + timedelta(days=days)})


def voter(host: str, **values: Any) -> Change:
    def change(facts: Facts) -> Facts:
        seen = facts.etcd_members[host]
        assert isinstance(seen, EtcdMemberFacts)
        return replace(facts, etcd_members={**facts.etcd_members, host: replace(seen, **values)})

    return change


def watchdog(name: str, state: str) -> Change:
    def named(facts: Facts) -> Facts:
        return spec(hosts=replace(facts.spec.hosts, watchdog="/dev/watchdog"))(facts)

    return both(named, outlook(name, watchdog=state))


def outlook(node: str, **values: Any) -> Change:
    def change(facts: Facts) -> Facts:
        seen = facts.node_probes[node]
        assert isinstance(seen, HostFacts)
        return replace(facts, node_probes={**facts.node_probes, node: replace(seen, **values)})

    return change


def patroni(**values: Any) -> Change:
    return lambda facts: replace(facts, patroni={**PATRONI, **values})


def application(**values: Any) -> Change:
    return spec(sidecars={"web": replace(WEB, **values)})


def machine(**values: Any) -> Change:
    return lambda facts: replace(facts, machine=replace(facts.machine, **values))


def server(name: str, **values: Any) -> Change:
    def change(facts: Facts) -> Facts:
        return replace(facts, servers={**facts.servers, name: replace(facts.reachable_servers[name], **values)})

    return change


def setting(name: str, **values: str) -> Change:
    return server(name, settings={**SETTINGS, **values})


def place(name: str, **values: Any) -> Change:
    def change(facts: Facts) -> Facts:
        seen = facts.disks[name]
        assert isinstance(seen, DiskFacts)
        return replace(facts, disks={**facts.disks, name: replace(seen, **values)})

    return change


def unreplicated(code: str) -> Change:
    finding = Finding(code=code, severity=Severity.WARNING, message="so it is", hint="do this")
    return lambda facts: replace(facts, unreplicated=(finding,))


def both(*changes: Change) -> Change:
    def change(facts: Facts) -> Facts:
        for one in changes:
            facts = one(facts)
        return facts

    return change


def all_stopped(facts: Facts) -> Facts:
    return replace(facts, servers={"db1": GONE, "db2": GONE})


E, W, I = Severity.ERROR, Severity.WARNING, Severity.INFO  # noqa: E741 - short, for the table
GONE = Gap("db2: stopped")
LOCKED = Gap(
    f"db2: {error_summary(psycopg.OperationalError('password authentication failed'))}", is_password_rejected=True
)
anonymous = MountFacts(kind="volume", source="0" * 64, target="/var/lib/postgresql")
folder = MountFacts(kind="bind", source="/Users/me/data", target="/var/lib/postgresql")

# code, what is changed, severity, node, words of the message
CASES: list[tuple[str, Change, Severity, str | None, str]] = [
    ("env-unusable", both(project(env_mode=None), lambda f: replace(f, secrets=Gap("x"))), E, None, ".env is missing"),
    ("env-unusable", lambda f: replace(f, secrets=Gap("MONITOR_PASSWORD is empty")), E, None, "MONITOR_PASSWORD"),
    ("env-readable", project(env_mode=0o640), E, None, "mode 640"),
    (
        "env-variable",
        project(variables=(Finding(code="env-variable", severity=W, message="NOTIFY_URLS in .env", hint="write it"),)),
        W,
        None,
        "NOTIFY_URLS in .env",
    ),
    ("secrets-readable", project(exposed=((".haop/tls/ca.key", 0o644),)), E, None, ".haop/tls/ca.key"),
    ("folder-writable", project(writable=(("haop.toml", 0o666),)), W, None, "haop.toml is writable by other users"),
    ("file-backup-readable", project(open_snapshots=("/usb/haop-files", 0o777)), W, None, "haop-files (mode 777)"),
    (
        "link-among-data",
        project(links=((".haop/local/db1/log", "/etc/shadow"),)),
        W,
        None,
        "a symbolic link to /etc/shadow",
    ),
    (
        "application-superuser",
        server("db1", privileges={"shop": "a superuser", "dba": "a superuser"}),
        W,
        None,
        "role shop is a superuser",
    ),
    ("search-path-set", server("db1", search_path='evil, "pg_catalog"'), W, None, "come before PostgreSQL's own"),
    ("search-path-set", server("db1", search_path="shop, public"), I, None, "sets search_path to shop, public"),
    (
        "definer-open",
        server("db1", definers=("public.pay(integer)",)),
        W,
        None,
        "public.pay(integer) runs as a superuser",
    ),
    ("engine-lets-in", machine(engine=20), I, None, "Docker 20 lets machines"),
    ("password-committed", project(leaks=("haop.toml",)), E, None, "haop.toml holds a password"),
    ("env-tracked", project(git=GitFacts(tracked=(".env",))), E, None, ".env is tracked"),
    ("not-ignored", project(git=GitFacts(unignored=(".env",))), W, None, "does not ignore .env"),
    ("stack-edited", project(stack=StackFacts(edited=("node.sh",))), W, None, "stack/node.sh was edited"),
    (
        "stack-stale",
        project(stack=StackFacts(stale=("node.sh", "pg_hba.conf"))),
        W,
        None,
        "stack/node.sh, stack/pg_hba",
    ),
    ("stack-stale", project(stack=StackFacts(mounts_missing=True)), W, None, "are missing"),
    ("data-in-folder", project(inside=("the data of db1 (/srv/shop/data)",)), I, None, "folder: the data of db1"),
    ("not-in-haop-toml", lambda f: replace(f, orphans=("db3",)), I, "db3", "db3 is not in haop.toml"),
    ("up-refused", project(refusal=("port 5432 is in use", "stop it")), E, None, "port 5432 is in use"),
    ("image-floating", spec(compose=ComposeSpec(image="postgres:latest")), W, None, "postgres:latest"),
    ("image-floating", spec(compose=ComposeSpec(image="host:5000/own")), W, None, "may bring any version"),
    ("image-floating", spec(compose=ComposeSpec()), I, None, "postgres:18"),
    ("image-floating", spec(sidecars={"redis": Redis()}), I, None, "redis:7"),
    ("single-host", application(environment={"A": "postgres://u@db1:5432/shop"}), W, None, "A of the app"),
    ("single-host", application(environment={"PGHOST": "db2"}), W, None, "names only db2"),
    ("single-host", application(environment={"DSN": "host=db1 dbname=shop"}), W, None, "names only db1"),
    ("sync-one-standby", spec(durability=Durability.SYNC), W, None, "one standby"),
    ("salvage-large", project(salvage_bytes=3 * GB), I, None, "3.0 GiB of discarded WAL"),
    ("log-long", both(spec(runtime="local"), project(log_bytes={"db1": 10 * MB, "db2": GB})), W, "db2", "1.0 GiB"),
    ("program-missing", machine(problems=(("Docker does not answer", "start it"),)), E, None, "Docker does not"),
    ("disk-short", both(place("db1", free_bytes=8 * GB), place("db2", free_bytes=8 * GB)), W, None, "db1, db2"),
    ("disk-short", both(place("db1", filesystem="/dev/vdb", free_bytes=GB)), E, "db1", "1.0 GiB (1 %) free; WAL"),
    ("disk-short", place("db1", filesystem="/dev/vdb", free_bytes=GB, size_bytes=5 * GB), E, "db1", "1.0 GiB free"),
    ("disk-short", place("db1", filesystem="/dev/vdb", size_bytes=1000 * GB), Severity.INFO, "db1", "almost full"),
    ("memory-short", machine(memory_bytes=300 * MB), W, None, "256.0 MiB of the machine's 300.0 MiB"),
    ("memory-short", container("db1", memory_bytes=200 * MB), W, "db1", "128.0 MiB of the 200.0 MiB"),
    ("clock-skew", server("db2", skew_seconds=-3.0), W, "db2", "-3.0 s"),
    ("data-mode", place("db2", mode=0o755), E, "db2", "mode 755"),
    ("data-mode", place("db2", owned=False), E, "db2", "does not belong to the server's user"),
    ("not-durable", setting("db1", fsync="off"), E, "db1", "fsync is off"),
    ("not-durable", setting("db2", full_page_writes="off"), E, "db2", "full_page_writes is off"),
    ("not-durable", both(spec(parameters={"fsync": "off"}), all_stopped), E, None, "fsync is off in haop.toml"),
    ("commit-not-durable", setting("db1", synchronous_commit="off"), W, "db1", "a crash loses"),
    (
        "commit-not-durable",
        both(spec(durability=Durability.SYNC), setting("db1", synchronous_commit="local")),
        E,
        "db1",
        "wants commits to wait",
    ),
    ("wal-minimal", setting("db1", wal_level="minimal"), E, "db1", "no standby can follow"),
    ("feedback-off", setting("db2", hot_standby_feedback="off"), I, "db2", "can cancel its queries"),
    ("slot-unlimited", setting("db1", max_slot_wal_keep_size="-1"), W, "db1", "may fill the disk"),
    ("settings-lower", setting("db1", max_connections="200"), E, "db2", "max_connections is 100 on db2, 200 on"),
    ("settings-lower", setting("db2", max_locks_per_transaction="10"), E, "db2", "max_locks_per_transaction is 10"),
    ("settings-overridden", server("db1", overridden=("work_mem",)), W, "db1", "work_mem"),
    (
        "restart-needed",
        server("db2", pending=(PendingSetting("max_connections", "100", "200"),)),
        I,
        "db2",
        "100 → 200",
    ),
    ("password-encryption", setting("db1", password_encryption="md5"), W, "db1", "password_encryption is md5"),
    ("listens-beyond-loopback", setting("db1", listen_addresses="127.0.0.1, 10.0.0.1"), W, "db1", "10.0.0.1"),
    ("hba-weak", server("db1", rules=(rule(3, "all", method="trust"), rule(4, "replication"))), E, "db1", "line 3"),
    ("hba-weak", server("db1", rules=(rule(3, "all", method="md5"), rule(4, "replication"))), W, "db1", "is md5"),
    ("hba-weak", server("db1", rules=(rule(3, "all", method="ldap"), rule(4, "replication"))), W, "db1", "is ldap"),
    ("hba-open", server("db1", rules=(rule(3, "all", "all"), rule(4, "replication"))), W, "db1", "any address"),
    ("hba-broken", server("db1", rules=(rule(3, "all"),)), E, "db1", "no line for replication"),
    ("hba-broken", server("db1", rules=(replace(rule(3, "replication"), error="bad mask"),)), E, "db1", "bad mask"),
    (
        "role-missing",
        server("db1", verifiers={k: v for k, v in VERIFIERS.items() if k != "monitor"}),
        E,
        None,
        "no role monitor",
    ),
    (
        "password-differs",
        server("db1", verifiers={**VERIFIERS, "shop": verifier("x")}),
        E,
        None,
        "the password of shop does not match DATABASE_PASSWORD",
    ),
    ("password-differs", lambda f: replace(f, servers={**f.servers, "db2": LOCKED}), E, "db2", "POSTGRES_PASSWORD"),
    ("password-differs", server("db1", verifiers={**VERIFIERS, "shop": "md500"}), E, None, "not stored as SCRAM"),
    ("database-missing", server("db1", databases={}), E, None, "no database shop"),
    ("database-missing", server("db1", databases={"shop": "me"}), W, None, "belongs to me"),
    ("ctype-ascii", server("db1", ascii_ctype=("postgres", "shop")), Severity.INFO, None, "shop has LC_CTYPE C"),
    (
        "search-stale",
        lambda facts: replace(facts, stale={"the index words": "REINDEX INDEX words"}),
        E,
        None,
        "the index words",
    ),
    ("collation-changed", server("db2", collations=("database shop (1, now 2)",)), E, "db2", "(1, now 2)"),
    (
        "slot-unknown",
        server("db1", slots=(slot("db2"), slot("db9", active=False))),
        W,
        "db1",
        "the inactive slot db9 on db1",
    ),
    ("slot-unknown", server("db2", slots=(slot("db1", active=False),)), W, "db2", "the inactive slot db1 on db2"),
    ("slot-unknown", server("db1", slots=(slot("db2"), slot("cdc", active=False, physical=False))), W, "db1", "cdc"),
    ("slot-unreserved", server("db1", slots=(slot("db2", status="unreserved"),)), W, None, "the slot db2"),
    ("replay-paused", server("db2", replay="paused"), E, "db2", "replay is paused on db2"),
    ("clone-left-over", server("db2", leftovers=("/data.clone",)), W, "db2", "/data.clone"),
    (
        "unmarked-primary",
        lambda f: replace(f, stale_primaries={"db2": True}),
        W,
        "db2",
        "without a fence; db1 is primary",
    ),
    ("fenced-restarts", container("db2", running=False, fence="fenced"), E, "db2", "restart policy unless-stopped"),
    ("restart-policy", container("db2", restart="no"), W, "db2", "is no, not unless-stopped"),
    ("health-check", container("db2", health=("CMD-SHELL", "pg_isready")), W, "db2", "CMD-SHELL pg_isready"),
    ("health-check", container("db2", health=()), W, "db2", "none"),
    ("cpu-share-common", container("db2", common_share=True), I, None, "CPU share of one program"),
    ("stop-too-hard", container("db2", stop_seconds=10), W, "db2", "killed after 10 s"),
    ("stop-too-hard", container("db2", stop_signal="SIGTERM"), W, "db2", "SIGTERM"),
    ("mount-wrong", container("db2", mounts=()), E, "db2", "/var/lib/postgresql"),
    ("mount-wrong", spec(postgres=15), E, "db1", "/var/lib/postgresql/data, where PostgreSQL 15"),
    ("anonymous-volume", container("db2", mounts=(anonymous,)), W, "db2", "anonymous volume"),
    ("data-on-macos-folder", both(machine(system="darwin"), container("db2", mounts=(folder,))), W, "db2", "/Users/me"),
    ("port-open", container("redis", published=("*:6379",)), W, "redis", "published on *:6379"),
    ("password-inspected", container("db1", leaking=("POSTGRES_PASSWORD",)), E, "db1", "POSTGRES_PASSWORD of db1"),
    ("container-outdated", container("web", outdated=True), I, "web", "older stack/compose.yaml"),
    ("etcd-slow", voter("h1", fsync_seconds=0.08), W, "h1", "waits 80 ms"),
    ("hosts-far", outlook("db2", round_trips={"db1:5432": 0.08}), W, "db2", '80 ms; pace "lan" allows for 50 ms'),
    (
        "host-port-closed",
        outlook("db2", closed={"etcd-h1:2380": "timed out"}),
        E,
        "db2",
        "cannot connect to port 2380 of etcd-h1: timed out",
    ),
    ("large-packets-dropped", outlook("db2", narrow=("10.0.0.1",)), E, "db2", "reach 10.0.0.1, but large ones do not"),
    ("packages-differ", outlook("db2", packages={"libc6": "2.41"}), W, "db2", "differ: libc6 2.36 and 2.41"),
    ("no-watchdog", spec(durability=Durability.ASYNC), I, None, "acknowledges writes for some seconds"),
    ("watchdog-unusable", watchdog("db2", "missing"), W, "db2", "does not have /dev/watchdog"),
    ("watchdog-unusable", watchdog("db2", "read-only"), W, "db2", "may not write"),
    ("watchdog-unusable", watchdog("db2", "other"), W, "db2", "is no watchdog"),
    ("watchdog-unusable", watchdog("db1", "idle"), W, "db1", "the primary db1 has not armed"),
    ("pooler-old", lambda facts: replace(facts, pooler="1.18.0-1"), W, None, "PgBouncer 1.18.0-1 lacks"),
    (
        "backup-keep-ambiguous",
        spec(sidecars={"backup": Archive(repository="/b", ambiguous_keep="6")}),
        W,
        None,
        "6 minutes or 6 months",
    ),
    ("pooler-prepared-statements", lambda facts: replace(facts, pooler="1.20.1"), W, None, "need PgBouncer 1.21"),
    ("certificate-ends", certificate_expiry("db1", 30), W, "db1", "of db1 ends on"),
    ("certificate-ends", certificate_expiry("db1", 2), E, "db1", "of db1 ends on"),
    ("certificate-ends", certificate_expiry("etcd on h1", -1), E, "etcd on h1", "of etcd on h1 ended on"),
    ("etcd-versions-differ", voter("h2", version="3.5.30"), W, None, "h1 3.6.14, h2 3.5.30"),
    ("patroni-settings", patroni(ttl=20, retry_timeout=10), E, None, "is 25 s"),
    ("patroni-settings", patroni(failsafe_mode=False), W, None, "failsafe_mode is off"),
    (
        "patroni-settings",
        both(spec(durability=Durability.SYNC), patroni(synchronous_mode=False)),
        E,
        None,
        "durability is sync",
    ),
    ("timeline-unknown", server("db2", rules=(rule(1, "all"), rule(2, "replication"))), E, "db2", "local replication"),
    *((check.code, status_finding(check.code), E, "db2", "so it is") for check in CLUSTER),
    *((check.code, unreplicated(check.code), W, None, "so it is") for check in UNREPLICATED),
]


def examined(code: str, change: Change = lambda it: it) -> Diagnosis:
    check = next(check for check in REGISTRY if check.code == code)
    facts = change(healthy_facts(check.runtime or "compose"))
    return next(diagnosis for diagnosis in judge(facts).diagnoses if diagnosis.code == code)


@pytest.mark.parametrize(("code", "change", "severity", "name", "words"), CASES)
def test_each_check_detects_its_case(
    code: str, change: Change, severity: Severity, name: str | None, words: str
) -> None:
    diagnosis = examined(code, change)
    assert diagnosis.outcome is CheckOutcome.FOUND
    hits = [finding for finding in diagnosis.findings if words in finding.message and finding.node == name]
    assert [(finding.code, finding.severity) for finding in hits[:1]] == [(code, severity)], diagnosis.findings
    assert hits[0].hint, "an operator must know what to do"


def test_every_check_has_a_case_and_an_explanation() -> None:
    codes = [check.code for check in REGISTRY]
    assert len(codes) == len(set(codes))
    assert {case[0] for case in CASES} == set(codes)
    of_projects = (code for code, entry in catalogue.status_entries().items() if not entry.of_machine)
    assert set(codes) == {*of_projects, *catalogue.doctor_entries()} - {"host-silent"}, "only a notifier sees it"


def test_the_catalogue_has_the_severity_of_each_case() -> None:
    judged = catalogue.doctor_entries().keys() - {check.code for check in UNREPLICATED}  # their cases invent a finding
    own = [(code, severity) for code, _, severity, *_ in CASES if code in judged]
    assert [case for case in own if case[1] not in catalogue.doctor_entries()[case[0]].severities] == []


def test_rclone_is_not_pinned_to_the_image_that_haop_builds_from_it():
    def with_offsite(facts):
        built = replace(facts.containers["db1"], image_id="sha256:" + "a" * 64, digest="sha256:" + "a" * 64)
        return replace(facts, containers={**facts.containers, "offsite": built})

    findings = examined("image-floating", both(spec(sidecars={"offsite": Offsite(store="b/p")}), with_offsite)).findings
    (hint,) = (finding.hint for finding in findings if "rclone" in finding.message)
    assert hint.startswith("name a minor version or a digest under [offsite]")


def test_each_hazard_has_an_alert_and_no_other_finding_of_doctor() -> None:
    """The guard runs only the rules of the hazards."""
    assert {code for code, entry in catalogue.doctor_entries().items() if entry.alerts} == {
        each.code for each in HAZARDS
    }


def test_a_finding_of_status_is_shown_on_a_runtime_that_has_no_check_for_it() -> None:
    examination = judge(status_finding("addon-down")(healthy_facts("local")))
    assert [finding.code for finding in examination.findings] == ["addon-down"]


def test_every_finding_of_status_has_its_check() -> None:
    status = (
        "core/project/unfinished.py",
        "upgrade/unfinished.py",
        "steps/adoption/findings.py",
        "steps/adoption/unfinished.py",
        "steps/drift/findings.py",
        "application/exposed_backups.py",
        "application/exposed_secrets.py",
        "core/operations/desired_configuration.py",
        "steps/follow/application/coverage.py",
        "backup/files/findings.py",
        "backup/defaults.py",
        "backup/gaps.py",
        "backup/store/changes.py",
        "steps/file_sync/findings.py",
        "steps/follow/application/stale_services.py",
        "steps/follow/findings.py",
        "steps/follow/unfinished.py",
        "model/finding.py",
        "model/container_health.py",
        "steps/protect/engine.py",
        "steps/protect/provisional.py",
        "core/project/losses.py",
        "core/project/unskipped_ids.py",
        "core/cluster/access.py",
        "core/cluster/disks.py",
        "core/cluster/limits.py",
        "core/cluster/missing_resources.py",
        "core/operations/lost_state_directory.py",
        "steps/drift/lost_mounts.py",
        "addons/endpoint/findings.py",
        "core/engines/patroni/cuts.py",
        "addons/logical/findings.py",
        "core/engines/patroni/lag.py",
        "backup/store/findings.py",
        "backup/store/hooks.py",
        "restore/drill/feature.py",
        "restore/deployment/feature.py",
    )
    status += tuple(f"{feature}/feature.py" for feature in ("backup", "drills", "guard", "monitoring", "addons/pooler"))
    raised = finding_codes("core/engines/patroni/findings.py", "model/health.py", "model/external_files.py", *status)
    assert len(raised) > 20
    assert raised - {"restart-needed", "pooler-prepared-statements", "disk-short", "certificate-ends"} == {
        check.code for check in CLUSTER
    }, "checked elsewhere"


def test_adopted_anonymous_volume_passes_if_named_in_haop_toml() -> None:
    nodes = (NodeSpec("db1", 5432), NodeSpec("db2", 5433, volume=anonymous.source))
    change = both(spec(nodes=nodes), container("db2", mounts=(anonymous,)))
    for code in ("mount-wrong", "anonymous-volume"):
        assert examined(code, change).outcome is CheckOutcome.PASSED


@pytest.mark.parametrize("runtime", ["local", "compose", "hosts"])
def test_healthy_cluster_passes_every_check_of_its_runtime(runtime: str) -> None:
    examination = judge(healthy_facts(runtime))
    assert examination.findings == ()
    assert {diagnosis.outcome for diagnosis in examination.diagnoses} == {CheckOutcome.PASSED}
    expected = {check.code for check in REGISTRY if check.runtime in {None, runtime}}
    assert {diagnosis.code for diagnosis in examination.diagnoses} == expected
    assert doctor.exit_code(examination) == 0


def without_observations(facts: Facts) -> Facts:
    """The facts if nothing could be inspected."""
    gap = Gap("nothing answers")
    everywhere: Mapping[str, Gap] = dict.fromkeys(("db1", "db2"), gap)
    return replace(
        facts,
        secrets=SECRETS,
        assessment=gap,
        servers=everywhere,
        disks=everywhere,
        stale_primaries={},
        orphans=gap,
        certificates=everywhere,
        pooler=gap,
        containers=dict.fromkeys(facts.containers, gap),
        project=replace(facts.project, leaks=gap, stack=gap, git=gap, refusal=gap),
    )


def test_unexamined_check_never_passes() -> None:
    examination = judge(without_observations(healthy_facts("compose")))
    passed = {diagnosis.code for diagnosis in examination.ended(CheckOutcome.PASSED)}
    # These need only haop.toml, .env and this machine.
    alone = {"env-unusable", "env-readable", "secrets-readable", "image-floating", "single-host", "sync-one-standby"}
    alone |= {"salvage-large", "folder-writable", "engine-lets-in", "backup-keep-ambiguous", "env-variable"}
    alone |= {"file-backup-readable"}
    assert passed == alone | {"data-in-folder", "program-missing", "interrupted", "secrets-in-environment"}
    assert examination.findings == ()
    assert doctor.document(examination, ())["not_examined"] == len(examination.ended(CheckOutcome.NOT_EXAMINED))


def test_only_a_check_that_failed_to_run_is_inconclusive() -> None:
    facts = healthy_facts("local")
    assert doctor.exit_code(judge(project(git=Gap("does not apply"))(facts))) == 0
    broken = project(git=Gap("git does not answer", failed=True))(facts)
    assert doctor.exit_code(judge(broken)) == 5
    assert doctor.exit_code(judge(project(env_mode=0o644)(broken))) == 3


def test_a_finding_on_one_node_does_not_hide_that_another_was_not_examined() -> None:
    silent: Change = lambda f: replace(f, servers={**f.servers, "db2": GONE})  # noqa: E731
    diagnosis = examined("not-durable", both(setting("db1", fsync="off"), silent))
    assert diagnosis.outcome is CheckOutcome.FOUND
    assert diagnosis.gaps == ("db2: stopped",)
    assert examined("not-durable", silent).outcome is CheckOutcome.NOT_EXAMINED


def test_a_finding_that_the_registry_does_not_know_yet_is_shown() -> None:
    examination = judge(status_finding("brand-new")(healthy_facts("local")))
    assert [finding.code for finding in examination.findings] == ["brand-new"]


@pytest.mark.parametrize(
    "value", ["postgres://u@db1:5432,db2:5432/shop", "host=db1,db2 dbname=shop", "db1,db2", "https://db1.example.org/x"]
)
def test_multi_host_dsn_passes_the_single_host_check(value: str) -> None:
    assert examined("single-host", application(environment={"A": value})).outcome is CheckOutcome.PASSED


def test_password_inspected_passes_if_haop_toml_asks_for_variables() -> None:
    change = both(application(passwords=Passwords.ENV), container("web", leaking=("DATABASE_URL",)))
    assert examined("password-inspected", change).outcome is CheckOutcome.PASSED


def test_exit_code_is_4_without_exactly_one_primary() -> None:
    facts = healthy_facts("local")
    assert isinstance(facts.assessment, Assessment)
    for health, code in ((Health.NO_PRIMARY, 4), (Health.TWO_PRIMARIES, 4), (Health.DEGRADED, 0)):
        assert doctor.exit_code(judge(replace(facts, assessment=replace(facts.assessment, health=health)))) == code
    assert doctor.exit_code(judge(setting("db1", fsync="off")(facts))) == 3


def test_safe_fixes_are_planned_and_dropping_a_slot_needs_confirmation() -> None:
    change = both(
        project(
            env_mode=0o644,
            exposed=((".haop/secrets", 0o755),),
            stack=StackFacts(stale=("node.sh",)),
            git=GitFacts(unignored=(".haop/rendered.json",)),
        ),
        container("db2", running=False, fence="fenced"),
        status_finding("slot-missing"),
        server("db1", slots=(slot("db9", active=False), slot("cdc", active=False, physical=False))),
    )
    facts = change(healthy_facts("compose"))
    planned = fixes.plan(Project(Path("/nowhere"), facts.spec), facts)
    assert [(fix.code, fix.title) for fix in planned] == [
        ("env-readable", "chmod 600 .env"),
        ("secrets-readable", "chmod 700 .haop/secrets"),
        ("not-ignored", "add .haop to .gitignore"),
        ("stack-stale", "haop render"),
        ("fenced-restarts", "set restart policy of db2 to no"),
        ("slot-missing", "create slots on db1: db2"),
        ("slot-unknown", "drop slot db9 on db1"),
    ]
    assert [fix.code for fix in planned if fix.question] == ["slot-unknown"]
    edited = project(stack=StackFacts(stale=("node.sh",), edited=("pg_hba.conf",)))(healthy_facts("local"))
    assert fixes.plan(Project(Path("/nowhere"), edited.spec), edited) == (), "hand edits are never overwritten"


def test_the_report_names_errors_first_and_what_was_not_examined() -> None:
    change = both(
        spec(durability=Durability.SYNC),
        setting("db1", fsync="off"),
        lambda f: replace(f, servers={**f.servers, "db2": GONE}),
    )
    console = Console(width=160)
    with console.capture() as captured:
        console.print(doctor.report(judge(change(healthy_facts("local")))))
    text = captured.get()
    lines = [line.rstrip() for line in text.splitlines()][6:]  # after the five questions
    assert lines[0].startswith("error   not-durable       fsync is off on db1")
    assert lines[1].startswith("        why  A crash of the machine")
    assert lines[2].startswith("        fix  set fsync in haop.toml")
    assert lines[3].startswith("warning sync-one-standby")
    assert re.fullmatch(r"1 error, 1 warning; \d+ checks passed; \d+ not examined:", lines[6])
    assert lines[7].startswith("  db2: stopped (")


def test_unreachable_node_leaves_its_checks_unexamined() -> None:
    facts = healthy_facts("local")
    status = cluster(primary("db1"), unreachable("db2", "no answer within 2 s"))
    facts = replace(facts, assessment=Assessment(status, (), Health.DEGRADED, {}))
    gaps = {diagnosis.code: diagnosis.gaps for diagnosis in judge(facts).diagnoses}
    assert gaps["two-primaries"] == gaps["tls-off"] == gaps["lagging"] == ("db2: no answer within 2 s",)
    assert gaps["slot-missing"] == ()


def test_follower_lists_the_checks_of_a_primary_only_in_json() -> None:
    facts = healthy_facts("local")
    assessment = Assessment(cluster(standby("db1")), (), Health.HEALTHY, {})
    examination = judge(replace(facts, spec=facts.spec.as_follower(), assessment=assessment))
    console = Console(width=160)
    with console.capture() as captured:
        console.print(doctor.report(examination))
    assert captured.get().endswith(" checks passed\n")
    checks = {check["code"]: check["not_examined"] for check in doctor.document(examination, ())["checks"]}
    assert checks["role-missing"] == ["a follower has no primary"]


def test_fix_names_the_file_from_the_current_folder() -> None:
    (finding,) = examined("env-readable", project(env_mode=0o644, folder=Path("my shop-ha"))).findings
    assert finding.hint == "chmod 600 'my shop-ha/.env'"


def test_long_command_stays_on_one_line_in_a_pipe(capsys: pytest.CaptureFixture[str]) -> None:
    change = server(
        "db1", privileges={"shop": "a superuser"}, bootstrap_role="shop", databases={"shop": "shop", "wiki": "shop"}
    )
    examination = judge(change(healthy_facts("local")))
    show(doctor.result(examination, ()))
    (finding,) = examination.findings
    first, last = str(finding.hint).split(" && ")
    assert ("-d wiki -v more=on" in first, "-d shop -v role=shop" in last) == (True, True)
    assert f"fix  {finding.hint}\n" in capsys.readouterr().out
