"""What an owner does to an adopted stack by habit: copies of the volume, new passwords and files, other commands."""

import json
import re
import shutil
import subprocess
from contextlib import contextmanager

import pytest

from haop.system.waiting import wait_until
from tests import support
from tests.compose.application import Stack
from tests.compose.stacks import docker, haop_subprocess, try_docker
from tests.copies import assert_refused, copy_of
from tests.failure_points import fail
from tests.guard.conftest import await_healthy, await_primary, await_watching
from tests.releases.versions import released

SHOP = ("POSTGRES_USER: shop, POSTGRES_PASSWORD: secret", "PGUSER: shop, PGPASSWORD: secret")
POSTGRES = ("POSTGRES_USER: postgres, POSTGRES_PASSWORD: first", "PGUSER: postgres, PGPASSWORD: first")
ROWS = "SELECT count(*) FROM orders"


def findings(haop):
    return {finding["code"]: finding for finding in json.loads(haop("status", "--json").out)["findings"]}


def succeed(haop, *arguments):
    done = haop(*arguments)
    assert done.code == 0, done.out + done.err
    return done


def fail_over(stack):
    cluster = stack.cluster
    await_healthy(cluster)
    await_watching(cluster)
    cluster.runtime.kill(primary := support.primary_of(cluster))
    await_primary(cluster, but=primary)
    await_healthy(cluster)


@contextmanager
def on_a_folder(folder):
    """A stack with its data in the folder pg."""
    stack = Stack(folder, 17, *SHOP)
    stack.edit('"data:', '"./pg:')
    with stack.running():
        yield stack


def copy(stack, name):
    subprocess.run(("cp", "-a", "pg", name), cwd=stack.folder, check=True)


def put_back(stack, name):
    shutil.rmtree(stack.folder / "pg")
    subprocess.run(("cp", "-a", name, "pg"), cwd=stack.folder, check=True)


def await_put_back(haop):
    found = wait_until(lambda: (now := findings(haop)).get("files-put-back") and now, deadline=60, waiting_for="status")
    assert not [each for each in found.values() if "rebuild" in (each["hint"] or "")]
    return found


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
    assert stack.await_sql(ROWS) == "1001"
    assert "guard-paused" in findings(haop)
    wait_until(lambda: not (stack.folder / "pg/INCOMPLETE.txt").exists(), deadline=30, waiting_for="db1 to start")


def test_cold_copies_are_complete_and_can_be_put_back(haop, folder):
    (folder / "backups").mkdir()
    with on_a_folder(folder) as stack:
        stack.compose("stop")
        copy(stack, "before")
        stack.compose("up", "--detach", "--wait")
        assert (done := stack.adopt(haop, "--stop-with-stack", "--backup", "backups")).code == 0, done
        assert "docker.sock" not in docker("inspect", f"{stack.name}-db-1")

        succeed(haop, "backup")  # else the failover may end the first one, and the next comes after ten minutes
        fail_over(stack)
        stack.sql("INSERT INTO orders SELECT generate_series(1, 1000)")
        stack.compose("down")
        assert (running_nodes(stack), list(folder.glob("pg/**/postmaster.pid"))) == ([], [])
        assert "stopped-with-stack" in findings(haop)
        copy(stack, "standby")
        stack.compose("up", "--detach", "--wait")
        assert stack.await_sql(f"DELETE FROM orders WHERE id > 10; {ROWS}") == "20"
        assert "data-kept" not in findings(haop)
        await_healthy(stack.cluster)

        for name, rows in (("standby", "2000"), ("before", "1000")):
            stack.compose("down")
            put_back(stack, name)
            stack.compose("up", "--detach", "db")
            await_put_back(haop)
            wait_until(lambda: "--use-files" in stack.log(), deadline=30, waiting_for="the hint in the log")
            assert running_nodes(stack) == []
            for command in (("up",), ("rebuild", "db1", "--yes")):
                assert ((done := haop(*command)).code, "--use-files" in done.err) == (2, True), done
            assert "rm -rf" in succeed(haop, "adopt", "--use-files", "--yes").err
            stack.compose("up", "--detach", "--wait")
            assert stack.sql(ROWS) == rows
            succeed(haop, "status")

        stack.sql("INSERT INTO orders VALUES (0)")
        succeed(haop, "restore-point", "after-the-copy")
        stack.compose("stop")
        subprocess.run(("cp", "-a", "before/.", "pg"), cwd=folder, check=True)
        succeed(haop, "adopt", "--discard-files", "--yes")
        assert support.primary_of(stack.cluster) == "db1", "its own data were beside the copy"
        stack.compose("up", "--detach", "--wait")
        stack.compose("down")
        put_back(stack, "standby")
        succeed(haop, "adopt", "--discard-files", "--yes")
        stack.compose("up", "--detach", "--wait")
        assert stack.sql(f"DELETE FROM orders WHERE id > 0; {ROWS}") == "1"
        succeed(haop, "restore", "--to-name", "after-the-copy", "--yes")
        assert stack.sql(ROWS) == "1001"

        assert_incomplete_volume_is_named(haop, stack)


