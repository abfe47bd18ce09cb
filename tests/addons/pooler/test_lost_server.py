"""A primary that disappears from the network does not keep the pooler's clients waiting."""

import select

import pytest
from psycopg.pq import ExecStatus

from haop.core.engines.base import ignore_event
from haop.core.operations import failover
from haop.system.waiting import wait_until
from tests import support
from tests.addons.pooler.support import answers, connect, pooled, pooler_dsn


@pytest.mark.runtimes("compose")  # processes have no network to cut
def test_query_to_a_lost_primary_fails_and_the_next_session_writes(runtime):
    with pooled(runtime, postgres=15, stand_in="old-pgbouncer") as shop:
        link = connect(pooler_dsn(shop))
        try:
            link.execute("BEGIN")
            shop.runtime.cut(support.primary_of(shop))
            link.pgconn.send_query(b"INSERT INTO pooled VALUES (1)")
            wait_until(lambda: select.select([link], [], [], 1)[0], deadline=40, waiting_for="an answer of the pooler")
            assert link.pgconn.get_result().status == ExecStatus.FATAL_ERROR
        finally:
            link.close()
        failover.execute(shop, None, ignore_event)
        wait_until(lambda: answers(pooler_dsn(shop)), deadline=30, waiting_for="the pooler")
        with connect(pooler_dsn(shop)) as link:
            assert link.execute("INSERT INTO pooled VALUES (2)").rowcount == 1
