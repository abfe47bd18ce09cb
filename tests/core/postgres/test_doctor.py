"""`haop doctor` on real servers: it finds real problems, and `--fix` repairs only those that are safe to repair.

Each test on the shared pair breaks many things at once, because an examination is cheaper than a cluster.
"""

import json
import os
import re
import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import rejoin
from haop.core.operations.up import up
from haop.core.project import load
from haop.diagnostics.doctor.examination import Examination, examine
from haop.errors import HaopError
from haop.model.finding import Severity
from haop.model.health import Health
from haop.model.status import Reachable
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.support import Quiet

# Findings that depend on the disk and memory of the test machine, not on the cluster.
MACHINE_FINDINGS = {"disk-short", "memory-short", "etcd-slow"}


@pytest.fixture(scope="module")
def pair(runtime: str) -> Iterator[Cluster]:
    """A pair with production settings; other tests turn fsync off."""
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime=runtime, parameters={"fsync": "on"})
        with support.running(made) as cluster:
            yield cluster


@pytest.fixture
def shop(pair: Cluster) -> Iterator[Cluster]:
    """Healthy before a test, and after it."""
    yield pair
    assert up(pair, Quiet()).health is Health.HEALTHY
    wait_until(
        lambda: not problem_codes(examine(pair.project)), deadline=30, pause=0.3, waiting_for="everything to be well"
    )


def problem_codes(examination: Examination) -> set[str]:
    """Codes of errors and warnings."""
    return {f.code for f in examination.findings if f.severity is not Severity.INFO} - MACHINE_FINDINGS


def codes(cluster: Cluster) -> set[str]:
    return {finding.code for finding in examine(cluster.project).findings}


def codes_in(document: dict[str, Any], *severities: str) -> set[str]:
    """Codes of a document of `haop doctor --json`."""
    findings = (finding for check in document["checks"] for finding in check["findings"])
    return {finding["code"] for finding in findings if finding["severity"] in severities}


def message(cluster: Cluster, code: str) -> str:
    return next(finding.message for finding in examine(cluster.project).findings if finding.code == code)


def doctor(haop: Haop, cluster: Cluster, *options: str) -> support.CommandResult:
    return haop("-C", str(cluster.project.root), "doctor", *options)


def set_all(cluster: Cluster, name: str, **settings: str) -> None:
    for setting, value in settings.items():
        support.sql(cluster, name, f"ALTER SYSTEM SET {setting} = {value}")
    support.sql(cluster, name, "SELECT pg_reload_conf()")


def reset_all(cluster: Cluster, name: str, *settings: str) -> None:
    for setting in settings:
        support.sql(cluster, name, f"ALTER SYSTEM RESET {setting}")
    support.sql(cluster, name, "SELECT pg_reload_conf()")


def restart(cluster: Cluster, name: str) -> None:
    """Restart a node and wait until it answers: a node that starts while its peer stops may find no primary."""
    cluster.runtime.stop(name)
    cluster.runtime.start(cluster.engine.services()[name])
    wait_until(
        lambda: isinstance(cluster.engine.observe().node(name), Reachable),
        deadline=60,
        pause=0.1,
        waiting_for=f"{name} to answer",
    )


def await_caught_up(cluster: Cluster, standby: str) -> None:
    """Wait until the standby is streaming and has no replay lag."""

    def has() -> bool:
        status = cluster.engine.observe()
        node = status.node(standby)
        return isinstance(node, Reachable) and status.streams(standby) and status.lag_bytes(node) == 0

    wait_until(has, deadline=60, pause=0.1, waiting_for=f"{standby} to catch up")


def ignore_event(event: str, node: str) -> None:
    pass


def test_a_fresh_cluster_has_no_error_and_no_warning(shop: Cluster, haop: Haop) -> None:
    done = doctor(haop, shop, "--json")
    report = json.loads(done.out)
    assert (report["schema"], report["health"]) == ("haop.doctor/1", "healthy")
    assert codes_in(report, "error", "warning") <= MACHINE_FINDINGS
    assert report["not_examined"] == 0, [check for check in report["checks"] if check["not_examined"]]
    # The defaults use a floating image tag, and the wheel's build has no TLS. Docker may be older than 28, or run
    # without systemd. Over several hosts, async replication loses the writes of a partitioned primary. Processes have
    # their data in the project's folder.
    assert codes_in(report, "info") <= {
        "image-floating",
        "data-in-folder",
        "tls-off",
        "engine-lets-in",
        "cpu-share-common",
        "no-watchdog",
    }
    shown = doctor(haop, shop)
    assert re.search(
        rf"^{report['errors']} errors?, {report['warnings']} warnings?; {report['passed']} checks",
        shown.out,
        re.MULTILINE,
    )
    for secret in (shop.secrets.postgres_password, shop.secrets.monitor_password):
        assert secret not in shown.out + done.out