def test_hot_copy_that_is_put_back_is_not_overruled(haop, folder):
    with on_a_folder(folder) as stack:
        done = stack.adopt(haop)
        assert (done.code, "hot-copy" in done.out) == (0, True), done
        stack.sql("CHECKPOINT")
        stack.compose("stop")
        assert "the nodes keep running" in stack.log()
        copy(stack, "hot")
        stack.compose("start")
        stack.await_sql("DELETE FROM orders WHERE id > 10")

        succeed(haop, "guard", "pause")  # it could not tell the half-deleted folder from a lost disk
        stack.cluster.runtime.kill("db1")
        put_back(stack, "hot")
        docker("start", f"{stack.name}-ha-db1-1")
        succeed(haop, "guard", "resume")
        await_put_back(haop)
        assert ((done := haop("failover", "--yes")).code, "--use-files" in done.err) == (2, True), done
        assert not stack.cluster.engine.observe().primary
        use = ("-C", folder, "adopt", "--use-files", "--yes")
        assert fail(use, "before recover the files").startswith("the database is down")
        assert fail(use, "after stop the other nodes") == "the database runs again"
        assert stack.sql(ROWS) == "1000"
        fail_over(stack)
        assert stack.await_sql(ROWS) == "1000"

        # Unpacked over the files, so that the inodes stay.
        copy(stack, "in-place")
        stack.sql("DELETE FROM orders WHERE id > 10")
        succeed(haop, "down")
        subprocess.run(("cp", "-a", "in-place/.", "pg"), cwd=folder, check=True)
        assert ((done := haop("up")).code, "--use-files" in done.err) == (2, True), done
        succeed(haop, "adopt", "--discard-files", "--yes")
        assert stack.sql(ROWS) == "10"


def test_new_passwords_of_postgres_lock_nobody_out(haop, folder):
    with Stack(folder, 17, *POSTGRES).running() as stack:
        assert (done := stack.adopt(haop)).code == 0, done
        env = (stack.project / ".env").read_text()

        stack.sql("ALTER ROLE postgres PASSWORD 'second'")
        inside = ("exec", "-T", "db")
        assert "COPY public.orders" in stack.compose(*inside, "pg_dump", "-U", "postgres")
        assert stack.compose(*inside, "psql", "-Upostgres", "-Atc", "SELECT current_user") == "postgres"
        assert haop_subprocess(folder, "psql", "--superuser", "-Atc", "SELECT current_user").out == "postgres\n"
        succeed(haop, "up")  # nobody has the new one, so .env decides
        assert stack.sql(ROWS) == "1000"

        stack.sql("ALTER ROLE postgres PASSWORD 'second'")
        stack.edit("PGPASSWORD: first", "PGPASSWORD: second")
        stack.compose("up", "--detach", "--wait")
        fail_over(stack)
        for command in (("status",), ("up",), ("psql", "-c", "TABLE orders"), ("check",), ("status",)):
            succeed(haop, *command)
        assert stack.sql(ROWS) == "1000"
        assert (stack.project / ".env").read_text() == env
        assert "second" in succeed(haop, "dsn", "--show-password").out

        (stack.project / ".env").write_text(env.replace("=first", "=third"))
        succeed(haop, "up", "--yes")
        assert (stack.sql(ROWS), "password-held" in findings(haop)) == ("1000", True)
        stack.edit("PGPASSWORD: second", "PGPASSWORD: third")
        stack.compose("up", "--detach", "--wait")
        assert stack.await_sql(ROWS) == "1000", "the guard sets it"
        wait_until(lambda: "password-held" not in findings(haop), deadline=10, waiting_for="the finding to end")


