"""An owner goes on editing the adopted service, and using ALTER SYSTEM. All tests share one stack."""

import re
import tomllib

import pytest

from haop.steps.drift.records import BASELINE
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_compose
from tests.core.compose.application import Stack
from tests.core.compose.stacks import docker
from tests.failure_points import interrupt
from tests.guard.conftest import await_healthy
from tests.monitoring.receiver import Receiver
from tests.steps.adoption.shop import ROWS, SHOP, fail_over
from tests.steps.drift.shop import Shop

COMMAND = "command: postgres -c work_mem=8MB -c fsync=off"


@pytest.fixture(scope="module")
def shop():
    require_compose()
    with support.folder() as folder, Receiver().running() as receiver:
        stack = Stack(folder, 17, f"{SHOP[0]}, TZ: UTC, GONE: hidden-for-now", SHOP[1])
        (folder / "my.conf").write_text("listen_addresses = '*'\nlock_timeout = 60000\nmin_wal_size = 80MB\n")
        stack.edit(COMMAND, "command: postgres -c work_mem=8192 -c config_file=/etc/my.conf\n    mem_limit: 512m")
        stack.edit('volumes: ["data:', 'volumes: ["./my.conf:/etc/my.conf:ro", "data:')
        with stack.running():
            made = Shop(stack, receiver)
            assert "hidden-for-now" not in made.script(
                f"adopt db --yes --no-stop-with-stack --json --first-port {support.free_ports(2)}"
            )
            made.toml.write_text(f"{made.toml.read_text()}\n[notify]\n")
            with (stack.project / ".env").open("a") as env:
                env.write(f'NOTIFY_URLS="{receiver.url}"\n')
            made.script("up --yes")
            yield made


def test_adopted_service_has_no_edit_even_without_a_baseline(shop):
    assert shop.notes() == {}
    BASELINE.remove(shop.stack.cluster.project)  # as after an adoption by an earlier release
    assert shop.notes() == {}
    shop.stack.edit("work_mem=", "maintenance_work_mem=70MB -c work_mem=")
    assert "PostgreSQL: maintenance_work_mem = 70MB; to" in shop.notes()["service-edited"]
    shop.script("up")
    assert "maintenance_work_mem" in shop.notes()["service-edited"]
    shop.haop("up", answers={"Carry them": "y"})
    assert (shop.notes(), shop.stack.sql("SHOW maintenance_work_mem")) == ({}, "70MB")


def test_edits_are_named_sent_once_and_restart_the_nodes_only_with_the_flag(shop):
    stack = shop.stack
    (stack.folder / "import").mkdir(mode=0o755)
    (stack.folder / "import/rows").write_text("7\n")
    (stack.folder / "my.conf").write_text("listen_addresses = '*'\nlock_timeout = '2min'\nmin_wal_size = 80MB\n")
    stack.edit("mem_limit: 512m", "mem_limit: 1g")
    stack.edit("-c config_file", "-c max_connections=150 -c config_file")
    stack.edit('volumes: ["./my.conf', 'volumes: ["./import:/import:ro", "./my.conf')
    stack.edit("GONE: hidden-for-now", "TOKEN: top-$$ecret")
    shop.add("shm_size: 300m", "extra_hosts: ['erp.invalid:127.0.0.1']", "ulimits: {nofile: 4000}")
    shop.deploy()
    note = shop.notes()["service-edited"]
    named = ("mem_limit = 1024m (haop.toml has 512m)", "shm_size", "max_connections = 150", "lock_timeout = 2min")
    for words in (*named, "/import", "TOKEN changed", "GONE removed", "extra_hosts", "ulimits (the nodes cannot"):
        assert words in note
    assert "ecret" not in note + BASELINE.path(stack.cluster.project).read_text()
    shop.await_message("edits of db")

    started = shop.of_nodes("{{.State.StartedAt}}")
    assert "haop up --carry-edits" in shop.script("up --yes")
    assert (stack.sql("SHOW lock_timeout"), shop.of_nodes("{{.State.StartedAt}}")) == ("2min", started)

    shop.script("up --carry-edits")
    note = shop.notes()["service-edited"]
    assert all(words in note for words in ("need a restart", "mem_limit", "max_connections", "TOKEN", "/import"))

    shop.script("up --yes")
    assert shop.notes() == {}
    assert shop.of_nodes("{{.HostConfig.Memory}} {{.HostConfig.ShmSize}}") == {f"{2**30} {300 * 2**20}"}
    assert stack.await_sql("SHOW max_connections") == "162"
    assert stack.sql("SELECT pg_read_file('/import/rows')") == "7"
    assert variables(stack) == "top-$ecret"
    assert "$ecret" not in docker("inspect", f"{stack.name}-ha-db1-1")
    assert len(shop.await_message("edits of db")) == 1

    stack.edit("top-$$ecret", "another")  # alone, a variable restarts the nodes too
    shop.script("up --carry-edits --yes")
    assert variables(stack) == "another"


