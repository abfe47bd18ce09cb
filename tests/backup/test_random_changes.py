"""Random histories with mistakes: `haop backup changes` equals the ledger, and `--before` has the earlier rows.

The seeds of one version share a cluster. To choose one: pytest -m soak tests/backup/test_random_changes.py -k pg15-07
"""

import json
import random
from collections import Counter
from datetime import datetime
from functools import partial

import pytest

from haop.backup.changes import listing
from haop.backup.choice import Target
from haop.backup.commit import Commit
from haop.backup.recovery import Recovery
from haop.model.lsn import Lsn
from tests import support
from tests.backup.mistakes import steps
from tests.backup.mistakes.history import STATE, History
from tests.backup.mistakes.ledger import Line, quoted
from tests.backup.support import take_backup, with_repository
from tests.conftest import MAJORS, require_bindir
from tests.support import Quiet
from tests.tiers.versions import NEWEST, OLDEST


@pytest.fixture(scope="module")
def cluster(request):
    bindir = require_bindir(request.param)
    with support.folder() as folder:
        # Feedback keeps dead rows, whose TOAST values PostgreSQL's CLUSTER cannot find after REINDEX CONCURRENTLY.
        parameters = {"max_prepared_transactions": "1", "hot_standby_feedback": "off"}
        made = support.make_project(folder / "shop", postgres=request.param, bindir=bindir, parameters=parameters)
        with support.running(with_repository(made, folder / "backups")) as running:
            yield running


@pytest.fixture
def history(cluster, seed):
    take_backup(cluster)
    history = History(cluster, random.Random(seed), seed)
    yield history
    history.disconnect()
    for name in history.databases.values():
        support.sql(cluster, history.primary, f"DROP DATABASE {quoted(name)}")


def cases():
    yield pytest.param(NEWEST, 1, id=f"pg{NEWEST}-01")
    yield pytest.param(OLDEST, 2, id=f"pg{OLDEST}-02")
    for major in range(OLDEST + 1, NEWEST):  # pg_waldump's lines differ between the versions
        yield pytest.param(major, 100 + major, id=f"pg{major}-{100 + major}")
    for major, first in zip(MAJORS, (3, 23), strict=True):
        for seed in range(first, first + 20):
            yield pytest.param(major, seed, id=f"pg{major}-{seed:02}", marks=pytest.mark.soak)


@pytest.mark.parametrize(("cluster", "seed"), [*cases()], indirect=["cluster"])
def test_changes_equal_the_ledger_and_before_restores_the_earlier_rows(history, haop, request):
    samples = 2 if request.node.get_closest_marker("soak") else 1  # of the tables, and of the commits
    start = history.now().time
    steps.play(history)
    ledger, rng, check = history.ledger, history.rng, partial(assert_listed, haop, history)

    commits = check([line for entry in ledger for line in entry.mistakes()], start)

    since, until = history.amid_long_transaction, ledger[-1].before.time
    later = [entry for entry in ledger if since < entry.after.time < until]
    check([line for entry in later for line in entry.mistakes()], since, f"--until={until.isoformat()}")

    for name in (("public", "orders"), *rng.sample(names_for_filter(history), samples)):
        check(lines_of_table(history, name), start, f"--table={quoted(*name)}")

    assert_range_has_every_change(history, commits)

    [dropped_database] = (line.entry for line in commits if line.kind == "dropped-database")
    # The long transaction has no recorded state.
    restorable = {line.entry: commit for line, commit in commits.items() if ledger[line.entry].earlier_state}
    for number in (dropped_database, *rng.sample(sorted(restorable), samples)):
        print(f"before entry {number}")
        recovery = Recovery.plan_for_running(history.cluster, Target(before=restorable[number]), Quiet())
        found = recovery.audit(ledger[number].database, STATE, lambda _: None)
        assert found.indexes_valid
        assert set(found.lines) == ledger[number].earlier_state


def assert_listed(haop, history, expected, since, *options):
    """Return the commit of each line."""
    root = str(history.cluster.project.root)
    done = haop("-C", root, "backup", "changes", "--json", f"--since={since.isoformat()}", *options)
    assert done.code == 0, done.err
    document = json.loads(done.out)
    assert document["unread"] == []
    lines = [line_of(change, history.ledger) for change in document["changes"]]
    differences = [f"missing: {line}" for line in Counter(expected) - Counter(lines)]
    differences += [f"unexpected: {line}" for line in Counter(lines) - Counter(expected)]
    assert not differences, "\n".join([f"since {since}, {options}", *differences])
    assert [line.entry for line in lines] == [line.entry for line in expected]
    return {line: Commit.parse(change["commit"]) for line, change in zip(lines, document["changes"], strict=True)}


def assert_range_has_every_change(history, commits):
    first, last = sorted(history.rng.sample([*commits], 2), key=lambda line: line.entry)
    expected = [
        (bool(entry.mistakes()), Counter((line.kind, topmost(entry, line), line.rows) for line in entry.lines()))
        for entry in history.ledger[first.entry : last.entry + 1]
        if entry.lines()
    ]
    with listing.between(history.cluster, commits[first], commits[last], Quiet()) as found:
        assert [
            (each.is_listed, Counter((change.kind.value, change.oid, change.rows) for change in each.changes))
            for each in found
        ] == expected


def topmost(entry, line):
    return entry.tables[line.oid].root if line.kind == "truncated" else line.oid


def line_of(change, ledger):
    fields = {name: change[name] for name in Line._fields[1:]}
    for entry in ledger:
        if entry.before.lsn <= Lsn.parse(change["lsn"]) < entry.after.lsn:
            assert entry.before.time < datetime.fromisoformat(change["time"]) < entry.after.time
            assert (change["timeline"], change["database_oid"]) == (entry.timeline, entry.database_oid)
            assert not change["undone"]
            return Line(entry.number, **fields)
    return Line(change["lsn"], **fields)


def names_for_filter(history):
    """Names with changes. The test has recorded every table that had one of them, so the service's records add none."""
    changed = {(entry.database_oid, line.oid) for entry in history.ledger for line in entry.lines()}
    return [name for name, holders in history.holders.items() if all(holders.values()) and changed & holders.keys()]


def lines_of_table(history, name):
    """Of each table that ever had the name and of its partitions, and the drop of its database."""
    lines = []
    for entry in history.ledger:
        oids = {oid for database, oid in history.holders[name] if database == entry.database_oid}
        family = {table.oid for table in entry.tables.values() if oids & {table.oid, table.root}}
        if oids:
            lines += [line for line in entry.lines(oids) if line.oid in family or line.kind == "dropped-database"]
    return [line for line in lines if line.kind != "inserted"]
