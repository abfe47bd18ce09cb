"""This checkout operates and restores clusters that a release has created."""

import json
import re
import shutil
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.project import load
from haop.guard import process
from haop.system import pids
from haop.system.waiting import wait_until
from tests import snapshots, support
from tests.backup.offsite import sync_offsite
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.backup.support import await_archived, cleaned_up, second_project, time_between_commits
from tests.conftest import REQUIRED
from tests.copies import assert_refused, copy_of
from tests.core.compose import stacks
from tests.core.compose.application import Stack
from tests.core.compose.stacks import docker
from tests.guard.conftest import await_watching
from tests.releases.clusters import healthy_primary, rows, write
from tests.releases.versions import (
    CURRENT,
    FIFTH,
    FIRST,
    FOURTH,
    LAST,
    SECOND,
    SIXTH,
    THIRD,
    Version,
    append,
    baseline_exit_code,
    project_of,
    released,
    start,
)
from tests.steps.adoption.shop import ROWS, SHOP, fail_over

pytestmark = pytest.mark.timeout(1500)


def events(version: Version, project: Path) -> list[dict]:
    return [json.loads(line) for line in version.run(project, "events", "--json").out.splitlines()]


def assert_looking_writes_nothing(project: Path, folder: Path) -> None:
    """A release's records stay as they are until a command changes the cluster. `folder` contains the project."""
    lines = ("events", "logs --tail 1", "dsn", "metrics", "drill history", "salvage list", "switchover --dry-run")
    places = (folder, (project / ".haop/guard").resolve().parent)  # the home, found without opening the cluster
    before = snapshots.take(*places)
    CURRENT.run(project, "status", code=baseline_exit_code(project))
    for line in lines:
        CURRENT.run(project, *line.split())
    written = snapshots.changed(before, snapshots.take(*places))
    if load(project).spec.hosts:  # `status` fetches the open losses
        written = [path for path in written if "/.haop/losses" not in path]
    assert written == []


def rows_by_node(project: Path) -> dict[str, int]:
    tables = CURRENT.json(project, "check", "--contents")["tables"]
    (ledger,) = [table for table in tables if table["schema"] == "public"]  # A restore has left a copy beside it.
    return {node: read["rows"] for node, read in ledger["nodes"].items()}


def without_new_keys(new, old):
    """`new` without the keys that `old` lacks."""
    if isinstance(new, dict) and isinstance(old, dict):
        return {key: without_new_keys(new[key], old[key]) for key in old if key in new}
    if isinstance(new, list) and isinstance(old, list) and len(new) == len(old):
        return [*map(without_new_keys, new, old, strict=False)]
    return new


def assert_restores_before_up(old: Version, project: Path) -> None:
    old.run(project, "backup")  # It is incremental, if the release and the server have such backups.
    CURRENT.run(project, "restore", "cluster", "--to-name", "twenty", "--dry-run")
    printed = CURRENT.run(project, "restore", "table", "ledger", "--latest", "--sql-only").out
    assert " has 20 rows" in printed
    CURRENT.run(project, "psql", "--command", f"DROP SCHEMA {re.search('restored_[0-9_]+', printed)[0]} CASCADE")


def assert_guard_survives_a_restart(project: Path) -> None:
    """A restart applies today's code, which the guard's old image cannot run."""
    cluster = Cluster.of(load(project))
    CURRENT.run(project, "restart", support.standby_of(cluster), "--yes", code=baseline_exit_code(project))
    await_watching(cluster)


def move_to_applied_copy(project: Path) -> None:
    """One `haop up` does it, with one switchover; the guard becomes a service, too."""
    cluster = Cluster.of(load(project))
    before, former = cluster.engine.observe().primary.server.timeline, process.running_guard(cluster.project)
    healthy_primary(project, "up", "--yes")
    cluster = Cluster.of(load(project))
    assert cluster.engine.observe().primary.server.timeline <= before + 1
    assert CURRENT.json(project, "guard", "status")["service"]
    assert not pids.is_running(former.pid, former.process)
    sources = [
        mount["Source"] for name in stacks.services(cluster) for mount in stacks.inspect(cluster, name)["Mounts"]
    ]
    assert [source for source in sources if Path(source).is_relative_to(project)] == []


