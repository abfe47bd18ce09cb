"""A Miniflux stack gets backups and alerts, needs each kind of restore, and gets failover: docs/protect.md."""

import json
import re
import shutil
from dataclasses import replace
from datetime import datetime

import pytest

from haop.core.project.identity import state_directory_of
from haop.system.waiting import wait_until
from tests import support
from tests.applications.installation import clusters
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.bridge import docker_bridge
from tests.conftest import require_compose
from tests.journeys.journey import with_miniflux
from tests.journeys.steps import PROTECTED
from tests.restore.drill.support import drill

_BETWEEN = replace(PROTECTED, alerts=False)  # a test message takes seconds, and later steps wait for real ones


@pytest.mark.timeout(3000)  # In CI, that includes putting the images aside for the hosts.
@pytest.mark.usefixtures("default_timings")  # a shortened wait would report the new container's initdb as an outage
@pytest.mark.parametrize("machine", [pytest.param("kept", marks=pytest.mark.ci), "lost"])  # CI loses others.
def test_from_a_protected_container_to_a_cluster(folder, monkeypatch, machine):
    require_compose()
    with Store(docker_bridge()).running() as store, with_miniflux(folder) as journey:
        with monkeypatch.context() as only_now:
            for name, value in {"ENDPOINT": store.url, "KEY_ID": KEY_ID, "KEY": KEY}.items():
                only_now.setenv(f"OFFSITE_{name}", value)
            protect(journey)
        bring_back_a_dropped_table(journey)
        undo_an_update(journey)
        bring_back_a_deleted_file(journey)
        lose_the_volume(journey)
        if machine == "lost":
            lose_the_machine(journey)
        moment, titles = datetime.now().astimezone().isoformat(), all_titles(journey)
        adopt(journey)
        fail_over(journey)
        restore_to(journey, moment, titles)


def all_titles(journey):
    return set(journey.check.sql("SELECT title FROM categories").splitlines())


def protect(journey):
    machine, check = journey.machine, journey.check
    started = check.sql("SELECT pg_postmaster_start_time()")
    with journey.step("protection", then=PROTECTED) as writers:
        options = f"--backup {check.repository} --offsite s3://{BUCKET}/shop"
        machine.run(f"haop protect db --yes {options} --exclude 'image of db'")  # That image would take minutes.
        machine.append(f"{journey.cluster}/haop.toml", "[notify]")
        machine.append(f"{journey.cluster}/.env", f'NOTIFY_URLS="{check.receiver.url}"')
        machine.run("haop up")
    assert [failure for each in writers for failure in each.failures] == []
    assert check.sql("SELECT pg_postmaster_start_time()") == started


def bring_back_a_dropped_table(journey):
    run, sql = journey.machine.run, journey.check.sql
    columns = "user_id, category_id, title, feed_url, site_url, disabled"
    sql(f"INSERT INTO feeds ({columns}) SELECT user_id, id, 'News', '', '', true FROM categories LIMIT 1")
    with journey.step("dropped table", then=_BETWEEN):
        sql("DROP TABLE feeds CASCADE")
        (commit,) = re.findall(r"(?m)^ *(\S+) .* dropped public\.feeds", run("haop backup changes"))
        run(f"haop restore table public.feeds --before {commit} --yes")
    assert feed_titles(journey) == ["News"]


def feed_titles(journey):
    return [feed["title"] for feed in journey.check.client.request("GET", "/v1/feeds")]


def undo_an_update(journey):
    run = journey.machine.run
    with journey.step("undo", then=_BETWEEN):
        journey.check.sql("UPDATE feeds SET title = 'Mistake'")
        changes = json.loads(run("haop backup changes --table public.feeds --json"))["changes"]
        (commit,) = (each["commit"] for each in changes if each["kind"] == "updated")
        run(f"haop undo {commit} --yes")
    assert feed_titles(journey) == ["News"]


