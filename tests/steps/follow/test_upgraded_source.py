"""After a major upgrade of its source a follower is cloned again, unless it has the only good copy of a table."""

import pytest

from haop.core.project import guard_hold
from tests import support
from tests.core.postgres.damage import PAGE, ROWS, change_files, file_of, overwrite
from tests.steps.follow.pair import pair_in


@pytest.mark.soak  # it needs a pair of its own, and an upgrade
@pytest.mark.timeout(900)
def test_follow_clones_an_upgraded_source_only_if_that_can_read_its_tables(folder):
    with pair_in(folder, postgres=15) as pair:
        support.sql(pair.first.cluster, "db1", f"CREATE TABLE orders AS {ROWS}", database="shop")
        pair.follow()
        pair.first.haop("upgrade", "--to", "18", "--yes")
        source = pair.first.cluster
        primary = support.primary_of(source)
        with guard_hold.hold(source.project, "up"):
            change_files(source, {primary: [overwrite(file_of(source, "orders"), *PAGE)]})

        refused = " ".join(pair.second.transcript(*pair.command, code=2).stderr.split())
        assert "the source cannot read public.orders of shop, and db1 has the only good copy" in refused
        assert support.sql(pair.second.cluster, "db1", "SELECT count(*) FROM orders", database="shop") == [(1000,)]

        support.sql(source, primary, "DROP TABLE orders", database="shop")
        pair.follow()
        pair.first.write("after the upgrade")
        pair.second.await_notes(pair.first.notes())
        assert pair.second.cluster.project.spec.postgres == 18
