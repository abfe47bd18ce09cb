"""`haop move`, killed at any step: never two primaries, and the same command completes it."""

import random
import subprocess
import sys
import time

import pytest

from haop.waiting import wait_until
from tests import support
from tests.conftest import SEED, Haop, require_compose
from tests.hosts.support import Writer, succeeded

# A word of the line after which it is killed; most often while the old nodes are stopped.
_STEPS = ("", "follow", "catches up", "catches up", "catches up", "stop", "stop", "promote")


@pytest.mark.repeated(20)
@pytest.mark.seldom
def test_a_move_that_was_killed_is_completed_by_the_next_without_losing_a_write(haop: Haop, repetition: int) -> None:
    require_compose()
    chance = random.Random(f"{SEED} {repetition}")
    with support.folder() as folder:
        old = support.make_project(folder / "old", runtime="compose", postgres=support.PATRONI_POSTGRES)
        with support.running(old), succeeded(old, folder / "new") as new:
            move = ("-C", str(old.project.root), "move", "--yes")
            there, back = (*move, str(new.project.root)), (*move, "--back")
            ends = [new.runtime.endpoint(node.name) for node in new.project.spec.nodes]
            with Writer(old, [(end.host, end.port) for end in ends]) as writer:
                if repetition % 2:
                    assert haop(*there).code == 0
                    interrupted, last = back, old
                else:
                    interrupted, last = there, new
                moment = killed(interrupted, chance)
                completed(haop, interrupted, moment)
                writer.await_more()
            database = old.project.spec.database
            rows = support.sql(last, support.primary_of(last), "SELECT n FROM moved", database=database)
            assert not {*writer.acknowledged} - {n for (n,) in rows}, moment


def killed(arguments: tuple[str, ...], chance: random.Random) -> str:
    """Kill that command some time after one of its steps; says when that was."""
    step, delay = chance.choice(_STEPS), chance.uniform(0, 1.5)
    line = ""
    with subprocess.Popen((sys.executable, "-m", "haop", *arguments), stderr=subprocess.PIPE, text=True) as begun:
        assert begun.stderr
        while step not in line:
            line = begun.stderr.readline()
            assert line, f"no step with {step!r}"
        time.sleep(delay)
        begun.kill()
    return f"killed {delay:.2f} s after {line.strip()!r}"


def completed(haop: Haop, arguments: tuple[str, ...], moment: str) -> None:
    """Repeat that command, until the lock of the one that was killed has ended; `up` if it was over but for that."""

    def over() -> bool:
        done = haop(*arguments)
        if "has not moved" in done.err:
            done = haop(*arguments[:2], "up", "--yes")
        held = done.code == 2 and "has been running on this cluster" in done.err
        assert held or done.code == 0, f"{moment}: {done.err}"
        return not held

    wait_until(over, deadline=60, pause=1, waiting_for="the lock of the killed command to end")
