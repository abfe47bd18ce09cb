"""A stack with uploads, protected with no option but the store, comes back after the loss of its machine."""

import json
import os
import re
import shutil
import sys
import tomllib
from contextlib import contextmanager
from pathlib import Path

import pytest

from haop.backup.store import recovery_file
from haop.system.waiting import wait_until
from tests import failure_points, terminal
from tests.backup.files.application import uploads, write
from tests.backup.store import KEY, KEY_ID, Store
from tests.backup.store_setup import export
from tests.bridge import docker_bridge
from tests.monitoring.receiver import Receiver
from tests.releases.versions import LAST, released
from tests.restore.machine.machines import URL, Lost, remove, restore
from tests.steps.protect.stack import plain

pytestmark = pytest.mark.timeout(1500)


@contextmanager
def shop_with_uploads(monkeypatch):
    with plain() as stack, Store(docker_bridge()).running() as store:
        export(monkeypatch, endpoint=store.url, key_id=KEY_ID, key=KEY)
        app = {"image": "debian:trixie-slim", "command": ["sleep", "infinity"], "init": True}
        services = {"db": stack.service, "app": {**app, "volumes": ["uploads:/uploads"]}}
        document = {"services": services, "volumes": {"data": {}, "uploads": {}}}
        (stack.folder / "compose.yaml").write_text(json.dumps(document))
        stack.up()
        write(uploads(stack) / "cover.png", "a cover")
        yield stack, store


def settings(stack):
    return tomllib.loads((stack.project / "haop.toml").read_text())


@contextmanager
def after_loss(stack, store, monkeypatch):
    """Lose the machine, and yield the stack in an empty folder with only the recovery file."""
    stack.repository = Path(settings(stack)["backup"]["repository"])
    remove(stack)
    export(monkeypatch)
    saved = stack.folder.rename(stack.folder.with_name("saved"))
    try:
        with Lost(stack, store, saved).new_folder(suffix="") as new:
            yield new
    finally:
        stack.folder.mkdir(exist_ok=True)


def assert_returns(stack, store, monkeypatch):
    with after_loss(stack, store, monkeypatch) as new:
        restore(new, "--production")
        assert new.orders() == 1000
        assert new.docker("exec", f"{new.name}-app-1", "cat", "/uploads/cover.png") == "a cover"


def test_rows_and_uploads_return_and_the_owner_hears_of_failures(monkeypatch):
    with shop_with_uploads(monkeypatch) as (stack, store), Receiver(docker_bridge()).running() as receiver:
        monkeypatch.setenv("NOTIFY_URLS", receiver.url)
        monkeypatch.setenv("HEARTBEAT_URL", receiver.url.replace("json:", "http:"))
        plan = stack.haop("protect", "db", "--offsite", URL, "--yes")
        assert f"{os.environ['XDG_DATA_HOME']}/haop/backups/{stack.project.name}" in plan
        assert (["test" in message["title"] for message in receiver.messages], receiver.beats > 0) == ([True], True)
        assert_returns(stack, store, monkeypatch)


def test_repeated_restore_knows_the_compose_files_of_the_last_deployment(monkeypatch):
    with shop_with_uploads(monkeypatch) as (stack, store):
        stack.haop("protect", "db", "--offsite", URL, "--yes")
        write(stack.folder / "release.yaml", "services: {app: {environment: {RELEASE: second}}}")
        stack.docker("compose", "--file=compose.yaml", "--file=release.yaml", "up", "--detach")
        stack.haop("backup")
        with after_loss(stack, store, monkeypatch) as new:
            command = ["-C", str(new.folder), "restore", "machine", URL, "--line=original", "--yes"]
            failure_points.interrupt(command, "before haop.restore.machine.whole_application.ApplicationStart.finish")
            assert re.search(r"to start it: docker compose .*-f release\.yaml", " ".join(restore(new).split()))


def test_project_of_the_last_release_gets_its_files_back_after_one_up(monkeypatch):
    with shop_with_uploads(monkeypatch) as (stack, store), released(LAST) as old:
        old.run(stack.folder, "protect", "db", "--backup", str(stack.repository), "--offsite", URL, "--yes")
        config = stack.project / "haop.toml"
        config.write_text(re.sub(r"(?m)^drill_every = .*\n", "", config.read_text()))
        old.run(stack.project, "up", "--yes")

        with (large := uploads(stack) / "film").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, 5 * 10**9 + 1)
        assert "waits for your answer" in stack.haop("up", "--yes")
        status = stack.haop("status", "--json")
        assert ("files" in settings(stack)["backup"], "drill_every" in settings(stack)["offsite"]) == (False, False)
        assert status["offsite"]["answer"] == "no", status
        large.unlink()

        before = config.read_text()
        assert "on by default: these files are backed up" in stack.haop("up", "--yes")
        config.write_text(before)  # as a checkout does
        assert "on by default" not in stack.haop("up", "--yes")
        assert (settings(stack)["backup"]["files"], settings(stack)["offsite"]["drill_every"]) == (True, "30d")
        assert_returns(stack, store, monkeypatch)


def test_terminal_waits_for_the_recovery_file_and_failing_backups_make_a_container_unhealthy(monkeypatch):
    with shop_with_uploads(monkeypatch) as (stack, _):
        answers = {"stored it": "y", "Address for": "", "[y/N]": "y", "files, too?": "n", "Folder for": ""}
        screen = terminal.run(f"{sys.executable} -m haop protect db --offsite {URL}", stack.folder, answers=answers)
        password = recovery_file.read(next(stack.project.glob(".haop/*-recovery.env")))["OFFSITE_PASSWORD"]
        assert screen.index(password) < screen.index("stored it"), screen
        assert settings(stack)["backup"]["files"] is False
        repository = Path(settings(stack)["backup"]["repository"])

        def await_health(wanted):
            def has_it():
                return stack.docker("inspect", "--format={{.State.Health.Status}}", stack.backup) == wanted

            wait_until(has_it, deadline=300, pause=2, waiting_for=f"a backup service that is {wanted}")

        try:
            await_health("healthy")
            stack.docker("compose", "stop", "db")
            await_health("unhealthy")
            stack.up()
            await_health("healthy")
        finally:
            remove(stack)
            shutil.rmtree(repository)