def bring_back_a_deleted_file(journey):
    run, notes = journey.machine.run, journey.machine.folder / "notes"
    notes.write_text("to read")
    run("haop restore-point with-notes")
    notes.unlink()
    run("haop restore file notes --to-name with-notes")
    assert notes.read_text() == "to read"


def lose_the_volume(journey):
    machine, messages = journey.machine, journey.check.receiver.messages
    messages.clear()
    machine.run("docker compose down --volumes")
    machine.run("docker compose up --detach")
    wait_until(lambda: messages, deadline=120, waiting_for="the alert")
    refused = machine.attempt("haop adopt db --yes")
    assert refused.returncode == 2
    assert len(messages) == 1, messages
    assert "Writes: go to the other data" in str(messages[0])
    for text in (str(messages[0]), refused.stderr):
        assert "has other data than its backups" in text
        assert "restore cluster --latest" in text
        assert "protect --accept-data" in text
    assert "not the application's files" in machine.run("haop restore cluster --latest --yes")
    journey.check(_BETWEEN)


def lose_the_machine(journey):
    """Only the store and the recovery file are left. The new machine has the same paths."""
    machine, check = journey.machine, journey.check
    machine.run("haop backup")
    newest, copied = max(check.repository.glob("backups/*.info")).stem, check.repository / "offsite.backups"
    machine.run(f"docker restart {journey.cluster}-offsite-1")  # it begins with an upload
    wait_until(lambda: copied.exists() and newest in copied.read_text(), deadline=180, waiting_for="the upload")
    lose_the_machine_on_paper(journey)
    (cluster,) = clusters(machine.folder)
    kept = shutil.copy(next(cluster.project.root.glob(".haop/*-recovery.env")), machine.folder.parent)
    state = state_directory_of(cluster.project.root)
    support.destroy(cluster)
    machine.run("docker compose down --volumes --timeout 0")
    for each in (state, check.repository, machine.folder):
        shutil.rmtree(each, ignore_errors=True)
    machine.folder.mkdir()
    machine.run(f"haop restore machine {kept} --production --skip-ids --yes")
    assert (machine.read("notes"), feed_titles(journey)) == ("to read", ["News"])
    journey.check(_BETWEEN)


def lose_the_machine_on_paper(journey):
    run = journey.machine.run

    def sql(statement):
        return run(f'docker compose exec -T db psql -U miniflux -d haop_maintenance -XAtqc "{statement}"')

    report = drill(journey.machine.folder, sql, lambda: run(f"docker restart {journey.cluster}-offsite-1"))
    tables = journey.check.sql("SELECT count(*) FROM pg_stat_user_tables")
    assert (report["verdict"], report["method"], report["tables"]) == ("passed", "restore", int(tables))
    assert report["sampled_files"] >= 2  # the Compose file and the notes


def adopt(journey):
    with journey.step("adoption", then=_BETWEEN):
        journey.machine.run(f"haop adopt db --yes --first-port {journey.first_port}")
    journey.machine.run("haop check")  # the roles of the protected container stay


def fail_over(journey):
    with journey.step("failover", then=_BETWEEN):
        journey.machine.run(f"docker kill {journey.cluster}-db1-1")
        journey.await_message("db2 is the primary now")
    assert journey.primary() == "db2"


def restore_to(journey, moment, titles):
    assert all_titles(journey) > titles
    done = journey.machine.attempt(f"haop restore cluster --to-time {moment} --yes")
    assert done.returncode == 0, done
    of_passwords = [line for line in done.stderr.splitlines() if "password" in line]
    assert [line for line in of_passwords if not line.startswith("ok verify: log in as")] == []
    assert of_passwords, "haop tries the application's login"
    assert all_titles(journey) == titles
    journey.check.acknowledged &= titles
    journey.check(PROTECTED)
    assert journey.check.sql("SELECT name FROM pg_settings WHERE sourcefile LIKE '%auto.conf' AND name ~ 'wal'") == ""
    assert journey.machine.run("docker compose exec -T db psql -U postgres -Atc 'SHOW is_superuser'") == "on"
