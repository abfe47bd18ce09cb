"""What an owner does to an adopted stack by habit: copies of the volume, new passwords and files, other commands."""

import re
import shutil

from haop.core.state.records.configuration import ADOPTION
from haop.model.config.spec import node_image
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose.application import Stack
from tests.core.compose.stacks import docker, try_docker
from tests.steps.adoption.shop import (
    ROWS,
    SHOP,
    await_put_back,
    copy,
    findings,
    on_a_folder,
    put_back,
    succeed,
)


def assert_hint_restores_the_record_of_the_adoption(haop, project):
    record = ADOPTION.read(project)
    ADOPTION.path(project).write_text("[1]")
    assert "delete it, and write it again from the cluster: haop join" in haop("up").err
    ADOPTION.path(project).unlink()
    succeed(haop, "join")
    assert ADOPTION.read(project) == record


def running_nodes(stack):
    return docker("ps", "--quiet", "--filter", f"name={stack.name}-ha-db").split()


def assert_incomplete_volume_is_named(haop, stack):
    if support.primary_of(stack.cluster) == "db1":
        succeed(haop, "switchover", "--yes")
    succeed(haop, "guard", "pause")
    stack.cluster.runtime.stop("db1")
    stack.compose("stop")
    assert "INCOMPLETE" in stack.log()
    assert (stack.folder / "pg/INCOMPLETE.txt").exists()
    assert "volume-incomplete" in findings(haop)
    stack.compose("start")
    assert stack.await_sql(ROWS) == "1000"
    assert "guard-paused" in findings(haop)
    wait_until(lambda: not (stack.folder / "pg/INCOMPLETE.txt").exists(), deadline=30, waiting_for="db1 to start")


def test_cold_copy_from_before_the_adoption_can_be_put_back(haop, folder):
    """`journeys/test_routines.py` puts back copies of the primary and of the standby."""
    with on_a_folder(folder) as stack:
        stack.compose("stop")
        copy(stack, "before")
        stack.compose("up", "--detach", "--wait")
        assert (done := stack.adopt(haop, "--stop-with-stack")).code == 0, done
        assert "docker.sock" not in docker("inspect", f"{stack.name}-db-1")

        stack.sql("DELETE FROM orders WHERE id > 10")
        stack.compose("down")
        assert (running_nodes(stack), list(folder.glob("pg/**/postmaster.pid"))) == ([], [])
        assert "stopped-with-stack" in findings(haop)
        assert ((done := haop("status")).code, "error:" in done.out, "to start:" in done.out) == (4, False, True), done
        put_back(stack, "before")
        stack.compose("up", "--detach", "db")
        await_put_back(haop)
        wait_until(lambda: "--use-files" in stack.log(), deadline=30, waiting_for="the hint in the log")
        assert running_nodes(stack) == []
        for command in (("up",), ("rebuild", "db1", "--yes")):
            assert ((done := haop(*command)).code, "--use-files" in done.err) == (2, True), done
        assert "rm -rf" in succeed(haop, "adopt", "--use-files", "--yes").err
        stack.compose("up", "--detach", "--wait")
        assert stack.sql(ROWS) == "1000"
        succeed(haop, "status")

        assert_incomplete_volume_is_named(haop, stack)


def restore_on_a_new_machine(haop, stack):
    """Only the backups are left, and the folder as Git has it, with .env. The commands are those of the manual."""
    cluster = stack.cluster
    stack.compose("down", "--volumes", "--timeout", "1")
    support.destroy(cluster)
    shutil.rmtree(stack.project / ".haop")
    docker("rmi", node_image(cluster.project.spec), f"{stack.name}-db")
    try_docker("volume", "rm", f"{stack.name}_data", f"{stack.name}_exports")
    assert try_docker("volume", "inspect", f"{stack.name}_data").returncode
    succeed(haop, "backup", "list")
    succeed(haop, "restore", "cluster", "--yes")
    stack.compose("up", "--detach", "--wait")
    assert (stack.sql(ROWS), "data-kept" in findings(haop)) == ("1000", False)


