"""The migration of the last release's projects is killed after each step, and completes when it is repeated."""

import re
import tomllib
from contextlib import chdir
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.project import load
from haop.migration import files
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose.application import Stack
from tests.failure_points import interrupt
from tests.guard.conftest import await_primary, await_watching
from tests.releases.clusters import rows, write
from tests.releases.versions import CURRENT, LAST, Version, append, project_of, released, start
from tests.steps.adoption.shop import ROWS, SHOP, fail_over
from tests.steps.protect.stack import plain

pytestmark = pytest.mark.timeout(1500)

FILE_STEPS = (
    "_keep_original",
    "convert_configuration",
    "recover_adoption",
    "convert_records",
    "record_adopted_version",
    "record_started_hosts",
    "write_format",
)
UP = ("up", "--yes")
SUMMARIZER = "SELECT setting, source FROM pg_settings WHERE name = 'summarize_wal'"


def add_former_keys(old: Version, project: Path) -> None:
    """Let the release apply keys that this checkout no longer has."""
    config = project / "haop.toml"
    if not has_former_keys(project):  # Some commands of the release write `adaptive` themselves.
        config.write_text(re.sub(r"(?m)^\[backup\].*\n", r"\g<0>adaptive = true\n", config.read_text()))
    append(config, "# The owner's comment.\n[compatibility]\nformer_event_names = true")
    old.run(project, *UP, code=None)
    assert has_former_keys(load(project).applied)


def has_former_keys(folder: Path) -> bool:
    document = tomllib.loads((folder / "haop.toml").read_text())
    return "compatibility" in document or "adaptive" in document.get("backup", {})


def kill_after_each_file_step(project: Path) -> None:
    """Each kill hits the release's files. The release's guard and its applied configuration stay."""
    config, number = project / "haop.toml", load(project).records / "format"
    original, code = config.read_text(), CURRENT.run(project, "status", code=None).code
    assert code in {0, 3}
    with chdir(project):
        for step in FILE_STEPS:
            config.write_text(original)
            number.unlink(missing_ok=True)
            interrupt(UP, f"after {files.__name__}.{step}")
            assert number.exists() == (step == "write_format")
            CURRENT.run(project, "status", code=code)
            interrupt(UP, "after haop.migration.files.migrate")
            assert (number.read_text(), has_former_keys(project)) == ("12", False)
    assert [path.read_text() for path in project.glob(".haop/originals/*")] == [original]
    assert "# The owner's comment.\n" in config.read_text()
    assert has_former_keys(load(project).applied)


def complete(project: Path, *steps: str) -> None:
    """Kill `haop up` after it has applied the configuration, and after these further steps; then let it end."""
    with chdir(project):
        for step in ("haop.core.operations.up_steps.apply", *steps):
            interrupt(UP, f"after {step}")
    done = CURRENT.run(project, *UP, code=None)
    assert done.code in {0, 3}, done.out + done.err
    assert "migrated" not in done.err
    assert not has_former_keys(load(project).applied)


def assert_nothing_is_left(project: Path) -> None:
    findings = CURRENT.json(project, "status", code=None)["findings"]
    left = {"not-applied", "guard-outdated", "restart-needed"}
    assert [finding for finding in findings if finding["severity"] == "error" or finding["code"] in left] == []


@pytest.mark.runtimes("local")
def test_local_project_whose_old_guard_fails_over_meanwhile(runtime):
    with released(LAST) as old, project_of(old, runtime) as project:
        start(old, project)
        add_former_keys(old, project)
        write(old, project, 1, 10)
        kill_after_each_file_step(project)

        await_watching(cluster := Cluster.of(load(project)))
        cluster.runtime.kill("db1")
        await_primary(cluster, but="db1")
        wait_until(lambda: cluster.engine.observe().standbys, deadline=120, waiting_for="the rejoin")

        complete(project)
        assert_nothing_is_left(project)
        assert rows(project) == [*range(1, 11)]


def test_adopted_project_whose_old_guard_fails_over_meanwhile(folder):
    with released(LAST) as old, Stack(folder, 17, *SHOP).running() as stack:
        old.run(folder, "adopt", "db", "--yes", "--first-port", str(support.free_ports(2)))
        add_former_keys(old, stack.project)
        kill_after_each_file_step(stack.project)
        assert stack.cluster.project.spec.guard_is_service
        fail_over(stack)

        complete(stack.project, "haop.migration.servers.add_own_superuser")
        stack.compose("up", "--detach", "--wait")  # The adopted service keeps its script until the next deployment.
        assert_nothing_is_left(stack.project)
        assert stack.await_sql(ROWS) == "1000"


def test_protected_project_and_its_server():
    with released(LAST) as old, plain() as stack:
        old.run(stack.folder, "protect", "db", "--backup", str(stack.repository), "--yes")
        add_former_keys(old, stack.project)
        old.run(stack.project, "restore-point", "before")
        stack.write()
        kill_after_each_file_step(stack.project)
        assert stack.sql(SUMMARIZER) == "on|configuration file"

        complete(stack.project, "haop.steps.protect.setup.add")
        assert_nothing_is_left(stack.project)
        assert stack.sql(SUMMARIZER) == "off|default"

        stack.sql("ALTER SYSTEM SET summarize_wal = on", "SELECT pg_reload_conf()")
        CURRENT.run(stack.project, *UP)
        assert stack.sql(SUMMARIZER) == "on|configuration file", "The owner has set it."
        stack.sql("ALTER SYSTEM RESET summarize_wal", "SELECT pg_reload_conf()")

        CURRENT.run(stack.project, "restore", "cluster", "--to-name", "before", "--yes")
        assert stack.orders() == 1000
        wait_until(lambda: stack.sql(SUMMARIZER) == "off|default", deadline=10, waiting_for="the reload")


def test_summarizer_that_the_owner_has_turned_on_stays():
    with released(LAST) as old, plain() as stack:
        stack.sql("ALTER SYSTEM SET summarize_wal = on", "SELECT pg_reload_conf()")
        old.run(stack.folder, "protect", "db", "--backup", str(stack.repository), "--yes")
        CURRENT.run(stack.project, *UP)
        assert stack.sql(SUMMARIZER) == "on|configuration file"
