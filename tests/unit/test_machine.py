"""Which stacks are members of a machine, in which order they return, and the queue of their large jobs."""

import fcntl
import re
from dataclasses import replace
from types import SimpleNamespace

import pytest

from haop.backup import queue
from haop.backup.files.manifest import Mount
from haop.cli.dialogue import Terminal
from haop.machine import children, members, restore_plan
from haop.machine.discovery import Engine, FoundStack
from haop.machine.records import Machine, Member, Step
from haop.machine.restore_plan import BegunRestore, Progressed
from haop.model import catalogue

EMPTY = Engine(stacks={}, projects=(), cluster_ids=(), manifests={}, networks={}, swarm_services=(), without_data=())


def member(name, *mounts, places=None, step=Step.FILES, folder=None):
    folder = folder or f"/nowhere/{name}"
    places = (folder, *(mounts if places is None else places))
    store = {"OFFSITE_STORE": f"s3://backups/{name}"}
    return Member(name=name, step=step, project=name, folder=folder, store=store, id=name, mounts=mounts, places=places)


def machine(*of, **keys):
    return Machine(id="1", backup="/backups", members={member.name: member for member in of}, **keys)


def engine(*names, **keys):
    return replace(EMPTY, stacks={name: FoundStack(name, ()) for name in names}, **keys)


def plans(stored, start, only=(), here=EMPTY, **progress):
    made = restore_plan.make(stored, only, here, BegunRestore(url="", stacks=progress), start)
    return {plan.member.name: plan for plan in made}


def test_stack_is_gone_only_after_a_long_absence_and_goes_on_when_it_returns():
    down = members.followed(machine(member("wiki")), engine(), 100)
    gone = members.followed(down, engine(), 200, absent=["wiki"])
    later = members.followed(gone, engine(), 300)
    back = members.followed(later, engine("wiki"), 400)
    assert [state.members["wiki"].gone_at for state in (down, gone, later, back)] == [0, 200, 200, 0]


@pytest.mark.parametrize(("is_whole", "expected"), [(True, ["new", "swarm"]), (False, [])])
def test_every_other_stack_is_unprotected_unless_it_is_skipped(is_whole, expected):
    before = machine(member("wiki"), skipped=["media"], is_whole=is_whole)
    after = members.followed(before, engine("media", "new", "wiki", swarm_services=["swarm"]), 1)
    assert after.unprotected == expected


def test_folder_of_another_member_is_left_out_for_as_long_as_that_is_a_member():
    mounts = [
        Mount(name=".", source=".", location="/opt/manager"),
        Mount(name="/opt", source="/opt", location="/opt"),
    ]
    manifest = SimpleNamespace(project={"folder": "/opt/manager"}, has_compose_files=True, mounts=mounts)
    stacks = (member("manager"), member("wiki", folder="/opt/stacks/wiki"), member("other", folder="/optional"))
    before = members.followed(machine(*stacks), engine(manifests={"manager": manifest}), 1)
    after = members.followed(before, engine(manifests={"manager": manifest}), 2, absent=["wiki"])
    assert (before.members["manager"].inner, after.members["manager"].inner) == (["/opt/stacks/wiki"], [])


@pytest.mark.parametrize(
    ("stacks", "after"),
    [
        ((member("a", "media"), member("b", "media")), {"a": (), "b": ("a",)}),
        ((member("a", "media", places=()), member("b", "media")), {"a": ("b",), "b": ()}),
        ((member("a", "/media/tv"), member("b", "/media")), {"a": ("b",), "b": ()}),
        ((member("a", "/nowhere/b/static", step=Step.PROTECTED), member("b")), {"a": ("b",), "b": ()}),
        ((member("a", "media"), member("b", "media", step=Step.PROTECTED)), {"a": ("b",), "b": ()}),
        ((member("a"), member("b", folder="/nowhere/a")), {"a": (), "b": ("a",)}),
        ((member("a", "/run/socket", places=()), member("b", "/run/socket", "/", places=())), {"a": (), "b": ()}),
    ],
    ids=["volume", "excluded", "nested", "in a folder", "database first", "one folder", "in no snapshot"],
)
def test_stack_waits_for_the_one_that_brings_its_mount_back(tmp_path, stacks, after):
    assert {name: plan.after for name, plan in plans(machine(*stacks), tmp_path).items()} == after


def test_stack_returns_below_the_working_folder_if_its_own_has_other_files(tmp_path):
    for folder in ("srv/wiki/empty", "srv/shop", "srv/blog", "home/blog"):
        (tmp_path / folder).mkdir(parents=True)
    for folder in ("srv/shop", "srv/blog", "home/blog"):
        (tmp_path / folder / "file").touch()
    stored = machine(*(member(name, folder=f"{tmp_path}/srv/{name}") for name in ("wiki", "shop", "blog")))
    made = plans(stored, tmp_path / "home")
    assert [made[name].progress.folder for name in ("wiki", "shop")] == [
        f"{tmp_path}/srv/wiki",
        f"{tmp_path}/home/shop",
    ]
    assert [name for name, plan in made.items() if plan.obstacle] == ["blog"]


def test_restore_leaves_out_what_is_gone_or_here_and_goes_on_with_its_own(tmp_path):
    stored = machine(replace(member("gone"), gone_at=1), member("here"), member("back"), member("deleted"))
    done = Progressed(folder="/nowhere/back", is_restored=True, at=1)
    made = plans(stored, tmp_path, here=engine("here", "back"), back=done, deleted=done)
    states = {name: (bool(plan.obstacle), plan.progress.is_restored) for name, plan in made.items()}
    assert states == {"here": (True, False), "back": (False, True), "deleted": (False, False)}
    assert [*plans(stored, tmp_path, only=["gone"])] == ["gone"]


def test_queue_has_one_turn_and_a_missing_queue_holds_nothing_up(tmp_path, monkeypatch):
    monkeypatch.setattr(queue, "LOCK", tmp_path / "lock")
    with queue.turn() as without_queue:
        queue.LOCK.touch()
    with queue.turn() as first, queue.turn() as second:
        assert (without_queue, first, second) == (True, True, False)
    with queue.LOCK.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)


@pytest.mark.parametrize("code", ["stack-unprotected", "stack-joined", "machine-index"])
def test_owner_gets_a_message(code):
    assert catalogue.status_entries()[code].alerts


def test_traceback_of_a_stack_is_shown(capsys):
    job = children.Job(("-c", "import sys; print('a step', file=sys.stderr); missing"))
    assert children.run_all("restore", {"shop": job}, Terminal())["shop"].code == 1
    assert re.search(r"(?s)Traceback .*line 1.*NameError", capsys.readouterr().err)