@pytest.mark.parametrize(
    ("runtime", "commit"),
    [
        ("local", SECOND),
        ("local", FOURTH),
        ("local", FIFTH),
        ("local", SIXTH),
        pytest.param("local", LAST, marks=pytest.mark.core),
        ("compose", FIRST),
        ("compose", THIRD),  # the last release without an applied copy
        ("compose", LAST),
        ("hosts", LAST),
    ],
    indirect=["runtime"],
)
def test_a_running_cluster_is_operated_and_restored(runtime, commit):
    with released(commit) as old, project_of(old, runtime) as project:
        start(old, project)
        write(old, project, 1, 10)
        fault = "stop" if runtime == "hosts" else "kill"  # Patroni salvages no WAL, so a kill may lose commits
        report = old.json(project, "drill", "failover", "--fault", fault, "--yes")  # the rest is on a second timeline
        write(old, project, 11, 20)
        if commit != FIRST:
            old.run(project, "restore-point", "twenty")
        trail, history = events(old, project), old.json(project, "drill", "history")
        assert_looking_writes_nothing(project, project)

        if runtime != "hosts":
            assert_refused(copy_of(project), project, "down --volumes --yes")

        # The old guard still runs, and stack/ is the old one.
        assert healthy_primary(project, "status", old_guard=runtime != "hosts") == report["new_primary"]
        if commit == FIRST:
            assert "create it: haop up" in CURRENT.run(project, "check", code=2).err
        else:
            assert rows_by_node(project) == {"db1": 20, "db2": 20}
        own = [event for event in events(CURRENT, project) if event["actor"] != "patroni"]
        trail = [event for event in trail if event["actor"] != "patroni"]
        assert without_new_keys(own[: len(trail)], trail) == trail
        assert without_new_keys(CURRENT.json(project, "drill", "history"), history) == history
        assert without_new_keys(CURRENT.json(project, "drill", "show", report["id"]), report) == report
        assert report["id"] in CURRENT.run(project, "drill", "history").out
        if commit != FIRST and runtime != "hosts":
            assert [each["name"] for each in CURRENT.json(project, "backup", "list")["restore_points"]] == ["twenty"]
        assert report["new_primary"] in CURRENT.run(project, "drill", "show", "last").out

        if commit != FIRST:
            assert_restores_before_up(old, project)
        if (runtime, commit) == ("compose", LAST):
            assert_guard_survives_a_restart(project)
        if runtime == "compose" and commit in {FIRST, THIRD}:
            move_to_applied_copy(project)
        if commit == FIRST:
            (repository := project.with_name("backups")).mkdir()
            append(project / "haop.toml", f'[backup]\nrepository = "{repository}"\ntimes = []\ntest_every = "0s"')
            append(project / "haop.toml", "[compatibility]\npsql_superuser = true")
            start(CURRENT, project)
            assert "[compatibility]" not in (project / "haop.toml").read_text().splitlines()
            CURRENT.run(project, "restore-point", "twenty")
        primary = healthy_primary(project, "up", "--yes")
        assert CURRENT.json(project, "switchover", "--yes")["new_primary"] != primary
        write(CURRENT, project, 21, 30)
        assert rows_by_node(project) == {"db1": 30, "db2": 30}
        CURRENT.run(project, "backup")
        assert " has 30 rows" in CURRENT.run(project, "restore", "table", "ledger", "--latest", "--sql-only").out
        CURRENT.run(project, "restore", "cluster", "--to-name", "twenty", "--yes", code=baseline_exit_code(project))
        assert rows(project) == [*range(1, 21)]