@pytest.mark.parametrize("volume", ["missing", "empty"])
def test_application_comes_back_from_its_backups_on_a_new_machine(haop, folder, volume):
    with support.folder() as backups, Stack(folder, 17, *SHOP).running() as stack:
        assert (done := stack.adopt(haop, "--backup", str(backups))).code == 0, done
        succeed(haop, "backup")
        stack.compose("down", "--volumes", "--timeout", "1")
        support.destroy(stack.cluster)
        try_docker("volume", "rm", f"{stack.name}_data")
        assert try_docker("volume", "inspect", f"{stack.name}_data").returncode
        if volume == "empty":
            docker("volume", "create", f"{stack.name}_data")
        succeed(haop, "up", "--from-backup", "--yes")
        stack.compose("up", "--detach", "--wait")
        assert (stack.sql(ROWS), "data-kept" in findings(haop)) == ("1000", False)
        succeed(haop, "adopt", "--undo", "--yes")
        assert stack.await_sql(ROWS) == "1000"


def test_restore_keeps_the_password_that_the_application_has_got_since(haop, folder):
    with support.folder() as backups, Stack(folder, 17, *SHOP).running() as stack:
        assert (done := stack.adopt(haop, "--backup", str(backups))).code == 0, done
        succeed(haop, "backup")
        succeed(haop, "restore-point", "before")
        stack.sql("ALTER ROLE shop PASSWORD 'second'")
        stack.edit("PGPASSWORD: secret", "PGPASSWORD: second")
        stack.edit("POSTGRES_PASSWORD: secret", "POSTGRES_PASSWORD: second")
        stack.compose("up", "--detach", "--wait")
        succeed(haop, "restore", "--to-name", "before", "--yes")
        assert (stack.sql(ROWS), "password-held" in findings(haop)) == ("1000", True)


def test_down_with_volumes_says_that_the_data_stayed(haop, folder):
    (folder / "init").mkdir()
    (folder / "init/1.sql").write_text("CREATE ROLE clerk; CREATE TABLE seeds AS SELECT 7 AS seed;")
    (folder / "init/2.sh").write_text('psql -v ON_ERROR_STOP=1 -U "$POSTGRES_USER" -c "CREATE DATABASE reports"\n')
    stack = Stack(folder, 17, *SHOP)
    stack.edit('/data"]', '/data", "./init:/docker-entrypoint-initdb.d:ro"]')
    with stack.running():
        done = stack.adopt(haop)
        assert (done.code, "haop adopt --afresh" in done.out) == (0, True), done
        stack.compose("exec", "-T", "db", "psql", "-U", "shop", "-d", "postgres", "-c", "CREATE TABLE stray ()")
        assert "data-kept" not in findings(haop)

        stack.compose("down", "--volumes", "--timeout", "1")
        assert "data-kept" in findings(haop)
        stack.compose("up", "--detach", "--wait")
        assert (stack.sql(ROWS), "haop adopt --afresh" in stack.log()) == ("1000", True)
        assert "haop adopt --afresh" in findings(haop)["data-kept"]["message"]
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
        fail_over(stack)

        run = ("run", "--rm", "-T", "-e", "PGPASSWORD=an$other", "db")
        assert stack.compose(*run, "psql", "-h", "db", "-U", "shop", "-Atc", "TABLE seeds") == "7"
        assert stack.attempt(*run, "sh", "-c", "exit 9").returncode == 9


