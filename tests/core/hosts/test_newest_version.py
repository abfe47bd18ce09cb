"""Patroni with the newest PostgreSQL, which a new cluster gets by default."""

import pytest

from haop.model.versions import POSTGRES_VERSIONS
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_image
from tests.core.compose.stacks import with_image

pytestmark = pytest.mark.timeout(900)


def test_cluster_switches_over_fails_over_and_gets_its_former_primary_back(haop, folder):
    image = require_image(newest := POSTGRES_VERSIONS[-1])
    made = support.make_project(folder / "shop", runtime="hosts", postgres=newest, durability="sync")
    with support.running(with_image(made, image)) as shop:
        where = ("-C", str(shop.project.root))
        assert haop(*where, "switchover", "--yes").code == 0
        old, new = support.primary_of(shop), support.standby_of(shop)
        support.sql(shop, old, "CREATE TABLE paid AS SELECT current_setting('server_version_num')::int / 10000")
        shop.runtime.kill(old)
        wait_until(lambda: shop.engine.observe().primary, deadline=120, pause=0.5, waiting_for="the failover")
        assert support.sql(shop, new, "TABLE paid") == [(newest,)]
        done = haop(*where, "up")
        assert (done.code, support.standby_of(shop)) == (0, old), done.out + done.err
