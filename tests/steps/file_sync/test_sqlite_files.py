"""The follower replaces a SQLite file together with its journals, and only by an intact copy."""

import os
import shutil
import sqlite3
from contextlib import closing
from tempfile import mkdtemp

import pytest

from haop.steps.file_sync import rsync
from tests.steps.file_sync.folders import MARKS, Folders, before_fetch_of, contents, write

pytestmark = MARKS

UPLOADS = "data/uploads"


@pytest.fixture
def pair(tmp_path):
    made = Folders(tmp_path)
    write(made.source, {".env": "1", f"{UPLOADS}/picture": "1"})
    with opened(made.source) as database:
        database.executescript("PRAGMA journal_mode = wal; CREATE TABLE notes (text)")
        insert(database, 100)
    return made


def opened(machine):
    return closing(sqlite3.connect(machine / UPLOADS / "app.db", isolation_level=None))


def insert(database, count):
    numbers = "WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < ?)"
    database.execute(f"{numbers} INSERT INTO notes SELECT randomblob(100) FROM n", [count])


def crash_after_insert(machine, count):
    """The rows are only in the WAL, and the database file is untouched."""
    shutil.copytree(machine / UPLOADS, (scratch := machine.with_name("scratch")) / UPLOADS)
    with opened(scratch) as database:
        insert(database, count)
        shutil.copy(scratch / UPLOADS / "app.db-wal", machine / UPLOADS)


def rows(pair, machine):
    """From a copy, because SQLite would change the files."""
    copy = shutil.copytree(machine, pair.folder / mkdtemp(dir=pair.folder), dirs_exist_ok=True)
    with opened(copy) as database:
        assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        return database.execute("SELECT count(*) FROM notes").fetchone()[0]


@pytest.mark.parametrize("later_rows", [0, 5000])
def test_the_wal_of_a_returning_machine_is_set_aside_with_its_database(pair, later_rows):
    history = pair.exchange_roles()
    crash_after_insert(pair.follower, 50)
    if later_rows:
        with opened(pair.source) as database:
            insert(database, later_rows)
    pair.complete(inherited=history)
    assert rows(pair, pair.follower) == 100 + later_rows
    assert rows(pair, f"{pair.store.set_aside()[0]}{pair.follower}") == 150


def test_a_database_that_was_edited_on_the_follower_gets_no_wal_of_the_source(pair):
    pair.complete()
    with opened(pair.follower) as database:
        insert(database, 1000)
    crash_after_insert(pair.source, 50)
    assert f"./{UPLOADS}/app.db" in pair.complete().edited
    assert rows(pair, pair.follower) == 1100


def test_a_checkpoint_between_the_list_and_the_fetch_breaks_nothing(pair, monkeypatch):
    def checkpoint():
        database.execute("PRAGMA wal_checkpoint(truncate)")
        insert(database, 1)

    with opened(pair.source) as database:
        insert(database, 1)
        pair.complete()
        insert(database, 1000)
        before_fetch_of(monkeypatch, "app.db-wal", checkpoint)
        pair.complete()
        assert rows(pair, pair.follower) == 1102


@pytest.mark.parametrize(("is_torn", "expected"), [(True, 100), (False, 1103)])
def test_a_copy_that_was_made_during_writes_must_be_intact(pair, monkeypatch, is_torn, expected):
    def during_writes(client, paths, folder, *rest):
        fetch(client, paths, folder, *rest)
        if "app.db" in paths:
            with opened(pair.source) as database:
                insert(database, 1)
            with (folder / "app.db").open("r+b") as file:
                file.seek(8192)
                file.write(bytes(4096 * is_torn))
            os.utime(folder / "app.db", (1, 1))  # as before the insert

    pair.complete()
    with opened(pair.source) as database:
        insert(database, 1000)
    fetch = rsync.Client.fetch
    monkeypatch.setattr(rsync.Client, "fetch", during_writes)
    assert [*pair.complete().busy] == [f"./{UPLOADS}/app.db"]
    assert rows(pair, pair.follower) == expected
    assert "still writes" in pair.copy(is_last=True).problem


@pytest.mark.parametrize("side", ["exclude", "hidden"])
def test_a_database_whose_journals_are_excluded_is_copied(pair, side):
    options = {side: [f"./{UPLOADS}/*-wal", f"./{UPLOADS}/*-shm"]}
    pair.complete(**options)
    with opened(pair.source) as database:
        insert(database, 1000)
        database.execute("PRAGMA wal_checkpoint(truncate)")
        pair.complete(**options)
    assert rows(pair, pair.follower) == 1100
    assert not (pair.follower / UPLOADS / "app.db-wal").exists()


def test_files_that_are_only_named_like_journals_are_copied(tmp_path):
    pair = Folders(tmp_path)
    for text in ("1", "22"):
        write(pair.source, dict.fromkeys(("travel", "travel-journal", "-wal", "a/-shm", "a-wal", "b", "b-wal"), text))
        assert pair.complete().edited == ()
        assert contents(pair.follower) == contents(pair.source)


def test_a_select_on_the_follower_does_not_end_the_copy(pair):
    with opened(pair.source) as database:
        insert(database, 100)
        pair.complete()
        with opened(pair.follower) as reader:
            reader.execute("SELECT count(*) FROM notes").fetchall()
        insert(database, 5000)
        assert pair.complete().edited == ()
    assert rows(pair, pair.follower) == 5200


def test_a_database_that_changed_during_the_transfer_gets_no_wal(pair, monkeypatch):
    crash_after_insert(pair.source, 1)
    monkeypatch.setattr(rsync.Client, "compare_files", lambda *_: [])
    pair.complete()
    assert rows(pair, pair.follower) == 100


def test_a_torn_first_copy_is_replaced_in_the_same_round(pair, monkeypatch):
    def torn(client, paths, folder, *rest):
        fetch(client, paths, folder, *rest)
        if "app.db" in paths and folder == pair.follower / UPLOADS:
            os.truncate(folder / "app.db", 8192)

    fetch = rsync.Client.fetch
    monkeypatch.setattr(rsync.Client, "fetch", torn)
    pair.complete()
    assert rows(pair, pair.follower) == 100


def test_a_database_that_was_created_anew_is_set_aside(pair):
    pair.complete()
    (pair.source / UPLOADS / "app.db").unlink()
    with opened(pair.source) as database:
        database.execute("CREATE TABLE notes (text)")
    pair.complete()
    assert (rows(pair, pair.follower), rows(pair, f"{pair.store.set_aside()[0]}{pair.follower}")) == (0, 100)
