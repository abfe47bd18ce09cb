"""The spare session that the guard keeps open on the standby for a failover."""

from haop.cluster import Cluster
from haop.system.waiting import wait_until
from tests import support
from tests.guard.conftest import await_primary


def await_spare(cluster: Cluster, node: str, but: object = None) -> object:
    """Return the backend PID of the spare session, once the guard has used it twice."""
    spare = "SELECT pid FROM pg_stat_activity WHERE application_name = 'haop' AND query = 'SELECT'"
    return wait_until(
        lambda: next((pid for (pid,) in support.sql(cluster, node, spare) if pid != but), None),
        deadline=60,
        pause=0.2,
        waiting_for=f"the guard's session on {node}",
    )


def test_spare_session_reconnects(shop: Cluster) -> None:
    old, new = support.primary_of(shop), support.standby_of(shop)
    first = await_spare(shop, new)
    support.sql(shop, new, f"SELECT pg_terminate_backend({first})")
    await_spare(shop, new, but=first)
    shop.runtime.kill(old)
    await_primary(shop, but=old)
    wait_until(lambda: shop.engine.observe().streams(old), deadline=120, pause=0.2, waiting_for=f"{old} to stream")
    await_spare(shop, old)
