"""An adopted application after `haop move`: its `db` is missed, and returns after what git and Docker remove.

Its files are backed up throughout.
"""

import json
import os
import re
import socket
import time
from contextlib import contextmanager
from datetime import datetime
from functools import partial

import pytest

from haop.backup.files.status import StatusStore
from haop.core.project import find, guard_hold, load, locks, toml_text
from haop.core.runtimes.hosts.adopted_endpoints import HostAdoptedEndpoints
from tests import support
from tests.backup.files.schedule import await_scheduled_snapshot
from tests.backup.support import cleaned_up
from tests.copies import assert_refused, copy_of
from tests.core.compose.application import Stack
from tests.core.compose.stacks import docker
from tests.core.hosts.support import dry_run, move_target, this_host
from tests.steps.adoption.git import commit, git
from tests.steps.adoption.shop import ROWS, SHOP, findings, succeed

pytestmark = pytest.mark.timeout(1200)

STATE = "state"  # in the application's folder, with the uploads and the first database's data


def test_moved_application_keeps_its_database_and_its_snapshots(haop, folder, monkeypatch):
    stack = Stack(folder, support.PATRONI_POSTGRES, *SHOP)
    git(folder, "init")
    keep_state_in_the_folder(stack)
    with support.folder() as disk, stack.running():
        assert (done := stack.adopt(haop, "--backup", str(disk / "backups"), "--backup-files")).code == 0, done
        config, keys = stack.project / "haop.toml", {"files_every": "1h", "accept_same_disk": True}
        config.write_text(toml_text.with_table(config.read_text(), "backup", keys))
        succeed(haop, "up", "--yes")
        (folder / STATE / "uploads/first").write_text("before the move")
        stack.sql("CREATE TABLE drafts AS SELECT 'before the move' AS text")
        succeed(haop, "restore-point", "adopted")
        before_move = datetime.now().astimezone().isoformat()
        stack.sql("DROP TABLE drafts")
        commit(folder, "adopted")
        old, root = stack.cluster, folder / f"{stack.project.name}-moved"
        assert dry_run(haop, old, str(root), "--host", this_host())[:2] == ["give", "copy"]
        assert (root.exists(), docker("ps", "--all", "--quiet", "--filter", f"name={root.name}")) == (False, "")
        with move_target(old, root) as new:
            refuse_a_taken_port(haop, new)
            said = move_after_a_question(haop, old, root, monkeypatch)
            assert f"stay on this machine, and so do their snapshots, in {disk / 'backups'};" in said
            assert_snapshots_go_on(haop, stack, before_move)
            assert (timers(stack), StatusStore.of(new.project).read().problems) == ([f"{root.name}-file-timer"], {})
            copy_from_before_the_move(haop, old, before_move)
            commit(folder, "moved")
            miss_the_service(haop, stack, monkeypatch)
            lose_files(haop, stack, root)
            assert str(disk / "backups") in succeed(haop, "restore-point", "cleaned").out.split()
            refuse_in_a_copy(haop, stack)
            with renamed_folder(stack):
                there = partial(haop, "-C", str(stack.folder))
                follow_the_folder(there, stack)
                assert_snapshots_go_on(there, stack, before_move)
                move_back_after_a_prune(there, stack)
                assert_snapshots_go_on(there, stack, before_move)
                assert timers(stack) == []
                assert_same_refusal(there, stack.folder / root.name, "the data of an earlier move")


def keep_state_in_the_folder(stack):
    stack.edit('"data:', f'"./{STATE}/postgres:')
    stack.edit("    init: true\n", f'    init: true\n    volumes: ["./{STATE}/uploads:/uploads"]\n')
    git(stack.folder, "init", STATE)  # `git clean` spares another repository
    (stack.folder / ".git/info/exclude").write_text(f"/{STATE}\n")


def timers(stack):
    return docker("ps", "--all", "--format={{.Names}}", f"--filter=name={stack.name}.*-file-timer").split()


def assert_snapshots_go_on(haop, stack, before_move):
    """Assert that the schedule saves a new upload but no cluster's files, and that earlier snapshots still open."""
    first, upload = (stack.folder / STATE / "uploads" / name for name in ("first", "newest"))
    upload.write_text(text := str(time.time()))
    await_scheduled_snapshot(load(find(stack.folder)))
    assert re.search(r"files backed up .* ago", succeed(haop, "status").out)
    for path, target in ((upload, datetime.now().astimezone().isoformat()), (first, before_move)):
        path.unlink()
        succeed(haop, "restore", "file", str(path), "--to-time", target)
    assert (first.read_text(), upload.read_text()) == ("before the move", text)
    refusals = dict.fromkeys((stack.project.name, f"{stack.project.name}-moved"), "has no such path")
    for path, refusal in {**refusals, f"{STATE}/postgres": "belongs to PostgreSQL's data"}.items():
        done = haop("restore", "file", str(stack.folder / path), "--latest")
        assert (done.code, refusal in " ".join(done.err.split())) == (2, True), done


