"""The listing of changes with missing names, damaged WAL, a restore, and a cluster that is down."""

import gzip
import shutil
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest

from haop.backup import commands
from haop.backup.changes import listing, names, start
from haop.backup.changes.model import Columns, Query
from haop.backup.changes.reading import Reading
from haop.backup.choice import WalRun
from haop.backup.commit import Commit
from haop.backup.repository import History
from haop.backup.service import BackupService
from haop.core.operations.up import up
from haop.errors import HaopError, Refused
from haop.model.lsn import Lsn
from haop.model.server import Fork
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import (
    archived,
    await_compressed,
    decompressed,
    repository,
    switch_wal,
    take_backup,
    time_between_commits,
)
from tests.support import Quiet


@pytest.fixture(scope="module")
def shared(runtime):
    with archived(runtime, more="times = []\naccept_same_disk = true") as cluster:
        take_backup(cluster)
        yield cluster


def run(cluster, *statements, database="shop"):
    primary = support.primary_of(cluster)
    return [support.sql(cluster, primary, each, database=database) for each in statements][-1]


def create(cluster, name, rows=2000, database="shop"):
    """Returns the table's OID."""
    return run(
        cluster,
        f"CREATE TABLE public.{name} (id serial PRIMARY KEY, note text)",
        f"INSERT INTO public.{name} SELECT generate_series(1, {rows})",
        f"ANALYZE public.{name}",
        f"SELECT 'public.{name}'::regclass::oid",
        database=database,
    )[0][0]


def find(cluster, since, **query):
    with listing.find(cluster, Query(since=since, **query), Quiet()) as found:
        return [*found.changes], found


def summary(changes):
    return [(each.kind, each.table[1] if each.table else each.oid, each.rows) for each in changes]


def test_a_backup_is_followed_by_a_list_of_names(shared):
    """A list from before the first backup is of no use once the WAL between them is pruned."""
    end = commands.take(shared, Quiet()).end
    _, _, _, checked, _ = (repository(shared) / "names/state").read_text().split()

    assert Lsn.parse(checked) >= end


def test_the_service_records_names_by_itself(shared):
    since, last_list = time_between_commits(), repository(shared) / "names/list"
    create(shared, "unasked")
    state = last_list.with_name("state")
    state.write_text(f"{state.read_text().rsplit(' ', 1)[0]} 0\n")  # the pause grows with this machine's load
    wait_until(lambda: b"unasked".hex() in last_list.read_text(), deadline=60, waiting_for="the name")
    run(shared, "DROP TABLE public.unasked")

    assert summary(find(shared, since)[0]) == [("dropped", "unasked", None)]


@pytest.mark.parametrize("loss", ["missing", "damaged"])
def test_without_earlier_lists_existing_tables_have_names_and_dropped_ones_numbers(shared, loss):
    gone, _ = create(shared, "gone"), create(shared, "stays")
    for _ in range(3):  # the WAL that is read does not show their creation
        run(shared, "CHECKPOINT")
        switch_wal(shared)
    ended = time_between_commits()
    wait_until(lambda: (time_between_commits() - ended).seconds > 6, deadline=10, waiting_for="later segments")
    since = time_between_commits()
    run(
        shared,
        "DELETE FROM public.gone",
        "UPDATE public.stays SET note = ''",
        "VACUUM FULL public.stays, public.gone",
        "REINDEX TABLE public.gone",
        "CREATE TEMP TABLE scratch (id serial); ALTER TABLE scratch ADD more int",
        "TRUNCATE public.stays RESTART IDENTITY",
        "ALTER TABLE public.gone DROP note",
        "DROP TABLE public.gone",
        "ALTER TABLE public.stays RENAME TO " + loss,
        f"ALTER TABLE public.{loss} ADD more int",
    )
    ((stays,),) = run(shared, f"SELECT 'public.{loss}'::regclass::oid")
    names.record(shared)
    for file in (repository(shared) / "names").glob("*.gz"):
        if loss == "missing":
            file.unlink()
        else:
            file.write_bytes(file.read_bytes()[:-3])

    assert summary(find(shared, since)[0]) == [
        ("deleted", gone, 2000),
        ("updated", stays, 2000),  # its name before the rename is unknown
        ("truncated", stays, None),
        ("columns-changed", gone, None),
        ("dropped", gone, None),
        ("columns-changed", loss, None),
    ]


