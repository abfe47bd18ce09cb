"""The first year of a Miniflux stack with haop, by the manual: docs/adopt.md, backups.md, monitoring.md, server.md."""

import re
from datetime import datetime

import pytest

from tests.conftest import require_compose
from tests.journeys.alpine import on_alpine
from tests.journeys.check import Expected
from tests.journeys.journey import COMPOSE_FILE, with_miniflux
from tests.journeys.steps import PROTECTED, adopt, back_up, fail_over, turn_on_backups_and_alerts

# A single container again: no backups, no alerts, and `haop status` finds no project.
WITHOUT_HAOP = Expected(backups=False, alerts=False, status=2, findings=set())


@pytest.mark.timeout(900)
def test_first_year_on_alpine_with_a_password_that_haop_does_not_know(folder):
    def edit(machine):  # with the checksums that 18 has by default, so that the findings are the same
        on_alpine(machine)
        machine.replace(COMPOSE_FILE, "- POSTGRES_DB", "- POSTGRES_INITDB_ARGS=--data-checksums\n      - POSTGRES_DB")

    require_compose()
    with with_miniflux(folder, edit) as journey:
        live_a_year(journey)


def live_a_year(journey):
    adopt(journey)
    turn_on_backups_and_alerts(journey)
    fail_over(journey)
    restore_a_table(journey)
    change_the_unknown_password(journey)
    switch_over(journey)
    fail_over_from_a_hang(journey)
    take_the_stack_down_and_up(journey)
    reboot(journey)
    back_up(journey)
    bring_back_a_dropped_table(journey)
    undo(journey)


def restore_a_table(journey):
    run = journey.machine.run
    with journey.step("restore", then=PROTECTED):
        moment = datetime.now().astimezone().isoformat()
        assert run("""haop psql -- -c "DELETE FROM categories WHERE title LIKE 'Before haop %'" """) == "DELETE 100"
        printed = run(f"haop restore table public.categories --sql-only --to-time {moment}")
        (schema,) = set(re.findall(r"restored_\w+", printed))
        run(f"haop psql -- -c 'INSERT INTO categories SELECT * FROM {schema}.categories ON CONFLICT DO NOTHING'")
        run(f"haop psql -- -c 'DROP SCHEMA {schema} CASCADE'")


def change_the_unknown_password(journey):
    machine = journey.machine
    assert "of-the-database" not in machine.read(f"{journey.cluster}/.env")
    with journey.step("change of the password", then=PROTECTED):
        journey.check.sql("ALTER ROLE CURRENT_USER PASSWORD 'another'")
        machine.replace(COMPOSE_FILE, "of-the-database", "another")
        machine.run("docker compose up --detach")
        machine.run("haop up")


def switch_over(journey):
    with journey.step("switchover", then=PROTECTED):
        journey.machine.run("haop switchover --yes")
    assert journey.primary() == "db1"


def fail_over_from_a_hang(journey):
    """So the reboot and the undo find the primary outside the adopted volume."""
    with journey.step("hang", then=PROTECTED):
        journey.machine.run(f"docker pause {journey.cluster}-db1-1")
        journey.await_message("db2 is the primary now")
    assert journey.primary() == "db2"


def take_the_stack_down_and_up(journey):
    with journey.step("down and up", then=PROTECTED):
        journey.machine.run("docker compose down")
        journey.machine.run("docker compose up --detach")


def reboot(journey):
    with journey.step("reboot", then=PROTECTED):
        journey.machine.reboot()
    assert journey.primary() == "db2"


def bring_back_a_dropped_table(journey):
    """From the new backup, with three commands and no time. The check finds the later writes to other tables."""
    run, sql = journey.machine.run, journey.check.sql
    columns = "user_id, category_id, title, feed_url, site_url, disabled"
    sql(f"INSERT INTO feeds ({columns}) SELECT user_id, id, 'News', '', '', true FROM categories LIMIT 1")
    before = dump_schema(journey)
    with journey.step("dropped table", then=PROTECTED):
        sql("DROP TABLE feeds CASCADE")
        (commit,) = re.findall(r"(?m)^ *(\S+) .* dropped public\.feeds", run("haop backup changes"))
        printed = run(f"haop restore table public.feeds --sql-only --before {commit}")
        run(printed.splitlines()[-1])
    assert dump_schema(journey) == before
    assert [feed["title"] for feed in journey.check.client.request("GET", "/v1/feeds")] == ["News"]


def dump_schema(journey):
    dump = journey.machine.run("docker compose exec -T db pg_dump -U miniflux --schema-only")
    return [line for line in dump.splitlines() if not re.match(r"\\(un)?restrict ", line)]


def undo(journey):
    machine = journey.machine
    with journey.step("undo", then=PROTECTED):
        machine.run("haop adopt --undo --yes")
    with journey.step("end of the protection", then=WITHOUT_HAOP):
        machine.run("haop protect --undo --yes")
        machine.run(f"rm {journey.cluster}/haop.toml")  # It stays, with the former cluster's settings.
    assert machine.containers() == [f"{machine.folder.name}-{service}-1" for service in ("app", "db")]
    assert machine.processes() == []
    # A slot that nobody reads would fill the disk.
    assert journey.check.sql("SELECT slot_name FROM pg_replication_slots") == ""
