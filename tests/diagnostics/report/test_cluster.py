"""Secrets planted in every source of a real cluster are not in its report, and what a helper needs is."""

import json
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import psycopg
import pytest

from haop.core.cluster import Cluster
from haop.core.project import load_folder
from haop.errors import HaopError
from haop.guard import process, service
from haop.system.waiting import wait_until
from tests import support
from tests.diagnostics.report import forms, leaks, problems, report

# Values of plain words and of digits, which the list of words would let pass, and one that haop cannot know.
ROW, CARD, TOKEN = "orphan window lock", "411111111111", "zq7Xk2Lw9Vb4"
STATEMENTS = (
    "CREATE TABLE patients (name text PRIMARY KEY, card bigint CHECK (card < 5))",
    f"INSERT INTO patients VALUES ('{ROW}', 1), ('{ROW}', 2)",
    f"INSERT INTO patients VALUES ('{TOKEN}', {CARD})",
    f"SELECT '{ROW}'::int",
    f"SELECT 1,\n'{ROW}',\n{CARD} {CARD}",
    f"DO $$ BEGIN RAISE LOG 'connection received: {ROW}'; RAISE WARNING '{ROW}'; END $$",
    f"DO $$ BEGIN RAISE '{ROW}' USING ERRCODE = '53100', DETAIL = '{CARD}', HINT = '{ROW}'; END $$",
    f"COPY (SELECT 1) TO PROGRAM 'echo {ROW} {CARD} >&2; exit 1'",
    f"CREATE ROLE clerk PASSWORD '{TOKEN}'",
    f"ALTER SYSTEM SET archive_cleanup_command = 'true {ROW}'",
    "SELECT pg_reload_conf()",
)


@pytest.mark.runtimes("local", "compose")  # the logs have other sources
def test_a_report_has_no_planted_secret_and_all_that_helps(folder, haop, runtime):
    parameters = {
        "log_statement": "all",
        "work_mem": "7MB",
        "archive_command": f"true {TOKEN}",
        '"app.signing"': CARD,
    }
    cluster = support.make_project(folder / "shop", runtime=runtime, parameters=parameters, guard=True)
    root, password = cluster.project.root, cluster.secrets.database_password
    with (root / "haop.toml").open("a") as config:
        config.write(f"# {ROW}\n")
    with (root / ".env").open("a") as env:
        env.write("OFFSITE_PASSWORD='correct table/space @ last'\n")
    known = [value for key, value in cluster.secrets.values.items() if "PASSWORD" in key]
    secrets = [*known, cluster.secrets.reader_password, "correct table/space @ last", ROW, CARD, TOKEN, "patients"]
    quoted = f'{" ".join(forms(secrets[-5]))} {password} https://me:{TOKEN}@example.org: "{ROW}" DETAIL: {CARD}'
    cluster = Cluster.of(load_folder(root))
    with support.running(cluster):
        drill = haop("-C", "shop", "drill", "failover", "--fault", "stop", "--yes", "--reason", ROW, "--json")
        assert drill.code == 0, drill.out + drill.err
        primary = support.primary_of(cluster)
        with support.connect(cluster, primary, cluster.accounts.admin) as session:
            session.execute(f"SET application_name = '{TOKEN}'")
            for statement in STATEMENTS:
                with suppress(psycopg.Error):
                    session.execute(statement)
        with pytest.raises(HaopError, match="read-only"):
            support.sql(cluster, support.standby_of(cluster), "CREATE TABLE patients ()")

        def logged() -> str:
            return "\n".join(line.message for line in cluster.runtime.logs([primary]))

        wait_until(lambda: f'changed to "true {ROW}"' in logged(), waiting_for="the reload", deadline=30)
        assert all(planted in logged() for planted in (f"Key (name)=({ROW})", CARD, TOKEN))
        cluster.project.record("restore", "failed", at=datetime.now(UTC), detail=f"cannot copy {quoted}")
        add_to_guard_log(cluster, f"db1: cannot connect {quoted}\n{ROW}\n{CARD}")

        files = report(haop, root=root)
        assert leaks(files, secrets) == []
        assert problems(files) == {}
        status, log = json.loads(files["status.json"]), files[f"logs/{primary}.log"]
        assert (status["cluster"], status["primary"]) == (cluster.project.spec.name, primary)
        assert json.loads(files["doctor.json"])["passed"] > 30
        assert json.loads(files["configuration.json"])["postgres"]["parameters"]["work_mem"] == "7MB"
        assert json.loads(files["variables.json"])["OFFSITE_PASSWORD"] == "set"
        assert [(each["fault"], each["verdict"]) for each in json.loads(files["drills.json"])] == [("stop", "passed")]
        assert '"action": "drill failover stop"' in files["events.jsonl"]
        assert '"detail": "cannot copy [hidden]' in files["events.jsonl"]
        assert "database system is ready to accept connections" in log
        assert "ERROR 23505 UniqueViolation" in log
        assert 'parameter "archive_cleanup_command" changed to [hidden]' in log
        assert "cannot execute CREATE TABLE in a read-only" in files[f"logs/{support.standby_of(cluster)}.log"]
        assert "db1: cannot connect [hidden]" in files["logs/guard.log"]
        assert_reports_of_a_broken_cluster(haop, cluster, primary, secrets)


def add_to_guard_log(cluster, message):
    if not cluster.project.spec.guard_is_service:
        with process.log(cluster.project).open("a") as log:
            log.write(f"2026-01-31 08:00:00.000 {message}\n")
        return
    pid = cluster.runtime.containers(service.NAME).inspect(service.NAME)["State"]["Pid"]
    with Path(f"/proc/{pid}/fd/2").open("w") as log:
        log.write(f"2026-01-31 08:00:00.000 UTC [7] ERROR:  haop: {message}\n")
    wait_until(
        lambda: any(message in line.message for line in cluster.runtime.logs([service.NAME])),
        waiting_for="the entry",
        deadline=30,
    )


def assert_reports_of_a_broken_cluster(haop, cluster, primary, secrets):
    root = cluster.project.root
    process.stop(cluster.project)
    support.crash(cluster)
    down = report(haop, root=root)
    assert json.loads(down["status.json"])["primary"] is None
    assert leaks(down, secrets) == []

    for name, line in ((".env", "REWIND_PASSWORD=\n"), ("haop.toml", f"[web\ncommand = {TOKEN}\n")):
        whole = (root / name).read_text()
        (root / name).write_text(whole + line)
        broken = report(haop, root=root)
        (root / name).write_text(whole)
        (finding,) = (each for each in json.loads(broken["status.json"])["findings"] if each["code"] == "not-applied")
        assert name in finding["message"]
        assert "database system is ready to accept connections" in broken[f"logs/{primary}.log"]
        assert leaks(broken, secrets) == []