def test_a_list_from_before_a_gap_names_a_dropped_table_unless_it_was_renamed(shared, tmp_path):
    _, renamed = create(shared, "known"), create(shared, "former")
    names.record(shared)
    shared.runtime.stop("backup")
    switch = "SELECT pg_walfile_name(pg_switch_wal())"
    run(shared, switch, "ALTER TABLE public.former RENAME TO present")
    ((segment,),) = run(shared, switch)
    since = time_between_commits()
    run(shared, "DROP TABLE public.known", "DROP TABLE public.present")
    up(shared, Quiet())
    switch_wal(shared)
    run(shared, "CHECKPOINT")
    file = await_compressed(shared, segment)
    shutil.move(file, tmp_path / "segment")
    try:
        changes, _ = find(shared, since)
    finally:
        shutil.move(tmp_path / "segment", file)
        file.chmod(0o644)

    assert [(each.kind, each.table) for each in changes[:1]] == [("dropped", ("public", "known"))]
    assert [(each.oid, each.table) for each in changes[1:]] == [(renamed, None)]


def test_a_list_that_was_ahead_of_the_promoted_standby_is_supposed():
    relation = f"+ relation 5 20000 1259 (0,1) 700 {b'orders'.hex()} r 2200 20000 0 0"
    lists = names.parse(["list 1 0/10 whole", "list 1 0/30 changes", relation, "list 2 0/40 whole"])

    supposed = start.unproven_relations(lists, History(2, (Fork(timeline=1, at=Lsn(0x20)),)), 0)

    assert [each.name for each in supposed] == ["orders"]


def test_a_database_without_connect_has_numbers_and_is_named(shared):
    run(shared, "CREATE DATABASE closed", "REVOKE ALL ON DATABASE closed FROM PUBLIC")
    since, oid = time_between_commits(), create(shared, "hidden", database="closed")
    run(shared, "TRUNCATE public.hidden", "ALTER TABLE public.hidden DROP note", database="closed")

    changes, found = find(shared, since)

    assert summary(changes) == [("truncated", oid, None), ("columns-changed", oid, None)]
    assert found.closed_databases == ["closed"]


def test_the_last_connections_of_a_limit_are_left_to_the_application(shared):
    run(shared, "CREATE DATABASE limited CONNECTION LIMIT 2")
    since, oid = time_between_commits(), create(shared, "crowded", database="limited")
    run(shared, "TRUNCATE public.crowded", database="limited")
    assert summary(find(shared, since)[0]) == [("truncated", oid, None)]

    run(shared, "ALTER DATABASE limited CONNECTION LIMIT 10")
    assert summary(find(shared, since)[0]) == [("truncated", "crowded", None)]


def test_a_scratch_table_is_not_taken_for_the_rewrite_of_another(shared):
    run(shared, "CREATE TABLE public.bare (id int)")
    names.record(shared)
    since = time_between_commits()
    run(
        shared,
        """CREATE TABLE public.work AS SELECT generate_series(1, 2000); DELETE FROM public.work;
        TRUNCATE public.bare; ALTER TABLE public.work RENAME TO done; DROP TABLE public.done""",
    )

    assert summary(find(shared, since)[0]) == [("truncated", "bare", None)]


def test_truncate_after_a_rewrite_in_a_released_savepoint(shared):
    create(shared, "clustered")
    since = time_between_commits()
    rewrite = "SAVEPOINT s; CLUSTER public.clustered USING clustered_pkey; RELEASE s"
    run(shared, f"BEGIN; {rewrite}; TRUNCATE public.clustered; COMMIT")

    assert summary(find(shared, since)[0]) == [("truncated", "clustered", None)]