def test_application_comes_back_from_its_backups_on_a_new_machine(haop, folder):
    (folder / "image").mkdir()
    (folder / "image/Dockerfile").write_text("FROM postgres:17\nLABEL own=17\n")
    stack = Stack(folder, 17, *SHOP, image="build: image")
    stack.edit('/data"]', '/data", "exports:/exports"]')
    stack.edit("\n  data:", "\n  exports:\n  data:")
    with support.folder() as backups, stack.running():
        assert (done := stack.adopt(haop, "--backup", str(backups))).code == 0, done
        succeed(haop, "backup")
        restore_on_a_new_machine(haop, stack)

        # A restore keeps the password that the application has got since.
        succeed(haop, "restore-point", "before")
        stack.sql("ALTER ROLE shop PASSWORD 'second'")
        stack.edit("PASSWORD: secret", "PASSWORD: second")
        stack.compose("up", "--detach", "--wait")
        done = haop("restore", "cluster", "--to-name", "before", "--yes")
        assert (done.code, "unknown: app was created again" in done.out) == (3, True), done  # It has no snapshots.
        assert (stack.sql(ROWS), "password-held" in findings(haop)) == ("1000", True)

        succeed(haop, "adopt", "--undo", "--yes")  # by the record that haop has written again
        assert stack.sql(ROWS) == "1000"


def test_data_that_stayed_after_down_and_a_port_that_is_not_published_are_reported(haop, folder):
    (folder / "init").mkdir()
    (folder / "init/1.sql").write_text("CREATE ROLE clerk; CREATE TABLE seeds AS SELECT 7 AS seed;")
    (folder / "init/2.sh").write_text('psql -v ON_ERROR_STOP=1 -U "$POSTGRES_USER" -c "CREATE DATABASE reports"\n')
    stack = Stack(folder, 17, *SHOP)
    stack.edit('/data"]', '/data", "./init:/docker-entrypoint-initdb.d:ro"]')
    with stack.running():
        done = stack.adopt(haop, "--no-stop-with-stack")
        assert (done.code, "haop adopt --afresh" in done.out) == (0, True), done
        stack.compose("exec", "-T", "db", "psql", "-U", "shop", "-d", "postgres", "-c", "CREATE TABLE stray ()")
        assert "data-kept" not in findings(haop)

        stack.compose("down", "--volumes", "--timeout", "1")
        assert "data-kept" in findings(haop)
        stack.compose("up", "--detach", "--wait")
        assert (stack.sql(ROWS), "haop adopt --afresh" in stack.log()) == ("1000", True)
        assert "haop adopt --afresh" in findings(haop)["data-kept"]["hint"]
        assert haop("adopt", "--afresh").code == 2
        assert stack.sql(ROWS) == "1000"

        assert haop("adopt", "app", "--afresh", "--yes").code == 2

        stack.edit("PASSWORD: secret", "PASSWORD: an$$other")
        stack.compose("down", "--volumes", "--timeout", "1")
        succeed(haop, "adopt", "--afresh", "--yes")
        stack.compose("up", "--detach", "--wait")
        assert stack.sql("SELECT seed, to_regclass('orders'), to_regrole('clerk') FROM seeds") == "7||clerk"
        assert stack.sql("SELECT string_agg(datname, ' ' ORDER BY datname) FROM pg_database WHERE datallowconn") == (
            "haop_maintenance postgres reports shop template1"
        )
        assert stack.compose("exec", "-T", "app", "psql", "-d", "postgres", "-Atc", "SELECT to_regclass('stray')") == ""
        assert "data-kept" not in findings(haop)

        run = ("run", "--rm", "-T", "-e", "PGPASSWORD=an$other", "db")
        assert stack.compose(*run, "psql", "-h", "db", "-U", "shop", "-Atc", "TABLE seeds") == "7"
        assert stack.attempt(*run, "sh", "-c", "exit 9").returncode == 9

        file, port = stack.project / "haop.toml", support.free_ports(1)
        file.write_text(re.sub(r"(?m)^port = 0\b", f"port = {port}", file.read_text()))
        succeed(haop, "up", "--yes")
        assert f"port = {port}, but db publishes no port" in findings(haop)["endpoint-differs"]["message"]


