"""A protected container comes back from its store."""

import pytest

from tests.restore.machine.machines import lost_stack, restore

pytestmark = pytest.mark.timeout(900)

LINKED = """CREATE FUNCTION pg_temp.linked() RETURNS text LANGUAGE plpgsql AS $$ BEGIN
    RETURN dblink_connect(format('dbname=%s user=%s', current_database(), user));
EXCEPTION WHEN OTHERS THEN RETURN SQLERRM; END $$; SELECT pg_temp.linked()"""


@pytest.fixture(scope="module")
def lost():
    def change(stack):
        stack.sql("ALTER SYSTEM SET work_mem = '7MB'")
        stack.sql("CREATE EXTENSION dblink")
        stack.haop("restore-point", "early")
        stack.write()

    # Like pg_cron, which the official image lacks, pg_prewarm starts a worker.
    command = ["postgres", "-c", "max_connections=77", "-c", "shared_preload_libraries=pg_prewarm"]
    with lost_stack(["protect"], change, command=command) as made:
        yield made


def test_empty_folder_gets_a_database_that_the_applications_file_then_uses(lost):
    with lost.new_folder() as new:
        assert "has only the database" in restore(new)
        assert new.sql("SHOW work_mem", "SHOW max_connections").split() == ["7MB", "77"]
        assert new.write() == 1002

        lost.copy(new, "compose.yaml")
        new.up()

        assert new.write() == 1003
        new.await_archive()
        assert "has an earlier restore" in restore(new, code=2)


def test_rehearsal_starts_no_worker_and_reaches_no_server_until_it_is_production(lost):
    with lost.new_folder("compose.yaml") as new:
        restore(new)

        assert "autoprewarm" not in new.docker("top", new.container)
        assert "reaches no other server" in new.sql(LINKED)
        assert "first: haop restore machine --production" in new.haop("adopt", "db", "--yes", code=2)

        new.haop("restore", "machine", "--production")

        assert "autoprewarm" in new.docker("top", new.container)
        assert new.sql(LINKED, "SHOW work_mem").split() == ["OK", "7MB"]


def test_database_that_the_owner_has_started_too_early_is_set_aside(lost):
    with lost.new_folder("compose.yaml") as new:
        new.up()

        printed = restore(new, "--to-name", "early")

        assert "the old data are kept in a volume" in printed
        assert (new.orders(), new.sql("SHOW max_connections")) == (1000, "77")


def test_restore_goes_on_after_the_owner_has_corrected_the_image(lost):
    with lost.new_folder("compose.yaml") as new:
        new.edit(image="postgres:15")
        assert "cannot start on a backup of PostgreSQL 17" in restore(new, code=2)
        assert "has not restored the data yet" in new.haop("up", code=2)

        new.edit(image="postgres:17")
        restore(new, "--production")

        assert new.orders() == 1001
        assert "rehearsal" not in new.haop("status")


def test_damaged_record_keeps_an_empty_database_from_starting_and_its_hint_leads_out(lost):
    with lost.new_folder("compose.yaml") as new:
        new.edit(image="postgres:15")
        restore(new, code=2)
        new.edit(image="postgres:17")
        (new.project / ".haop/restore-from.json").write_bytes(bytes(100))
        assert "restore-from.json is damaged" in new.haop("up", code=2)
        assert "move the project folder away" in restore(new, code=2)

        new.haop("down", "--volumes", "--yes")
        new.project.rename(new.folder.parent / "away")
        restore(new)

        assert new.orders() == 1001