def test_dropped_added_and_altered_columns_are_told_apart(shared):
    create(shared, "shaped")
    names.record(shared)
    since = time_between_commits()
    actions = {
        "ADD price int NOT NULL DEFAULT 5; ALTER TABLE public.shaped ALTER price DROP DEFAULT": Columns(added=True),
        "ADD luck float DEFAULT random()": Columns(added=True),
        "ALTER price TYPE bigint": Columns(altered=True),
        "RENAME price TO cost": Columns(altered=True),
        "DROP note": Columns(dropped=("note",)),
        "DROP luck, ADD more int": Columns(added=True, dropped=(None,)),
    }
    shared.runtime.stop("backup")  # no list gets the name of the column luck
    run(shared, *(f"ALTER TABLE public.shaped {each}" for each in actions))
    up(shared, Quiet())

    assert [each.columns for each in find(shared, since)[0]] == [*actions.values()]


def test_parts_that_no_list_has_shown_are_listed_without_their_names(shared):
    create(shared, "parent")
    create(shared, "child")
    names.record(shared)
    since = time_between_commits()
    shared.runtime.stop("backup")
    run(
        shared,
        "ALTER TABLE public.child ADD CONSTRAINT up FOREIGN KEY (id) REFERENCES public.parent",
        "CREATE INDEX notes ON public.child (note)",
        "CREATE TRIGGER lazy BEFORE UPDATE ON public.parent FOR EACH ROW"
        " EXECUTE FUNCTION suppress_redundant_updates_trigger()",
        "REINDEX TABLE CONCURRENTLY public.child",
        "ALTER TABLE public.child DROP CONSTRAINT up",
        "DROP INDEX public.notes",
        "DROP TRIGGER lazy ON public.parent",
        "ALTER TABLE public.parent DROP CONSTRAINT parent_pkey",
    )
    up(shared, Quiet())

    assert [(each.kind, each.table[1], each.part) for each in find(shared, since)[0]] == [
        ("dropped-constraint", "child", None),
        ("dropped-index", "child", None),
        ("dropped-trigger", "parent", None),
        ("dropped-constraint", "parent", "parent_pkey"),
    ]


def test_the_archive_is_known_from_its_first_backup_not_from_its_first_commit(shared, monkeypatch):
    monkeypatch.setattr(Reading, "first_commit", property(lambda _: time_between_commits(), lambda *_: None), False)
    (period,) = find(shared, time_between_commits() - timedelta(days=1))[1].unread

    assert period.until <= min(each.at for each in BackupService.of(shared).read().backups)


def test_a_range_must_begin_and_end_with_commits(shared):
    since = time_between_commits()
    create(shared, "ranged")
    run(shared, "DELETE FROM public.ranged")
    commit = find(shared, since)[0][0].commit
    for first, last, message in (
        (Commit(Lsn(commit.lsn.position - 8)), commit, "no commit at"),
        (commit, Commit(Lsn(8)), "is earlier than"),
        (commit, Commit.parse("FF/0"), "has no WAL at"),
    ):
        with pytest.raises(Refused, match=message), listing.between(shared, first, last, Quiet()):
            pass


def test_most_rows_of_a_small_table_count_as_many(shared):
    since = time_between_commits()
    create(shared, "small", rows=200)
    names.record(shared)
    run(shared, "DELETE FROM public.small WHERE id <= 30", "UPDATE public.small SET note = ''")

    assert summary(find(shared, since)[0]) == [("updated", "small", 170)]


def test_rows_are_counted_once_across_batches_and_reading_ends_after_until(shared):
    since = time_between_commits()
    create(shared, "long")
    names.record(shared)
    steps = (f"DELETE FROM public.long WHERE id % 20 = {n}; SELECT pg_switch_wal()" for n in range(20))
    run(shared, "; ".join(steps))
    until = time_between_commits()
    for _ in range(18):
        run(shared, "TRUNCATE public.long")
        switch_wal(shared)
        names.record(shared)

    changes, found = find(shared, since, until=until)

    assert (summary(changes), found.unread) == ([("deleted", "long", 2000)], [])