def assert_check_and_up_say_that_the_application_is_cut_off(haop, stack, caplog):
    stack.compose("stop", "db")
    assert ((done := haop("check")).code, "addon-down" in done.out) == (3, True), done
    stack.compose("up", "--detach", "--wait")
    succeed(haop, "check")

    stack.sql("ALTER ROLE shop PASSWORD 'from-a-file'")
    done = haop("up", "--yes")
    assert "write it into haop's .env as DATABASE_PASSWORD" in " ".join((done.out + done.err).split()), done
    assert stack.compose("exec", "-T", "-e", "PGPASSWORD=from-a-file", "app", "psql", "-Atc", ROWS) == "1000"
    env = stack.project / ".env"
    changed = re.sub(r"(?m)^DATABASE_PASSWORD=.*", "DATABASE_PASSWORD=from-a-file", env.read_text())
    with support.replaced_text(env, changed):
        assert ((done := haop("up", "--yes")).code, "was replaced" in caplog.text) == (0, False), done
        assert stack.compose("exec", "-T", "-e", "PGPASSWORD=from-a-file", "app", "psql", "-Atc", ROWS) == "1000"
    succeed(haop, "up", "--yes")


def test_new_compose_file_starts_no_empty_database_and_leads_to_the_upgrade(haop, folder, caplog):
    (folder / "compose.override.yaml").write_text("services: {db: {labels: {mine: 'yes'}}}\n")
    with Stack(folder, 17, *SHOP).running() as stack:
        assert (done := stack.adopt(haop, "--no-stop-with-stack")).code == 0, done
        assert findings(haop).keys().isdisjoint({"image-changed", "endpoint-differs"})
        assert_hint_restores_the_record_of_the_adoption(haop, stack.cluster.project)
        assert_check_and_up_say_that_the_application_is_cut_off(haop, stack, caplog)

        (folder / "compose.override.yaml").write_text("services: {db: {labels: {mine: 'new'}}}\n")
        assert "lines-missing" in findings(haop)
        stack.edit("image: postgres:17\n    restart", "image: postgres:18\n    restart")
        stack.edit("data:/var/lib/postgresql/data", "data:/var/lib/postgresql")
        assert stack.attempt("up", "--detach", "--wait", "db").returncode
        assert findings(haop)["service-replaced"]["hint"] == "write the override again: haop adopt db"
        succeed(haop, "adopt", "db", "--yes")
        assert stack.sql(ROWS) == "1000"

        advice = findings(haop)["image-changed"]["hint"].rpartition("haop ")[2]
        assert advice == "upgrade --to 18 --image postgres:18"


def test_stack_whose_files_are_elsewhere_is_told_the_way_that_works(haop, folder):
    (managed := folder / "managed").mkdir()
    with Stack(managed, 17, *SHOP).running() as stack:
        managed.rename(folder / "in-a-volume-of-the-manager")
        try:
            refused = haop("adopt", f"{stack.name}-db-1", "--dry-run")
            assert (refused.code, "Portainer" in refused.err) == (2, True), refused
            assert f"haop adopt {stack.name}-db-1 DIR" in " ".join(refused.err.split())
            succeed(haop, "adopt", f"{stack.name}-db-1", "ha", "--dry-run")
        finally:
            (folder / "in-a-volume-of-the-manager").rename(managed)
    assert try_docker("inspect", f"{stack.name}-db-1").returncode