@pytest.mark.parametrize("commit", [THIRD, FOURTH, LAST])  # each stores an adoption differently
def test_an_adopted_stack_works_before_and_after_its_first_up(commit, folder):
    with released(commit) as old, Stack(folder, 17, *SHOP).running() as stack:
        old.run(folder, "adopt", "db", "--yes", "--first-port", str(support.free_ports(2)))
        await_watching(stack.cluster)
        assert_looking_writes_nothing(stack.project, folder)
        with support.folder() as elsewhere:
            assert_refused(copy_of(folder, elsewhere / "staging"), stack.project, "adopt --afresh --yes")
        assert CURRENT.json(folder, "switchover", "--yes")["new_primary"] == "db2"
        assert stack.await_sql(ROWS) == "1000"

        lines, service = folder / "compose.override.yaml", f"{stack.name}-db-1"
        former, started = lines.read_text(), ("inspect", "--format={{.State.StartedAt}}", service)
        before = docker(*started).strip()
        CURRENT.run(folder, "up", "--yes")
        (converted,) = json.loads(docker("inspect", service))
        assert {mount["Type"] for mount in converted["Mounts"]} == {"volume"}
        assert converted["Image"] == docker("inspect", "--format={{.Image}}", f"{stack.name}-ha-db1-1").strip()
        stack.compose("up", "--detach", "--wait")
        during, after = converted["State"]["StartedAt"], docker(*started).strip()
        # `haop up` must replace a container with `extends`; a newer one serves until the owner's next deployment.
        assert during == (after if commit in {THIRD, FOURTH} else before), "a second interruption"

        lines.write_text(former)  # as a checkout does
        stack.compose("up", "--detach", "--wait")
        assert stack.await_sql(ROWS) == "1000"
        with support.folder() as elsewhere:
            assert_refused(copy_of(folder, elsewhere / "next"), stack.project, "up")
        CURRENT.run(folder, "up")
        assert "extends" not in lines.read_text()
        fail_over(stack)
        assert stack.await_sql(ROWS) == "1000"
        CURRENT.run(folder, "adopt", "--undo", "--yes")  # by the release's record of the adoption
        assert stack.await_sql(ROWS) == "1000"


@pytest.mark.parametrize("commit", [FIRST, LAST])
def test_a_stopped_cluster_starts_with_its_primary_and_not_with_the_fenced_node(commit, runtime):
    with released(commit) as old, project_of(old, runtime) as project:
        start(old, project)
        write(old, project, 1, 10)
        old.run(project, "guard", "stop", "--yes")
        Cluster.of(load(project)).runtime.stop("db1")
        old.run(project, "failover", "--yes")
        write(old, project, 11, 20)
        old.run(project, "down")
        if commit != FIRST:  # a copy of that one shares nothing
            assert_refused(copy_of(project), project, "restore cluster --latest --yes")

        assert healthy_primary(project, "up", "--yes") == "db2"
        assert rows(project) == [*range(1, 21)]


@pytest.mark.parametrize("commit", [THIRD])  # the next tests have the stores of the other releases
def test_cluster_is_restored_from_the_offsite_store_alone(commit, runtime):
    if not shutil.which("rclone"):
        (pytest.fail if "rclone" in REQUIRED else pytest.skip)("rclone is not on this machine")
    with Store("127.0.0.1").running() as store, released(commit) as old, project_of(old, runtime) as project:
        repository = project.with_name("backups")
        start(old, project)
        write(old, project, 1, 10)
        old.run(project, "backup")
        append(project / "haop.toml", f'[offsite]\nstore = "s3://{BUCKET}/shop"\nendpoint = "{store.url}"')
        append(project / ".env", f"OFFSITE_KEY_ID={KEY_ID}\nOFFSITE_KEY={KEY}\nOFFSITE_PASSWORD=secret")
        old.run(project, "up", "--yes", code=baseline_exit_code(project))
        notes = [repository / name for name in ("offsite.copied", "offsite.backups")]  # empty until one is complete
        wait_until(
            lambda: all(note.exists() and note.read_text().strip() for note in notes),
            deadline=180,
            pause=0.2,
            waiting_for="the copy",
        )
        old.run(project, "down", "--volumes", "--yes")
        shutil.rmtree(repository)
        repository.mkdir()

        CURRENT.run(project, "restore", "cluster", "--yes", code=baseline_exit_code(project))
        assert rows(project) == [*range(1, 11)]