@pytest.mark.parametrize("harm", ["missing", "damaged", "pruned"])
def test_an_unreadable_segment_is_named_and_later_ones_are_read(shared, harm, tmp_path, monkeypatch):
    for name in ("earlier", "lost", "later"):
        create(shared, name)
    names.record(shared)
    since = time_between_commits()
    run(shared, "DROP TABLE public.earlier")
    switch_wal(shared)
    before = time_between_commits()
    run(shared, "DROP TABLE public.lost")
    after, segment = time_between_commits(), switch_wal(shared)
    run(shared, "CHECKPOINT")
    names.record(shared)
    run(shared, "DROP TABLE public.later")
    switch_wal(shared)
    run(shared, "CHECKPOINT")
    file = await_compressed(shared, segment)
    content, broken = decompressed(file), file.with_suffix(".gz")
    if harm == "pruned":  # after the listing has read the repository's contents
        contents = BackupService.of(shared).read()
        monkeypatch.setattr(BackupService, "read", lambda _: contents)
    shutil.move(file, tmp_path / "segment")
    if harm == "damaged":
        broken.write_bytes(gzip.compress(content[:100] + b"\xff" * 100 + content[200:], 1))
        broken.chmod(0o644)
    try:
        changes, found = find(shared, since)
    finally:
        broken.unlink(missing_ok=True)
        shutil.move(tmp_path / "segment", file)
        file.chmod(0o644)

    assert summary(changes) == [("dropped", "earlier", None), ("dropped", "later", None)]
    (period,) = found.unread
    assert period.reason == f"WAL segment {segment} is {harm.replace('pruned', 'missing')}"
    assert since < period.since <= before < after <= period.until <= changes[1].time


def test_wal_that_is_pruned_during_the_listing_is_no_gap(shared, monkeypatch):
    since = time_between_commits() - timedelta(days=1)
    contents, read = BackupService.of(shared).read(), BackupService.read
    timeline, number = oldest = min(contents.segments)
    outdated = [replace(contents, segments={(timeline, number - 1): contents.segments[oldest], **contents.segments})]
    monkeypatch.setattr(BackupService, "read", lambda service: outdated.pop() if outdated else read(service))
    _, found = find(shared, since)
    assert [period.is_before_archive for period in found.unread] == [True]


@pytest.fixture
def wrap(shared, folder, monkeypatch):
    """Runs a line of shell before a program of PostgreSQL, in the scripts that the test starts."""
    runtime = type(shared.runtime)
    original = runtime._program

    def install(name, line):
        for file in shared.runtime._bindir.iterdir():
            (folder / file.name).write_text(f'#!/bin/sh\n{line if file.name == name else ""}\nexec "{file}" "$@"\n')
            (folder / file.name).chmod(0o755)

        def program(*arguments):
            argv, environment = original(*arguments)
            return argv, {**environment, "HAOP_BINDIR": str(folder)}

        monkeypatch.setattr(runtime, "_program", program)

    folder.chmod(0o777)
    return install


@pytest.mark.parametrize("option", ["Heap2", "--stats"])
def test_a_killed_pg_waldump_is_an_error(shared, wrap, option):
    since = time_between_commits()
    run(shared, "CHECKPOINT")
    wrap("pg_waldump", f"case $* in *{option}*) kill -KILL $$ ;; esac")

    with pytest.raises(HaopError, match="pg_waldump failed"):
        find(shared, since)


def test_an_interrupted_listing_removes_its_segments(shared, wrap, folder):
    since = time_between_commits()
    run(shared, "CHECKPOINT")
    wrap("pg_waldump", f'case $* in *Heap2*) echo "$*" >"{folder}/arguments"; kill 0 ;; esac')

    with pytest.raises(HaopError):
        find(shared, since)

    arguments = (folder / "arguments").read_text().split()
    assert not Path(arguments[arguments.index("--path") + 1]).exists()


def test_recording_fires_no_login_trigger(shared):
    if shared.project.spec.postgres < 17:
        pytest.skip("login triggers need PostgreSQL 17")
    run(shared, "CREATE DATABASE audited")
    run(
        shared,
        "CREATE TABLE public.logins (who name);"
        "CREATE FUNCTION public.audit() RETURNS event_trigger SECURITY DEFINER LANGUAGE plpgsql"
        "  AS 'BEGIN INSERT INTO public.logins VALUES (session_user); END';"
        "CREATE EVENT TRIGGER audit ON login EXECUTE FUNCTION public.audit()",
        database="audited",
    )

    names.record(shared)

    assert run(shared, "SELECT who FROM public.logins WHERE who <> session_user", database="audited") == []


