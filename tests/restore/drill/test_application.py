"""A protected stack with files and a store: what the drill finds, and that it harms nothing."""

import json
import signal
import threading
from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace

import pytest

from haop.system.waiting import wait_until
from tests.backup.files.application import add_application, fill, uploads, write
from tests.backup.store import BUCKET, KEY, KEY_ID, READ_ONLY_KEY_ID, Store
from tests.bridge import docker_bridge
from tests.restore.drill import support
from tests.restore.drill.support import sandboxes
from tests.steps.protect.stack import plain
from tests.support import replaced_text

pytestmark = pytest.mark.timeout(900)
URL = f"s3://{BUCKET}/shop"


@pytest.fixture(scope="module")
def stack():
    with plain() as made, Store(docker_bridge()).running() as store:
        add_application(made)
        fill(uploads(made))
        made.sql("CREATE UNLOGGED TABLE sessions (id int)", 'CREATE DATABASE "other shop"')
        with pytest.MonkeyPatch.context() as patch:
            for name, value in {"ENDPOINT": store.url, "KEY_ID": KEY_ID, "KEY": KEY}.items():
                patch.setenv(f"OFFSITE_{name}", value)
            made.plan = made.protect("--offsite", URL, "--backup-files", "--exclude", "./logs")
        made.store, made.recovery_file = store, next(made.project.glob(".haop/*-recovery.env"))
        yield made


def in_maintenance(stack):
    return partial(stack.sql, database="haop_maintenance")


def upload(stack):
    stack.docker("restart", "--time", "1", f"{stack.project.name}-offsite-1")


def drill(stack, *options, code=0):
    return support.drill(stack.folder, in_maintenance(stack), partial(upload, stack), *options, code=code)


@contextmanager
def without_guard(stack):
    """Else it would take the snapshot that a deployment makes due."""
    stack.docker("stop", stack.guard)
    try:
        yield
    finally:
        stack.docker("start", stack.guard)


@pytest.fixture(scope="module")
def first_report(stack):
    """The report of the scheduled drill. After it the store has a backup and a snapshot."""
    (report,) = support.await_scheduled(stack, 1)
    return report


def test_plan_states_the_bytes_and_the_first_drill_runs_by_itself(stack, first_report):
    report = first_report
    assert "every 30 d (offsite.drill_every) downloads about " in stack.plan
    assert (report["verdict"], report["operator"], report["method"]) == ("passed", "the schedule", "restore"), report
    assert (report["problems"], report["tables"], report["sampled_files"] >= 6) == ([], 2, True), report
    assert "a lost machine comes back" in stack.haop("drill", "show")


@pytest.mark.usefixtures("first_report")
def test_verification_leaves_the_store_as_it_was_and_finds_removed_and_cut_objects(stack):
    store = stack.store
    with without_guard(stack):
        stack.docker("stop", f"{stack.project.name}-offsite-1")
        try:
            archive = support.largest(store, "shop/", but="haop-files")
            beginning = store.bucket.Object(archive).get()["Body"].read()[: support.TWO_BLOCKS]
            with support.without(store, [archive, support.largest(store, "shop/haop-files/data/")]):
                store.bucket.put_object(Key=archive, Body=beginning)
                printed = " ".join(stack.haop("backup", "verify", "--offsite", code=3).split())
            assert "differs from its checksum" in printed
            assert "the files cannot be restored" in printed
            assert {"offsite-drill-failed", "file-backup-damaged"} <= {*stack.problems(3)}

            before = store.contents(f"{BUCKET}/shop")
            assert "no damage found" in stack.haop("backup", "verify", "--offsite")
            assert store.contents(f"{BUCKET}/shop") == before
            assert "offsite-drill-failed" not in stack.problems(3)
        finally:
            upload(stack)
    stack.haop("backup", "verify")  # it ends the report of damage


def test_outdated_recovery_file_fails_and_the_status_says_so(stack):
    text = stack.recovery_file.read_text()
    with replaced_text(stack.recovery_file, text.replace("OFFSITE_PASSWORD='", "OFFSITE_PASSWORD='former")):
        (problem,) = drill(stack, code=3)["problems"]
    assert "is outdated" in problem
    assert "offsite-drill-failed" in stack.problems(3)


@contextmanager
def watched_server(stack):
    """Yield a dictionary that gets the container and the command line of the drill's server."""
    seen, over = {}, threading.Event()
    server = f"{stack.project.name}-offsite-drill-server"

    def watch():
        while not over.wait(0.1):
            if text := stack.docker("inspect", server, code=None).strip("[]\n"):
                seen["container"] = json.loads(text)
            for line in stack.docker("top", server, "-eo", "pid,ni,args", code=None).splitlines():
                if " -D " in line and "restore_command" in line:
                    seen["server"] = line

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield seen
    finally:
        over.set()
        watcher.join()


