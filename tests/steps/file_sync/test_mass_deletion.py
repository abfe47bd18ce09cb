"""The follower holds back the deletion of most of a mount's files."""

import shutil

import pytest

from haop.steps.file_sync import sync_status
from tests.steps.file_sync.folders import DAY, MARKS, Folders, contents, write

pytestmark = MARKS

UPLOADS = "data/uploads"


@pytest.fixture
def pair(tmp_path):
    made = Folders(tmp_path)
    write(made.source, {".env": "1"})
    upload(made, "first", 40, age=60)
    made.complete()
    return made


def upload(pair, folder, count, age=0):
    write(pair.source / UPLOADS, {f"{folder}/{folder}-{n}": "x" for n in range(count)}, age)


def delete(pair, folder):
    shutil.rmtree(pair.source / UPLOADS / folder)


def held(pair, **options):
    """Make a round; returns the number of held files, and of all uploads on the follower."""
    state = pair.complete(**options)
    assert state.edited == ()
    return sum(each.files for each in state.held), len(contents(pair.follower / UPLOADS))


def acknowledge(pair):
    sync_status.acknowledge(pair.folder, sync_status.read(pair.folder).held)


def test_deleted_files_stay_until_acknowledged_while_the_copy_goes_on(pair):
    delete(pair, "first")
    upload(pair, "new", 1)
    assert held(pair) == (40, 41)
    upload(pair, "many", 100)
    assert held(pair) == (40, 141)
    delete(pair, "new")
    assert held(pair, is_last=True) == (40, 140)
    acknowledge(pair)
    assert held(pair) == (0, 100)
    assert len(pair.kept()) == 41


def test_files_that_return_on_the_source_end_the_hold(pair):
    (pair.source / UPLOADS).rename(pair.folder / "disk")
    assert held(pair) == (40, 40)
    (pair.folder / "disk").rename(pair.source / UPLOADS)
    assert held(pair) == (0, 40)


def test_a_deletion_over_several_rounds_is_held_at_the_half(pair):
    for numbers, expected in ((range(15), (0, 25)), (range(15, 25), (10, 25)), (range(25, 30), (15, 25))):
        for number in numbers:
            (pair.source / UPLOADS / f"first/first-{number}").unlink()
        assert held(pair) == expected


def test_a_moved_folder_is_no_deletion(pair):
    (pair.source / UPLOADS / "first").rename(pair.source / UPLOADS / "moved")
    assert held(pair) == (0, 40)


def test_a_link_in_place_of_the_folder_deletes_nothing(pair):
    delete(pair, "first")
    (pair.source / UPLOADS / "first").symlink_to("/disk")
    assert held(pair) == (40, 40)


def test_a_cache_needs_one_acknowledgement_but_older_files_stay_protected(pair):
    delete(pair, "first")
    upload(pair, "second", 40)
    assert held(pair) == (40, 80)
    acknowledge(pair)
    assert held(pair) == (0, 40)
    delete(pair, "second")
    assert held(pair) == (0, 0)
    assert sync_status.read(pair.folder).cleared == (f"./{UPLOADS}",)
    upload(pair, "restored", 40, age=DAY)
    assert held(pair) == (0, 40)
    delete(pair, "restored")
    assert held(pair) == (40, 40)


def test_a_returning_machine_keeps_what_the_new_source_has_lost(pair):
    history = pair.exchange_roles()
    delete(pair, "first")
    upload(pair, "new", 1)
    assert held(pair, inherited=history) == held(pair, inherited=history) == (40, 41)


def test_the_deletion_of_old_files_does_not_make_a_mount_a_cache(pair):
    upload(pair, "first", 40, age=60 * DAY)
    pair.complete()
    delete(pair, "first")
    upload(pair, "second", 40)
    pair.complete()
    acknowledge(pair)
    assert held(pair) == (0, 40)
    delete(pair, "second")
    assert held(pair) == (40, 40)


def test_a_file_that_is_created_anew_in_an_emptied_mount_is_set_aside(pair):
    delete(pair, "first")
    for name in ("first-0", "first-1"):
        write(pair.source / UPLOADS, {f"first/{name}": "anew"})
        pair.complete()
    assert pair.kept("set-aside") == [(f"{UPLOADS}/first/first-{n}", "x") for n in (0, 1)]


def test_excluded_and_packed_files_do_not_count_as_lost(pair):
    upload(pair, "thumbnails", 400)
    write(pair.source / UPLOADS, {f".git/objects/ab/{n:038}": "x" for n in range(100)} | {".git/HEAD": "x"})
    pair.complete()
    for number in range(3):
        (pair.source / UPLOADS / f"first/first-{number}").unlink()
        if number == 1:
            delete(pair, ".git/objects")
        assert pair.complete(exclude=[f"./{UPLOADS}/thumbnails"]).held == ()
