"""`haop move`, killed or failed: never two primaries, and the same command completes it."""

from tests import support
from tests.conftest import require_compose
from tests.core.hosts.support import Writer, dry_run, move_target
from tests.failure_points import fail, interrupt, when_unlocked
from tests.hints import follow_hints

_CAUGHT_UP = "after checkpoint; the new cluster catches up"
_STOPPED = "after stop "


def test_a_move_that_was_killed_is_completed_by_the_next_without_losing_a_write(haop, folder):
    require_compose()
    old = support.make_project(folder / "old", runtime="compose", postgres=support.PATRONI_POSTGRES)
    with support.running(old), move_target(old, folder / "new") as new:
        ends = [new.runtime.endpoint(node.name) for node in new.project.spec.nodes]
        with Writer(old, [(end.host, end.port) for end in ends]) as writer:
            for target, left, active in ((str(new.project.root), old, new), ("--back", new, old)):
                move = ("-C", str(old.project.root), "move", "--yes", target)
                interrupt(move, _STOPPED)
                steps = dry_run(haop, old, target)
                assert (steps[0], steps[-3:]) == ("start", ["stop", "promote", "start"])
                assert not left.engine.observe().primary
                follow_hints(old.project.root)
                if not active.engine.observe().primary:  # nothing had changed for clients, so there was no hint
                    assert (done := when_unlocked(haop, *move)).code == 0, done.out + done.err
                writer.await_more()
                refused = haop("-C", str(left.project.root), "up", "--yes")
                assert (refused.code, "has moved to" in refused.err) == (2, True), refused.err
        rows = support.sql(old, support.primary_of(old), "SELECT n FROM moved", database=old.project.spec.database)
        assert not {*writer.acknowledged} - {n for (n,) in rows}


def test_accept_loss_after_a_killed_move_back_keeps_what_was_copied_back(haop, folder):
    """The new cluster is lost, and the old node that has followed it is stopped."""
    require_compose()
    old = support.make_project(folder / "old", runtime="compose", postgres=support.PATRONI_POSTGRES)
    with support.running(old), move_target(old, folder / "new") as new:
        move = ("-C", str(old.project.root), "move", "--yes")
        assert (done := haop(*move, str(new.project.root))).code == 0, done
        away = old.project.dot_haop.rename(folder / "away")
        refused = haop("-C", str(old.project.root), "up", "--yes")
        assert (refused.code, "has moved to" in refused.err) == (2, True), refused.err
        away.rename(old.project.dot_haop)
        support.sql(new, support.primary_of(new), "CREATE TABLE later AS SELECT 1 AS n")
        interrupt((*move, "--back"), _CAUGHT_UP)
        assert "accepts writes" in (refused := when_unlocked(haop, *move, "--back", "--accept-loss")).err, refused
        for name in (support.standby_of(new), support.primary_of(new)):
            new.runtime.kill(name)
        support.crash(old)
        assert dry_run(haop, old, "--back", "--accept-loss") == ["fence", "start"]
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