def test_higher_limit_is_carried_while_the_nodes_are_down(shop):
    shop.script("down")
    shop.stack.edit("mem_limit: ", "mem_limit: 768m # ")
    shop.script("up --carry-edits")
    assert shop.of_nodes("{{.HostConfig.Memory}}") == {str(768 * 2**20)}
    shop.deploy()
    assert shop.notes() == {}


def variables(stack):
    return stack.await_sql("CREATE TEMP TABLE t (v text); COPY t FROM PROGRAM 'echo $TOKEN$GONE'; TABLE t")


def test_edit_of_both_files_names_both_values_and_needs_an_answer(shop):
    shop.stack.edit("work_mem=8192", "work_mem=16MB")
    shop.toml.write_text(shop.toml.read_text().replace('\nwork_mem = "8MB"', '\nwork_mem = "32MB"'))
    assert "work_mem = 16MB (haop.toml was edited too, and has 32MB)" in shop.script("up --carry-edits --yes")
    assert shop.stack.sql("SHOW work_mem") == "32MB"
    shop.haop("up", answers={"Do it now": "y"})
    assert (shop.notes(), shop.stack.sql("SHOW work_mem")) == ({}, "16MB")


def test_invalid_edit_is_refused_and_changes_nothing(shop):
    before = shop.toml.read_text()
    shop.stack.edit("-c config_file", "-c jit=sometimes -c config_file")
    assert "jit" in shop.script("up --carry-edits --yes", code=2)
    shop.stack.edit("-c jit=sometimes ", "")
    assert (shop.toml.read_text(), shop.notes()) == (before, {})


def test_wrong_edit_leaves_haop_toml_and_its_correction_is_carried(shop):
    stack, before = shop.stack, shop.toml.read_text()
    stack.edit("-c config_file", "-c shared_preload_libraries=auto_explian -c config_file")
    assert "edit of postgres.parameters.shared_preload_libraries" in shop.script("up --carry-edits --yes", code=2)
    stack.edit("-c shared_preload_libraries=auto_explian ", "")

    (stack.folder / "empty").touch()
    stack.edit('volumes: ["./', 'volumes: ["./empty:/usr/bin/sed:ro", "./')  # only the node script needs it
    assert "taken back the edit of compose.volumes" in shop.script("up --carry-edits --yes", code=1)
    assert shop.toml.read_text() == before
    await_healthy(stack.cluster)

    interrupt(
        ("-C", stack.folder, "up", "--carry-edits", "--yes"),
        "before haop.core.engines.streaming.following._exit_message",
    )
    stack.edit("./empty:/usr/bin/sed:ro", "./import/rows:/usr/bin/sed-2:ro")
    shop.script("up --carry-edits --yes")
    assert (shop.notes(), stack.await_sql("SELECT pg_read_file('/usr/bin/sed-2')")) == ({}, "7")


def test_nodes_start_after_the_service_has_lost_a_mounted_file(shop):
    stack = shop.stack
    stack.edit('"./import/rows:/usr/bin/sed-2:ro", ', "")
    shop.deploy()
    (stack.folder / "import/rows").unlink()
    fail_over(stack)
    assert "remove the mount from your service; then: haop up --carry-edits --yes" in shop.script("status")
    shop.script("up --carry-edits --yes")
    assert "without the mount" not in shop.script("status")
    assert not [mounts for mounts in shop.of_nodes("{{.Mounts}}") if "sed" in mounts]