def test_doctor_finds_server_problems_and_fixes_safe_ones(shop: Cluster, haop: Haop) -> None:
    primary, standby, root = support.primary_of(shop), support.standby_of(shop), shop.project.root
    on_primary = {
        "fsync": "off",
        "full_page_writes": "off",
        "synchronous_commit": "off",
        "max_slot_wal_keep_size": "-1",
        "password_encryption": "'md5'",
    }
    on_standby = {"hot_standby_feedback": "off", "max_slot_wal_keep_size": "'900TB'"}
    set_all(shop, primary, **on_primary)
    set_all(shop, standby, **on_standby)
    for statement in (
        "SET password_encryption = 'scram-sha-256'",
        "ALTER ROLE shop PASSWORD 'another'",
        "ALTER ROLE rewinder NOLOGIN",
        "ALTER DATABASE shop OWNER TO postgres",
        "SELECT pg_create_physical_replication_slot('stranger', true)",
        "UPDATE pg_database SET datcollversion = '0' WHERE datname = 'shop'",
    ):
        support.sql(shop, primary, statement)
    support.sql(shop, standby, "SELECT pg_wal_replay_pause()")
    support.run_shell_on_node(shop, standby, 'mkdir "$PGDATA.clone"; chmod 755 "$PGDATA"')
    hba = root / "stack" / "pg_hba.conf"
    applied_hba = support.applied_file(shop, "pg_hba.conf")
    rules = applied_hba.read_text()
    for each in (hba, applied_hba):
        each.write_text(f"{rules}host all all 0.0.0.0/0 trust\nhost nonsense\n")
    (root / ".env").chmod(0o644)
    private = root / ".haop" / "local"
    private.chmod(0o755)

    expected = {
        "not-durable",
        "commit-not-durable",
        "slot-unlimited",
        "password-encryption",
        "feedback-off",
        "settings-overridden",
        "password-differs",
        "role-missing",
        "database-missing",
        "slot-unknown",
        "replay-paused",
        "collation-changed",
        "clone-left-over",
        "data-mode",
        "hba-weak",
        "hba-open",
        "hba-broken",
        "stack-edited",
        "env-readable",
        "secrets-readable",
        "disk-short",
    }
    missing = expected - codes(shop)
    assert not missing

    done = doctor(haop, shop, "--fix")
    assert done.code == 3
    assert "drop slot stranger" in done.err
    assert "--yes" in done.err, "no terminal to confirm on"
    assert "slot-unknown" in done.out, "what is left is shown"
    assert "stack-edited" in done.out
    done = doctor(haop, shop, "--fix", "--yes", "--json")
    report = json.loads(done.out)
    assert [(fix["code"], fix["outcome"]) for fix in report["fixes"]] == [("slot-unknown", "done")]
    assert not codes_in(report, "error", "warning") & {"env-readable", "secrets-readable", "slot-unknown"}
    assert (root / ".env").stat().st_mode & 0o777 == 0o600
    assert any(event.action == "doctor --fix" and "stranger" in (event.detail or "") for event in shop.project.events())

    applied_hba.write_text(rules)
    hba.unlink()  # doctor never removes an edited file; a missing one is rendered again
    assert "haop render: done" in doctor(haop, shop, "--fix").err
    reset_all(shop, primary, *on_primary)
    reset_all(shop, standby, *on_standby)
    for statement in (
        f"ALTER ROLE shop PASSWORD '{shop.secrets.database_password}'",
        "ALTER ROLE rewinder LOGIN",
        "ALTER DATABASE shop OWNER TO shop",
        "ALTER DATABASE shop REFRESH COLLATION VERSION",
    ):
        support.sql(shop, primary, statement)
    support.sql(shop, standby, "SELECT pg_wal_replay_resume()")
    support.run_shell_on_node(shop, standby, 'rmdir "$PGDATA.clone"; chmod 700 "$PGDATA"')


def test_stopped_nodes_are_reported_as_not_examined(shop: Cluster, haop: Haop) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    shop.runtime.stop(standby)
    support.sql(shop, primary, f"SELECT pg_drop_replication_slot('{shop.project.spec.node(standby).slot}')")
    done = doctor(haop, shop, "--json")
    checks = {check["code"]: check for check in json.loads(done.out)["checks"]}
    assert checks["slot-missing"]["outcome"] == "found"
    assert checks["hba-weak"]["outcome"] == "not examined"
    assert checks["hba-weak"]["not_examined"][0].startswith(f"{standby}: stopped")
    assert f"create slots on {primary}: {standby}: done" in doctor(haop, shop, "--fix").err
    assert "slot-missing" not in codes(shop)
    restart(shop, standby)
    await_caught_up(shop, standby)

    shop.runtime.stop(primary)
    assert doctor(haop, shop).code == 4
    support.sql(shop, standby, "SELECT pg_promote()")
    assert message(shop, "unmarked-primary").startswith(f"{primary} is a stopped former primary without a fence")

    support.streaming(shop).data.fence(primary)
    assert not codes(shop) & {"unmarked-primary", "fenced-restarts"}
    assert "fenced" in codes(shop)
    rejoin.rejoin(shop, primary, ignore_event)


