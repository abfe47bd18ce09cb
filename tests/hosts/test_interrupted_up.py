"""`haop up` of a Patroni cluster, killed after the election: the next one completes it, also from another machine."""

import shutil

from haop.model.health import Health
from haop.operations import status
from tests import support
from tests.conftest import require_compose
from tests.failure_points import interrupt, when_unlocked


def test_the_next_up_completes_one_that_was_killed(haop, folder):
    require_compose()
    cluster = support.make_project(folder / "shop", runtime="hosts", nodes=2, durability="sync")
    root = cluster.project.root
    try:
        interrupt(("-C", root, "up", "--yes"), "before set up roles")
        # The copy has the files that `haop join` would fetch.
        root = shutil.copytree(root, folder / "elsewhere")
        done = when_unlocked(haop, "-C", str(root), "up", "--yes")
        assert done.code == 0, done.out + done.err
        assert status.observe(cluster).health is Health.HEALTHY
    finally:
        cluster.runtime.down(volumes=True, report=print)
