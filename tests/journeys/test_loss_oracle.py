"""The random losses can fail: their oracle accepts no unrelated warning and no refusal in place of the data."""

from dataclasses import replace

import pytest

from tests.journeys.losses import actions, oracle
from tests.journeys.losses.histories import LOSS, drawn, named
from tests.journeys.losses.ledger import Ledger, Upload, rows_after
from tests.journeys.losses.oracle import Promise, Restored
from tests.journeys.losses.stack import DIMENSIONS

pytestmark = pytest.mark.quick

YES = Promise(at=1000, survives=True, rows_until=990, files_until=990)
NO_BACKUP = Promise(at=1000, survives=False, why="the store has no backup yet")
EMPTIED = "photos had 1 file, and was emptied"
FILES = {"photos/first": "1", "photos/second": "2", "avatars/new": "3"}
WHOLE = Restored(rows=rows_after(2), indexed_rows=rows_after(2), files=FILES, release=1, takes_writes=True)
REFUSED = Restored(exit_code=2, refusals=["error: no backup"])


@pytest.fixture
def ledger():
    times = zip(FILES.items(), (100, 950, 950), strict=True)
    return Ledger(
        commits=[100, 500, 950],
        releases=[100, 950],
        uploads=[Upload(path=path, content=content, at=at) for (path, content), at in times],
        rows_stored_until=200,
        files_stored_until=200,
    )


def kinds(ledger, promise, restored, *, is_final=False):
    return [each.partition(":")[0] for each in oracle.violations(ledger, promise, restored, is_final=is_final)]


def until_commit(number):
    return replace(WHOLE, rows=rows_after(number), indexed_rows=rows_after(number))


def without(*paths, **changes):
    return replace(WHOLE, files={path: content for path, content in FILES.items() if path not in paths}, **changes)


@pytest.mark.parametrize(
    ("promise", "restored", "expected"),
    [
        (YES, WHOLE, []),
        (YES, until_commit(1), ["lost rows"]),
        (replace(YES, rows_until=600), until_commit(1), []),
        (replace(YES, rows_until=0), until_commit(0), ["lost rows"]),  # a yes without a time allows 90 seconds
        (replace(YES, survives=False, why=EMPTIED), until_commit(1), ["lost rows"]),
        (replace(NO_BACKUP, rows_until=990), until_commit(1), ["lost rows"]),
        (YES, replace(WHOLE, indexed_rows=rows_after(2) | {2}), ["wrong rows"]),
        (YES, replace(WHOLE, rows=rows_after(2) - {7}, indexed_rows=rows_after(2) - {7}), ["wrong rows"]),
        (YES, REFUSED, ["refused"]),
        (NO_BACKUP, REFUSED, ["refused"]),  # nothing has damaged the store
        (YES, replace(WHOLE, refusals=["error: add --accept-loss"]), ["refused at first"]),
        (YES, replace(WHOLE, files={**FILES, "photos/first": "0"}), ["wrong files"]),
        (YES, without("avatars/new"), ["lost files"]),
        (replace(YES, files_until=900), without("avatars/new", release=0, takes_writes=False), []),
        (replace(YES, warnings=["new mounts: avatars"]), without("avatars/new"), []),
        (replace(YES, warnings=["new mounts: exports"]), without("avatars/new"), ["lost files"]),
        (replace(YES, warnings=["photos cannot be read"]), without("photos/first"), ["lost files"]),
        (replace(YES, warnings=[EMPTIED]), without("photos/second"), ["lost files"]),
        (YES, replace(WHOLE, release=0), ["old application"]),
        (YES, replace(WHOLE, takes_writes=False), ["broken application"]),
    ],
)
def test_only_a_statement_about_the_loss_excuses_it(ledger, promise, restored, expected):
    assert kinds(ledger, promise, restored) == expected


@pytest.mark.parametrize(
    ("promise", "expected"),
    [
        (NO_BACKUP, []),
        (replace(NO_BACKUP, rows_until=990), ["refused"]),
        (replace(NO_BACKUP, why="no node is running"), ["refused"]),
        (replace(NO_BACKUP, why=EMPTIED), ["refused"]),
        (replace(YES, rows_until=0), ["refused"]),
    ],
)
def test_damaged_store_may_be_refused_only_after_a_no_for_the_database(ledger, promise, expected):
    ledger.lose_store()
    assert kinds(ledger, promise, REFUSED) == expected


def test_emptied_mount_must_be_named_with_a_command_that_brings_its_files(ledger):
    ledger.wipe("photos")
    silent = without("photos/first", "photos/second")
    assert kinds(ledger, replace(YES, warnings=[EMPTIED]), silent) == ["lost files"]
    assert kinds(ledger, YES, replace(silent, remarks=[EMPTIED])) == ["lost files"]
    assert kinds(ledger, YES, replace(silent, remarks=[EMPTIED], fetched=frozenset("1"))) == []


@pytest.mark.parametrize(
    ("promise", "restored", "expected"),
    [
        (YES, WHOLE, []),
        (replace(YES, survives=False, why="the store is behind"), WHOLE, ["unprotected"]),
        (replace(YES, rows_until=600), until_commit(1), ["unprotected", "lost rows"]),
        (replace(YES, why="no copy has avatars"), without("avatars/new"), ["lost files"]),
        (YES, replace(WHOLE, exit_code=3), ["incomplete"]),
    ],
)
def test_final_restore_has_no_excuse(ledger, promise, restored, expected):
    assert kinds(ledger, promise, restored, is_final=True) == expected


def test_six_seeds_have_every_action_and_each_history_loses_its_machine_once():
    histories = [drawn(seed) for seed in range(6, 12)]
    assert {name for each in histories for step in each.steps for name in step} >= actions.DEALT.keys()
    for name, values in DIMENSIONS.items():
        assert {getattr(drawn(seed).stack, name) for seed in range(6, 18)} == {*values}
    for each in histories:
        assert sum(LOSS in step for step in each.steps) == 1
        assert named(str(each)) == [each]