def test_new_build_reaches_the_nodes_before_the_setting_that_needs_it(shop):
    stack = shop.stack
    (stack.folder / "image").mkdir()
    dockerfile = 'FROM postgres:17\nRUN cd "$(pg_config --pkglibdir)" && cp auto_explain.so added.so\n'
    (stack.folder / "image/Dockerfile").write_text(dockerfile)
    stack.edit("image: postgres:17\n    restart", "build: image\n    restart")
    stack.edit("-c config_file", "-c shared_preload_libraries=misspelt -c config_file")
    shop.deploy()
    assert shop.notes().keys() == {"image-changed", "service-edited"}
    assert "the nodes have the new image, but not the other edits" in shop.script("up --carry-edits --yes", 1)
    assert (shop.notes().keys(), "misspelt" in shop.toml.read_text()) == ({"service-edited"}, False)
    stack.edit("=misspelt", "=added")
    shop.deploy()
    shop.script("up --carry-edits --yes")
    assert (shop.notes(), stack.await_sql("SHOW auto_explain.log_format")) == ({}, "text")

    (stack.folder / "image/Dockerfile").write_text(f"{dockerfile}RUN echo second > /release\n")
    stack.compose("up", "--detach", "--wait", "--build")
    assert "a pull or a build has changed the image" in shop.notes()["image-changed"]
    shop.script("up --carry-edits --yes")
    assert (shop.notes(), stack.await_sql("SELECT pg_read_file('/release')")) == ({}, "second")


def test_service_leaves_the_default_network_and_returns_to_it(shop):
    stack, plain = shop.stack, shop.stack.file.read_text()
    members = ("ps", "--filter", f"network={stack.name}_default", "--format", "{{.Names}}")
    shop.add("networks: [private]")
    stack.edit("    init: true\n", "    init: true\n    networks: [default, private]\n")
    stack.edit("\nvolumes:\n", "\nnetworks: {private: {}}\nvolumes:\n")
    try:
        shop.deploy()
        assert "left the default network" in shop.notes()["service-edited"]
        shop.script("up --carry-edits")
        assert (shop.notes(), docker(*members).split()) == ({}, [f"{stack.name}-app-1"])
        assert stack.await_sql(ROWS) == "1000"
    finally:
        stack.file.write_text(plain)
        stack.compose("up", "--detach")
        docker("network", "rm", f"{stack.name}_private")
    assert "keeps it off the default network" in shop.script("status", code=3)
    shop.script("up")
    assert (shop.notes(), stack.await_sql(ROWS)) == ({}, "1000")


def test_raised_limit_restarts_the_standby_and_survives_a_failover_once_carried(shop):
    stack, primary = shop.stack, support.primary_of(shop.stack.cluster)
    standby = support.standby_of(stack.cluster)
    for setting in ("max_locks_per_transaction = 200", "timezone = 'Europe/Madrid'"):
        stack.sql(f"ALTER SYSTEM SET {setting}")
    assert "would drop these settings of ALTER SYSTEM: max_locks" in shop.notes()["settings-altered"]
    shop.await_message("ALTER SYSTEM")

    shop.script("guard pause")
    docker("restart", f"{stack.name}-ha-{primary}-1")
    show = f"psql --superuser {standby} -Atc 'SHOW max_locks_per_transaction'"
    wait_until(lambda: shop.attempt(show).stdout == "200\n", deadline=90, pause=1, waiting_for="the standby's restart")
    shop.script("guard resume")

    shop.script("up --carry-edits --yes")
    assert tomllib.loads(shop.toml.read_text())["postgres"]["parameters"]["timezone"] == "Europe/Madrid"
    assert shop.notes() == {}
    fail_over(stack)
    assert stack.await_sql("SHOW timezone; SHOW max_locks_per_transaction").split() == ["Europe/Madrid", "200"]
    assert not [title for title in shop.receiver.titles() if "solved" in title and "ALTER SYSTEM" in title]


def test_undo_names_the_settings_that_the_single_container_lacks(shop):
    shop.stack.sql("ALTER SYSTEM SET work_mem = '24MB'")  # the service's command has another value
    shop.script("up --carry-edits --yes")
    named = re.search(r"runs without these settings of haop.toml: (.*?) hint:", shop.script("adopt --undo --yes"))
    of_earlier_tests = {"max_locks_per_transaction = 200", "timezone = Europe/Madrid"}
    assert {*named[1].split(", ")} - of_earlier_tests == {"work_mem = 24MB"}
    assert shop.stack.await_sql("SELECT source FROM pg_settings WHERE name = 'work_mem'") == "command line"