@pytest.mark.parametrize("commit", [FOURTH, FIFTH, SIXTH, LAST])  # the last two have a journal
def test_a_store_that_a_release_began_restores_to_a_time_on_each_side(commit):
    if not shutil.which("rclone"):
        (pytest.fail if "rclone" in REQUIRED else pytest.skip)("rclone is not on this machine")
    with Store("127.0.0.1").running() as store, released(commit) as old, project_of(old, "local") as project:
        start(old, project)
        write(old, project, 1, 10)
        times = {10: time_between_commits()}
        write(old, project, 11, 20)
        append(project / "haop.toml", f'[offsite]\nstore = "s3://{BUCKET}/shop"\nendpoint = "{store.url}"')
        append(project / ".env", f"OFFSITE_KEY_ID={KEY_ID}\nOFFSITE_KEY={KEY}\nOFFSITE_PASSWORD=secret")
        if commit == LAST:  # The store's copy of the configuration gets it, too.
            append(project / "haop.toml", "[compatibility]\nformer_event_names = true")
        old.run(project, "up", "--yes", code=baseline_exit_code(project))
        notes = [project.with_name("backups") / name for name in ("offsite.copied", "offsite.backups")]
        wait_until(
            lambda: all(note.exists() and note.read_text().strip() for note in notes),
            deadline=180,
            pause=0.2,
            waiting_for="the copy",
        )

        CURRENT.run(project, "up", "--yes", code=baseline_exit_code(project))
        store.locked = True
        write(CURRENT, project, 21, 30)
        times[30] = time_between_commits()
        write(CURRENT, project, 31, 40)
        await_archived(cluster := Cluster.of(load(project)))
        sync_offsite(cluster)
        assert [each["line"] for each in CURRENT.json(project, "backup", "list", "--offsite")["lines"]] == ["original"]
        CURRENT.run(project, "down")
        for last, moment in times.items():
            place, port = project.with_name(f"{project.name}-{last}"), f"--first-port={support.free_ports(2)}"
            CURRENT.run(project, "copy", str(place), "--offsite", "--to-time", moment.isoformat(), port)
            with cleaned_up(place):
                assert rows(place) == [*range(1, last + 1)]
        (empty := project.with_name("empty")).mkdir()
        kept = next(project.glob(".haop/*-recovery.env"))
        CURRENT.run(empty, "restore", "machine", str(kept), "--to-time", times[10].isoformat(), "--yes")
        with cleaned_up(empty):
            assert rows(empty) == [*range(1, 11)]
            for configuration in (empty, load(empty).applied):
                assert "[compatibility]" not in (configuration / "haop.toml").read_text().splitlines()


def test_production_is_restored_from_a_store_shared_with_a_rehearsal():
    if not shutil.which("rclone"):
        (pytest.fail if "rclone" in REQUIRED else pytest.skip)("rclone is not on this machine")

    def copy_now(project):
        repository = Path(load(project).spec.sidecars["backup"].repository)
        old.run(project, "down")
        notes = [repository / name for name in ("offsite.copied", "offsite.backups")]
        for note in notes:
            note.unlink(missing_ok=True)
        old.run(project, "up", "--yes", code=baseline_exit_code(project))
        wait_until(
            lambda: all(note.exists() and note.read_text().strip() for note in notes),
            deadline=180,
            pause=0.2,
            waiting_for="the copy",
        )

    with Store("127.0.0.1").running() as store, released(SECOND) as old, project_of(old, "local") as project:
        repository = project.with_name("backups")
        start(old, project)
        write(old, project, 1, 10)
        append(project / "haop.toml", f'[offsite]\nstore = "s3://{BUCKET}/shop"\nendpoint = "{store.url}"')
        append(project / ".env", f"OFFSITE_KEY_ID={KEY_ID}\nOFFSITE_KEY={KEY}\nOFFSITE_PASSWORD=secret")
        copy_now(project)
        with second_project(Cluster.of(load(project)), project.with_name("second-backups")) as second:
            rehearsal = second.project.root
            old.run(rehearsal, "up", "--from-backup", "--yes", code=baseline_exit_code(project))
            write(old, rehearsal, -1, -1)
            copy_now(rehearsal)
        write(old, project, 11, 20)
        copy_now(project)
        old.run(project, "down", "--volumes", "--yes")
        shutil.rmtree(repository)
        repository.mkdir()

        refused = CURRENT.run(project, "restore", "cluster", "--yes", code=2)
        assert "--line timeline-1 or --line timeline-2" in refused.err
        CURRENT.run(project, "restore", "cluster", "--line", "timeline-1", "--yes", code=baseline_exit_code(project))
        write(CURRENT, project, 21, 30)
        assert rows(project) == [*range(1, 31)]
        assert " has 30 rows" in CURRENT.run(project, "restore", "table", "ledger", "--latest", "--sql-only").out
