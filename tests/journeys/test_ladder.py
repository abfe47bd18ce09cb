"""A Miniflux stack gets backups and alerts first, and automatic failover later: docs/protect.md."""

import re
from dataclasses import replace
from datetime import datetime

import pytest

from haop.system.waiting import wait_until
from tests.conftest import require_compose
from tests.journeys.journey import with_miniflux
from tests.journeys.steps import PROTECTED

_BETWEEN = replace(PROTECTED, alerts=False)  # a test message takes seconds, and later steps wait for real ones


@pytest.mark.timeout(1200)
@pytest.mark.usefixtures("default_timings")  # a shortened wait would report the new container's initdb as an outage
@pytest.mark.ci
def test_from_a_protected_container_to_a_cluster(folder):
    require_compose()
    with with_miniflux(folder) as journey:
        protect(journey)
        bring_back_a_dropped_table(journey)
        lose_the_volume(journey)
        moment, titles = datetime.now().astimezone().isoformat(), all_titles(journey)
        adopt(journey)
        fail_over(journey)
        restore_to(journey, moment, titles)
        bring_back_a_deleted_file(journey)


def all_titles(journey):
    return set(journey.check.sql("SELECT title FROM categories").splitlines())


def protect(journey):
    machine, check = journey.machine, journey.check
    started = check.sql("SELECT pg_postmaster_start_time()")
    with journey.step("protection", then=PROTECTED) as writers:
        machine.run(f"haop protect db --yes --backup {check.repository} --backup-files")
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
        run(run(f"haop restore --table public.feeds --before {commit}").splitlines()[-1])
    assert [feed["title"] for feed in journey.check.client.request("GET", "/v1/feeds")] == ["News"]


def lose_the_volume(journey):
    machine, messages = journey.machine, journey.check.receiver.messages
    messages.clear()
    machine.run("docker compose down --volumes")
    machine.run("docker compose up --detach")
    wait_until(lambda: messages, deadline=120, waiting_for="the alert")
    refused = machine.attempt("haop adopt db --yes")
    assert refused.returncode == 2
    assert len(messages) == 1, messages
    for text in (str(messages[0]), refused.stderr):
        assert "has other data than its backups" in text
        assert "restore cluster --latest" in text
        assert "protect --accept-data" in text
    machine.run("haop restore cluster --latest --yes")
    journey.check(_BETWEEN)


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
    done = journey.machine.attempt(f"haop restore --to-time {moment} --yes")
    assert (done.returncode, "password" in done.stderr) == (0, False), done
    assert all_titles(journey) == titles
    journey.check.acknowledged &= titles
    journey.check(PROTECTED)
    assert journey.check.sql("SELECT name FROM pg_settings WHERE sourcefile LIKE '%auto.conf' AND name ~ 'wal'") == ""
    assert journey.machine.run("docker compose exec -T db psql -U postgres -Atc 'SHOW is_superuser'") == "on"


def bring_back_a_deleted_file(journey):
    run, notes = journey.machine.run, journey.machine.folder / "notes"
    notes.write_text("to read")
    run("haop restore-point with-notes")
    notes.unlink()
    run("haop restore --path notes --to-name with-notes")
    assert notes.read_text() == "to read"