@pytest.fixture(scope="module")
def after_deployment(stack, first_report, tmp_path_factory):
    """A drill with a read-only key, after a deployment and an upload that the snapshot lacks."""
    compose, page = stack.folder / "compose.yaml", tmp_path_factory.mktemp("drill") / "page.html"
    write(stack.folder / "state/key", "a key")
    stack.haop("backup")
    with without_guard(stack):
        document = json.loads(compose.read_text())
        document["services"]["app"]["volumes"] += ["avatars:/avatars", "/cache", "/unused"]
        document["services"]["app"]["image"] = "debian:bookworm-slim"
        document["services"]["worker"] = {"image": "debian:trixie-slim", "command": ["sleep", "infinity"], "init": True}
        compose.write_text(json.dumps(document))
        stack.up()
        stack.docker("compose", "exec", "app", "sh", "-c", "echo a >/avatars/a; echo c >/cache/c; rm /state/key")
        write(uploads(stack) / "late.png", "after the snapshot")

        read_only = stack.recovery_file.read_text().replace(KEY_ID, READ_ONLY_KEY_ID)
        with replaced_text(stack.recovery_file, read_only), watched_server(stack) as seen:
            report = drill(stack, "-o", str(page), code=3)
    return SimpleNamespace(report=report, seen=seen, page=page.read_text(), left=sandboxes(stack))


def test_drill_restores_with_a_read_only_key_and_its_server_is_isolated(stack, after_deployment):
    report, seen = after_deployment.report, after_deployment.seen
    assert {method for method, _ in stack.store.read_only_requests} <= {"GET", "HEAD"}
    assert any("haop-files/data/" in url for _, url in stack.store.read_only_requests)
    assert seen["container"]["HostConfig"]["NetworkMode"] == "none"
    assert [
        each["Type"] for each in seen["container"]["Mounts"] if each.get("Source", "").startswith(str(stack.folder))
    ] == []
    assert KEY not in json.dumps(seen["container"])
    assert seen["server"].split()[1] == "19"
    assert "max_worker_processes=0 -c max_logical_replication_workers=0" in seen["server"]
    assert (report["method"], report["tables"], report["sampled_files"] >= 6) == ("restore", 2, True), report
    assert [each for each in report["problems"] if "restored" in each] == []
    assert 0 < report["commit_delay_seconds"] < 120
    assert "Measured loss" in after_deployment.page
    assert after_deployment.left == []


def test_later_upload_and_excluded_data_are_named_and_are_no_problem(after_deployment):
    lacks, problems = ("\n".join(after_deployment.report[each]) for each in ("lacks", "problems"))
    assert all(each in lacks for each in ("uploads/late.png", "excluded: ./logs", "public.sessions in shop")), lacks
    assert not any(each in problems for each in ("late.png", "logs", "sessions")), problems


def test_deployment_that_the_snapshot_lacks_and_an_emptied_mount_are_named(after_deployment):
    problems = "\n".join(after_deployment.report["problems"])
    for expected in (
        "the snapshot lacks avatars, which app mounts",
        "the snapshot lacks /cache of app",
        "./state is empty in production, and has 1 file in the snapshot",
        "app runs another image than the snapshot names",
        "from before the service worker was deployed",
    ):
        assert expected in problems
    assert "/unused" not in problems


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=lambda each: each.name)
def test_interrupted_drill_leaves_nothing(stack, number):
    def volumes():
        return stack.docker("inspect", "--format", "{{range .Mounts}}{{.Name}} {{end}}", *sandboxes(stack)).split()

    history = stack.haop("drill", "history", "--json")["offsite"]
    with support.committed(stack.folder, in_maintenance(stack)) as process:
        upload(stack)
        wait_until(lambda: len(sandboxes(stack)) == 3, deadline=120, waiting_for="the restore")
        scratch = volumes()
        process.send_signal(number)
        assert process.wait(60) == (130 if number == signal.SIGINT else -number)

    wait_until(lambda: not sandboxes(stack), deadline=30, waiting_for="the end of the sandboxes")
    wait_until(
        lambda: {*scratch}.isdisjoint(stack.docker("volume", "ls", "--quiet").split()),
        deadline=30,
        waiting_for="volumes",
    )
    assert stack.haop("drill", "history", "--json")["offsite"] == history


def test_drill_yields_to_a_real_restore(stack):
    orders = stack.orders()
    before = stack.sql("SELECT pg_current_wal_insert_lsn()")
    stack.write()
    stack.docker("stop", f"{stack.project.name}-offsite-1")  # so that the drill still waits
    with support.committed(stack.folder, in_maintenance(stack)) as process:
        stack.haop("restore", "cluster", "--to-lsn", before, "--yes", code=None)
        report = support.report_of(process, 5)

    assert "haop restore is running" in report["caveat"]
    assert (stack.orders(), sandboxes(stack)) == (orders, [])
