"""`haop up` of a Patroni cluster, killed at any moment: the next one completes it, also from another machine."""

import random
import shutil

import pytest

from haop.model.health import Health
from haop.operations import status
from tests import support
from tests.conftest import SEED, require_compose
from tests.failure_points import VERIFIED, Timer, interrupt, when_unlocked

_UP_SECONDS = 20.0  # the duration of a first `up`

# The failure point, and whether the next `up` runs in another operator's folder.
POINTS = {
    "containers_created": ("after create containers", False),
    "etcd_started": ("before wait for etcd", True),
    "nodes_started": ("before wait for a primary", False),
    "primary_elected": ("before set up roles", True),
    "database_created": ("after set up roles", False),
}


@pytest.mark.parametrize("point", POINTS)
@pytest.mark.sampled(cases="primary_elected")
def test_the_next_up_completes_one_that_was_killed(haop, folder, point):
    kill_and_complete(haop, folder, *POINTS[point])


@pytest.mark.soak
def test_the_next_up_completes_one_that_was_killed_at_a_random_instant(haop, folder, repetition):
    instant = Timer(random.Random(f"{SEED} {repetition}").uniform(0.2, _UP_SECONDS))
    kill_and_complete(haop, folder, VERIFIED, elsewhere=repetition % 2, sooner=instant)


def kill_and_complete(haop, folder, at, elsewhere, sooner=None):
    require_compose()
    cluster = support.make_project(folder / "shop", runtime="hosts", nodes=2, durability="sync")
    root = cluster.project.root
    try:
        interrupt(("-C", root, "up", "--yes"), at, sooner=sooner)
        if elsewhere:  # the copy has the files that `haop join` would fetch
            root = shutil.copytree(root, folder / "elsewhere")
        done = when_unlocked(haop, "-C", str(root), "up", "--yes")
        assert done.code == 0, done.out + done.err
        assert status.observe(cluster).health is Health.HEALTHY
    finally:
        cluster.runtime.down(volumes=True, report=print)