@pytest.mark.parametrize(("is_idle", "due"), [(True, "0"), (False, "99999999999"), (False, "1(")])
def test_names_are_recorded_only_after_writes_and_despite_a_wrong_clock(shared, is_idle, due):
    names.record(shared)
    state = repository(shared) / "names/state"
    *last_list, checked, _ = state.read_text().split()
    if is_idle:  # the position of the check is ahead of the flushed one, as at the beginning of a page
        checked = str(Lsn(Lsn.parse(checked).position + 2**24))
    run(shared, "CHECKPOINT")
    state.write_text(before := " ".join([*last_list, checked, due]) + "\n")

    BackupService.of(shared).run("tend")

    after = state.read_text()
    names.record(shared)
    assert (after == before) is is_idle


def test_a_full_disk_causes_no_logins_to_databases(shared, wrap, folder):
    wrap("psql", f'echo "${{PGDATABASE:-}} " >>"{folder}/databases"')
    names.record(shared)
    assert (folder / "databases").read_text().split().count("shop") == 1
    (repository(shared) / "names/.answer").symlink_to("/dev/full")

    names.record(shared)

    assert (folder / "databases").read_text().split().count("shop") == 1


def test_newlines_in_the_name_of_a_restore_point_are_ignored(shared):
    since = time_between_commits()
    create(shared, "marked")
    names.record(shared)
    run(shared, "SELECT pg_create_restore_point('a\nread FFFFFFFFF/0\nend 0/0')", "DROP TABLE public.marked")

    assert summary(find(shared, since)[0]) == [("dropped", "marked", None)]


@pytest.mark.quick
@pytest.mark.parametrize(("began", "first"), [(99, 98), (60, 59), (1, 0)])
def test_search_for_the_oldest_open_transaction_reads_few_segments_twice(began, first):
    """Each segment lists the running transactions once. The ID 1000 + N was issued before the list of segment N."""
    size, read = 2**24, []

    def run(_, __, segments):
        _, low, high = map(int, segments.split(":"))
        read.extend(numbers := range(low, high + 1))
        return "".join(f"{Lsn(n * size + 40)} {1001 + n} {1000 + min(n + 1, began)}\n" for n in numbers)

    wal = WalRun(start=Lsn(0), segments=tuple((1, number) for number in range(120)))
    found = start.with_open_transactions(SimpleNamespace(run=run), wal, 100 * size + 8, size)
    assert found.start == Lsn(first * size + 40)
    assert len(read) - len({*read}) < 10


def test_the_arguments_do_not_grow_with_truncations():
    entries = (f"+ relation 5 20000 1259 (0,1) 700 {b'queue'.hex()} r 2200 {file} 0 0" for file in range(30000, 30100))
    lists = names.parse(line for entry in entries for line in ("list 1 0/10 changes", entry))

    settings = start.awk_settings(Query(since=time_between_commits(), tables=[("public", "queue")]), lists)

    assert {each for each in settings if "watch" in each} == {"watch new", "watch 5/20000", "watch 5/30000"}


def test_a_restore_marks_undone_commits_and_a_stopped_cluster_is_listed(shared, haop):
    for name in ("first", "second", "third"):
        create(shared, name)
    take_backup(shared)
    since, folder = time_between_commits(), str(shared.project.root)
    run(shared, "DROP TABLE public.first", "DROP TABLE public.second")
    mistake = find(shared, since)[0][1]
    assert haop("-C", folder, "restore", "cluster", "--before", str(mistake.commit), "--yes").code == 0
    run(shared, "DROP TABLE public.third")
    expected = [("first", False), ("second", True), ("third", False)]

    changes, found = find(shared, since)
    assert ([(each.table[1], each.undone) for each in changes], found.unread) == (expected, [])
    assert changes[1].commit.timeline == mistake.timeline

    assert haop("-C", folder, "down", "--yes").code == 0
    try:
        changes, found = find(shared, since)
    finally:
        haop("-C", folder, "up", "--yes")
    assert [(each.table[1], each.undone) for each in changes] == expected
    assert [each.reason for each in found.unread] == ["the archive has not received WAL from a primary"]