def git(root: Path, *arguments: str) -> None:
    environment = {**os.environ, "HOME": str(root), "GIT_CONFIG_NOSYSTEM": "1"}
    subprocess.run(("git", "-C", str(root), *arguments), check=True, capture_output=True, env=environment)


@pytest.mark.quick
@pytest.mark.skipif(not shutil.which("git"), reason="git is not on this machine")
def test_secrets_missing_from_gitignore_are_found_and_fixed(folder: Path, haop: Haop) -> None:
    cluster = support.make_project(folder / "shop")
    root = cluster.project.root
    git(root, "init")
    assert not codes(cluster) & {"env-tracked", "not-ignored"}
    (root / ".gitignore").write_text("*.pyc")
    assert "not-ignored" in codes(cluster)
    assert "add .env and .haop to .gitignore: done" in doctor(haop, cluster, "--fix").err
    assert (root / ".gitignore").read_text() == "*.pyc\n.env\n.haop\n"
    assert "not-ignored" not in codes(cluster)
    git(root, "add", "--force", ".env")
    assert message(cluster, "env-tracked") == ".env is tracked by git"


def test_readable_secrets_are_found_and_fixed(folder: Path, haop: Haop) -> None:
    cluster = support.make_project(folder / "shop")
    state = cluster.project.dot_haop
    folders = [state / name for name in ("secrets/db1", "local/db1/secrets", "salvage/db1-1")]
    files = [state / name for name in ("secrets/superuser_password", "local/db1/secrets/passfile", "tls/ca.key")]
    for path in folders:
        path.mkdir(parents=True)
        path.chmod(0o755)
    for path in files:
        path.parent.mkdir(exist_ok=True)
        path.touch()
        path.chmod(0o644)
    support.chown_to_server_user(cluster)
    found = {f.message.split()[0] for f in examine(cluster.project).findings if f.code == "secrets-readable"}
    assert {str(path.relative_to(cluster.project.root)) for path in (*folders, *files)} <= found
    doctor(haop, cluster, "--fix")
    assert "secrets-readable" not in codes(cluster)
    assert {path.stat().st_mode & 0o777 for path in files} == {0o600}


@pytest.mark.quick
def test_doctor_examines_broken_project(folder: Path, haop: Haop) -> None:
    cluster = support.make_project(folder / "shop")
    root, config = cluster.project.root, (cluster.project.root / "haop.toml").read_text()
    with socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # an earlier cluster may have left TIME_WAIT
        taken.bind(("127.0.0.1", cluster.project.spec.nodes[0].port))
        taken.listen()
        assert "is in use by" in message(cluster, "up-refused")
    (root / "haop.toml").write_text(f"{config}\n# {cluster.secrets.rewind_password}\n")
    assert message(cluster, "password-committed") == "haop.toml holds a password of .env"
    (root / "haop.toml").write_text(with_missing_major(config))
    other = Cluster.of(load(root))
    assert "is not installed on this machine" in message(other, "program-missing")
    (root / "haop.toml").write_text(config.replace("fsync", "work_mem = '5MB'\nfsync"))
    (root / "stack" / "node.sh").unlink()
    assert {"stack-stale", "not-durable"} <= codes(Cluster.of(load(root)))
    assert "haop render: done" in doctor(haop, cluster, "--fix").err
    assert "stack-stale" not in codes(Cluster.of(load(root)))
    (root / ".env").unlink()
    done = doctor(haop, cluster)
    assert (done.code, ".env is missing" in done.out) == (3, True)
    assert "not examined:" in done.out
    (root / "haop.toml").write_text("[cluster")
    assert doctor(haop, cluster).code == 2


def with_missing_major(config: str) -> str:
    """Change the text of haop.toml to a PostgreSQL version that is not installed."""
    missing = next(major for major in (16, 17, 15, 18) if major not in support.installed_majors())
    return "\n".join(f"postgres = {missing}" if line.startswith("postgres =") else line for line in config.splitlines())


@pytest.mark.quick
def test_unreachable_docker_is_a_finding(folder: Path, haop: Haop, no_docker: None) -> None:
    done = haop("init", "shop", "--runtime", "compose", "--postgres", "18", "--first-port", str(support.free_ports(3)))
    assert done.code == 0, done.err
    cluster = Cluster.of(load(folder / "shop"))
    assert "Docker does not answer at" in message(cluster, "program-missing")
    done = doctor(haop, cluster)
    assert done.code == 3
    assert "Docker does not answer at" in done.out.partition("not examined:")[2]
    with pytest.raises(HaopError):
        cluster.runtime.state("db1")