def test_new_compose_file_starts_no_empty_database_and_leads_to_the_upgrade(haop, folder):
    (folder / "compose.override.yaml").write_text("services: {db: {labels: {mine: 'yes'}}}\n")
    with Stack(folder, 17, *SHOP).running() as stack:
        assert (done := stack.adopt(haop)).code == 0, done
        assert "image-changed" not in findings(haop)

        (folder / "compose.override.yaml").write_text("services: {db: {labels: {mine: 'new'}}}\n")
        assert "lines-missing" in findings(haop)
        stack.edit("image: postgres:17\n    restart", "image: postgres:18\n    restart")
        stack.edit("data:/var/lib/postgresql/data", "data:/var/lib/postgresql")
        assert stack.attempt("up", "--detach", "--wait", "db").returncode
        assert findings(haop)["service-replaced"]["hint"] == "write them again: haop adopt db"
        succeed(haop, "adopt", "db", "--yes")
        assert stack.sql(ROWS) == "1000"

        advice = findings(haop)["image-changed"]["message"].rpartition("haop ")[2]
        assert advice == "upgrade --to 18 --image postgres:18"
        succeed(haop, *advice.split(), "--by-dump", "--yes")  # the two images may sort text differently
        assert "Dumped by pg_dump version 18" in stack.compose("exec", "-T", "db", "pg_dump", "-U", "shop")
        assert findings(haop).keys().isdisjoint({"image-changed", "clients-outdated", "data-kept"})

        fail_over(stack)
        assert "the number of changed rows is unknown" in " ".join(haop("upgrade", "--back").err.split())
        succeed(haop, "upgrade", "--back", "--yes")
        assert "Dumped by pg_dump version 17" in stack.compose("exec", "-T", "db", "pg_dump", "-U", "shop")


def test_endpoint_keys_that_the_compose_file_decides_are_reported(haop, folder):
    with Stack(folder, 17, *SHOP).running() as stack:
        assert (done := stack.adopt(haop)).code == 0, done
        assert "endpoint-differs" not in findings(haop)
        file, port = stack.project / "haop.toml", support.free_ports(1)
        adopted = file.read_text()

        file.write_text(adopted.replace('service = "db"', 'service = "other"'))
        succeed(haop, "up", "--yes")
        assert 'service = "db"' in findings(haop)["endpoint-differs"]["message"]

        file.write_text(re.sub(r"(?m)^port = 0\b", f"port = {port}", adopted))
        succeed(haop, "up", "--yes")
        assert f"port = {port}, but db publishes no port" in findings(haop)["endpoint-differs"]["message"]
        stack.edit("    restart: always", f'    ports: ["127.0.0.1:{port}:5432"]\n    restart: always')
        stack.compose("up", "--detach", "--wait", "db")
        succeed(haop, "up", "--yes")
        assert "endpoint-differs" not in findings(haop)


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


def test_stack_that_the_last_release_adopted_gets_the_same_protection(haop, folder):
    with released("4fa7e4e") as release, Stack(folder, 17, *POSTGRES).running() as stack:
        release.run(folder, "adopt", "db", "--yes", "--first-port", str(support.free_ports(2)))
        with support.folder() as elsewhere:
            assert_refused(copy_of(folder, elsewhere / "staging"), stack.project, "adopt --afresh --yes")
        succeed(haop, "up", "--yes")
        succeed(haop, "status")
        assert stack.await_sql(ROWS) == "1000"

        stack.sql("ALTER ROLE postgres PASSWORD 'second'")
        stack.edit("PGPASSWORD: first", "PGPASSWORD: second")
        stack.compose("up", "--detach", "--wait")
        fail_over(stack)
        assert "COPY public.orders" in stack.compose("exec", "-T", "db", "pg_dump", "-U", "postgres")

        config = stack.project / "haop.toml"
        config.write_text(re.sub(r"(?m)^\[endpoint\].*", r"\g<0>\nstop_with_stack = true", config.read_text()))
        succeed(haop, "up", "--yes")
        stack.compose("down")
        assert (running_nodes(stack), "volume-incomplete" in findings(haop)) == ([], False)
        stack.compose("up", "--detach", "--wait")
        assert stack.await_sql(ROWS) == "1000"

        (folder / "compose.override.yaml").unlink()
        stack.edit("image: postgres:17\n    restart", "image: postgres:18\n    restart")
        stack.edit("data:/var/lib/postgresql/data", "data:/var/lib/postgresql")
        assert stack.attempt("up", "--detach", "--wait", "db").returncode
        succeed(haop, "adopt", "db", "--yes")
        assert stack.sql(ROWS) == "1000"