def copy_from_before_the_move(haop, old, before_move):
    with support.folder() as home:
        place, port = home / f"before-move-{os.getpid()}", str(support.free_ports(2))
        done = haop("-C", str(old.project.root), "copy", str(place), "--first-port", port, "--to-time", before_move)
        assert place.exists(), done
        with cleaned_up(place) as copy:
            assert done.code == 0, done
            drafts = support.sql(copy, support.primary_of(copy), "TABLE public.drafts", database="shop")
            assert drafts == [("before the move",)]


def assert_same_refusal(haop, target, reason):
    dry, real = (haop("move", str(target), option) for option in ("--dry-run", "--yes"))
    assert (dry.code, real.code, dry.err) == (2, 2, real.err)
    assert reason in " ".join(dry.err.split())


def refuse_a_taken_port(haop, new):
    address = new.runtime.endpoint(new.project.spec.nodes[0].name)
    with socket.create_server((address.host, address.port)):
        assert_same_refusal(haop, new.project.root, "is in use on h1")


def move_after_a_question(haop, old, root, monkeypatch):
    holders = []

    def answer(*_, **__):
        holders.extend(
            (
                guard_hold.ACTING.command(old.project),
                locks.command_record(old.project),
                guard_hold.current_pause(old.project),
            )
        )
        return True

    with monkeypatch.context() as patched:
        patched.setattr("haop.cli.dialogue.Terminal.can_answer", True)
        patched.setattr("typer.confirm", answer)
        done = succeed(haop, "move", str(root), "--json")
    assert json.loads(done.out)["done"]
    assert [*map(bool, holders)] == [False] * 3
    return " ".join(done.err.split())


def miss_the_service(haop, stack, monkeypatch):
    with monkeypatch.context() as patched:  # as if it ran on a machine that haop cannot ask, beside a spare copy
        patched.setattr(HostAdoptedEndpoints, "states", lambda _: {"h1": False})
        succeed(haop, "status")
    stack.compose("stop", "db")
    assert "db is stopped on h1" in findings(haop)["addon-down"]["message"]
    stack.compose("down")
    assert "docker compose up --detach db" in findings(haop)["addon-down"]["hint"]
    assert (haop("status").code, haop("check").code) == (3, 3)
    stack.compose("up", "--detach", "--wait")
    succeed(haop, "status")


def lose_files(haop, stack, root):
    def assert_restored(*command):
        succeed(haop, *command)
        stack.sql("INSERT INTO orders VALUES (0)")
        assert json.loads(succeed(haop, "status", "--json").out)["cluster"] == root.name

    git(stack.folder, "clean", "-xfd")
    assert_restored("adopt", "db", "--yes")

    git(stack.folder, "checkout", "--force", "adopted")
    assert ".env" not in git(stack.folder, "add", "--all", "--dry-run")
    assert "lines-missing" in haop("-C", str(root), "status", "--json").out
    stack.attempt("up", "--detach", "db")
    assert_restored("adopt", "db", "--yes")

    git(stack.folder, "clean", "-xfd", root.name)  # it is not in this commit
    assert_restored("join", str(root))

    stack.compose("rm", "--stop", "--force", "db")
    git(stack.folder, "clean", "-xfd")
    assert_restored("adopt", "db", "--yes")

    stack.compose("rm", "--stop", "--force", "db")
    docker("rm", "--force", f"haop-endpoint-{root.name}-keeper")
    docker("volume", "rm", f"haop-endpoint-{root.name}")
    assert_restored("adopt", "db", "--yes")


def refuse_in_a_copy(haop, stack):
    with support.folder() as other:
        copy = copy_of(stack.folder, other / "staging")
        for option in ("--yes", "--dry-run"):
            assert_refused(copy / stack.project.name, stack.project, f"move --back {option}")
            assert haop("-C", str(copy), "move", "--back", option).code == 2


@contextmanager
def renamed_folder(stack):
    folder, project = stack.folder, stack.project
    stack.folder = folder.rename(f"{folder}-renamed")
    stack.project = stack.folder / project.name
    folder.mkdir()  # the fixture `haop` enters it
    try:
        yield
    finally:
        stack.folder, stack.project = stack.folder.rename(folder), project


def follow_the_folder(haop, stack):
    assert "folder-moved" in findings(haop)
    assert_same_refusal(haop, "--back", "the application's folder is no longer")
    succeed(haop, "up", "--yes")
    assert not {"folder-moved", "lines-missing"} & findings(haop).keys()
    assert "already adopted" in succeed(haop, "adopt", "db", "--dry-run").out  # it reads the old cluster's record
    assert stack.sql(ROWS) == "1005"


def move_back_after_a_prune(haop, stack):
    own = f"label=com.docker.compose.project={stack.project.name}"
    docker("rm", *docker("ps", "--quiet", "--filter", own, "--filter", "status=exited").split())
    docker("network", "rm", stack.project.name)
    assert dry_run(haop, stack.cluster, "--back") == ["copy", "check", "stop", "promote", "start"]
    succeed(haop, "move", "--back", "--yes")
    assert stack.sql(ROWS) == "1005"
