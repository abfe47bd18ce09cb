"""A loss of acknowledged commits is a finding until an operator acknowledges it."""

from pathlib import Path

import pytest

from haop.core.engines.streaming import unconfirmed_standbys
from haop.core.operations import failover
from haop.core.project import guard_hold
from haop.errors import HaopError
from haop.guard import process
from haop.model.lsn import Lsn
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.core.postgres.diverging import damage
from tests.guard.events import await_event


def test_loss_by_a_reinstated_primary_stays_until_it_is_acknowledged(folder: Path, haop: Haop) -> None:
    with support.running(support.make_project(folder / "shop", runtime="local", guard=True, durability="sync")) as shop:
        at = ("-C", str(shop.project.root))
        guard_hold.pause(shop.project, None, "a test")
        shop.runtime.stop("db2")
        unconfirmed_standbys.add(shop.project, ["db2"])  # as the guard does before commits stop waiting
        support.sql(shop, "db1", "ALTER SYSTEM SET synchronous_standby_names = ''")
        support.sql(shop, "db1", "SELECT pg_reload_conf()")
        [(begin,)] = support.sql(shop, "db1", "SELECT pg_current_wal_insert_lsn()::text")
        support.sql(shop, "db1", "CREATE TABLE paid AS SELECT generate_series(1, 20000)")
        shop.runtime.kill("db1")
        damage(shop, "db1", 1, Lsn(Lsn.parse(str(begin)).position + 100_000))
        shop.runtime.start(shop.engine.services()["db2"])
        wait_until(lambda: shop.engine.observe().standbys, deadline=60, waiting_for="db2")
        with pytest.raises(HaopError, match="no standby promoted"):
            failover.execute(shop, None, lambda *_: None)
        guard_hold.resume(shop.project)
        process.ensure(shop.project)
        await_event(shop, "guard reinstate")
        [event] = [each for each in shop.project.events() if each.action == "guard reinstate"]
        assert (event.loss or "").startswith("the commits in ")
        assert support.sql(shop, "db1", "SELECT FROM pg_class WHERE relname = 'paid'") == []
        haop(*at, "down")
        haop(*at, "up", "--yes")
        shown = haop(*at, "status", "--json")
        assert (shown.code, shown.out.count("commits-lost")) == (3, 1)
        assert ".haop/salvage/db1-1-" in haop(*at, "acknowledge").out
        assert "commits-lost" not in haop(*at, "status", "--json").out
        assert "acknowledge" in [each.action for each in shop.project.events()]
