"""`haop move`, killed at any step: never two primaries, and the same command completes it."""

import random

import pytest

from tests import support
from tests.conftest import SEED, require_compose
from tests.failure_points import START, VERIFIED, Timer, fail, interrupt, when_unlocked
from tests.hints import follow_hints
from tests.hosts.support import Writer, move_target

_FOLLOWS, _CAUGHT_UP = "after .*follow", "after checkpoint; the new cluster catches up"
_STOPPED, _PROMOTED = "after stop ", "after (Patroni promotes|promote) "
# The failure point, and whether `move --back` is the command that is killed.
POINTS = {
    "there_following": (_FOLLOWS, False),
    "there_old_stopped": (_STOPPED, False),
    "there_old_sealed": ("before Patroni promotes", False),
    "there_promoted": (_PROMOTED, False),
    "back_caught_up": (_CAUGHT_UP, True),
    "back_old_stopped": (_STOPPED, True),
    "back_promoted": (_PROMOTED, True),
}
# The step at which a random delay starts; weighted towards the shutdown of the old nodes.
_SINCE = (START, _FOLLOWS, _CAUGHT_UP, _CAUGHT_UP, _CAUGHT_UP, _STOPPED, _STOPPED, _PROMOTED)


@pytest.mark.parametrize("point", POINTS)
@pytest.mark.sampled(cases="there_old_stopped|back_old_stopped")
def test_a_move_that_was_killed_is_completed_by_the_next_without_losing_a_write(haop, folder, point):
    kill_and_complete(haop, folder, *POINTS[point])


@pytest.mark.soak
def test_a_move_that_was_killed_at_a_random_instant_is_completed_by_the_next(haop, folder, repetition):
    rng = random.Random(f"{SEED} {repetition}")
    instant = Timer(rng.uniform(0, 1.5), rng.choice(_SINCE))
    kill_and_complete(haop, folder, VERIFIED, back=repetition % 2, sooner=instant)


def test_accept_loss_after_a_killed_move_back_keeps_what_was_copied_back(haop, folder):
    """The new cluster is lost, and the old node that has followed it is stopped."""
    require_compose()
    old = support.make_project(folder / "old", runtime="compose", postgres=support.PATRONI_POSTGRES)
    with support.running(old), move_target(old, folder / "new") as new:
        move = ("-C", str(old.project.root), "move", "--yes")
        assert (done := haop(*move, str(new.project.root))).code == 0, done
        support.sql(new, support.primary_of(new), "CREATE TABLE later AS SELECT 1 AS n")
        interrupt((*move, "--back"), _CAUGHT_UP)
        assert "accepts writes" in (refused := when_unlocked(haop, *move, "--back", "--accept-loss")).err, refused
        for name in (support.standby_of(new), support.primary_of(new)):
            new.runtime.kill(name)
        support.crash(old)
        assert (done := haop(*move, "--back", "--accept-loss")).code == 0, done
        assert support.sql(old, support.primary_of(old), "TABLE later") == [(1,)]


def test_one_cluster_takes_writes_after_an_error(folder):
    require_compose()
    old = support.make_project(folder / "old", runtime="compose", postgres=support.PATRONI_POSTGRES)
    with support.running(old), move_target(old, folder / "new") as new:
        support.sql(old, "db1", "CREATE TABLE notes (point text)")
        there, back = new.project.root, "--back"
        cases = ((there, _STOPPED, old), (there, "before Patroni promotes", new))
        cases += ((back, _STOPPED, new), (back, "before promote ", old))
        for count, (target, point, serving) in enumerate(cases):
            last = fail(("-C", old.project.root, "move", "--yes", target), point)
            assert last == f"the database runs again, in {serving.project.root}"
            assert [each for each in (old, new) if each.engine.observe().primaries] == [serving]
            write = f"INSERT INTO notes VALUES ('{point}') RETURNING (SELECT count(*) FROM notes)"
            assert support.sql(serving, support.primary_of(serving), write) == [(count,)]


def kill_and_complete(haop, folder, at, back, sooner=None):
    require_compose()
    old = support.make_project(folder / "old", runtime="compose", postgres=support.PATRONI_POSTGRES)
    with support.running(old), move_target(old, folder / "new") as new:
        where = ("-C", str(old.project.root))
        move, last = (*where, "move", "--yes", str(new.project.root)), new
        ends = [new.runtime.endpoint(node.name) for node in new.project.spec.nodes]
        with Writer(old, [(end.host, end.port) for end in ends]) as writer:
            if back:
                assert haop(*move).code == 0
                move, last = (*where, "move", "--yes", "--back"), old
            interrupt(move, at, sooner=sooner)
            follow_hints(old.project.root)
            if not last.engine.observe().primary:  # nothing had changed for clients, so there was no hint
                assert (done := when_unlocked(haop, *move)).code == 0, done.out + done.err
            writer.await_more()
        rows = support.sql(last, support.primary_of(last), "SELECT n FROM moved", database=old.project.spec.database)
        assert not {*writer.acknowledged} - {n for (n,) in rows}
