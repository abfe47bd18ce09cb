"""The status of a cluster, for tests of screens."""

from datetime import UTC, datetime

from haop.core.operations.status import Assessment
from haop.model.config.spec import ClusterSpec, NodeSpec
from haop.model.health import Health
from haop.model.server import Sender
from haop.model.service import Endpoint
from haop.model.status import ClusterStatus
from tests.observed import haop_toml, primary, slot, standby, unreachable

NOW = datetime(2026, 1, 31, 9, 15, tzinfo=UTC)


def status() -> tuple[ClusterSpec, Assessment]:
    """Three nodes whose cells are as long as they get."""
    spec = haop_toml(nodes=tuple(NodeSpec(f"db{n}", 32000 + n) for n in (1, 2, 3)))
    places = [Endpoint("127.0.0.1", node.port) for node in spec.nodes]
    senders = (Sender(application_name="db2", state="streaming", sync_state="potential"),)
    slots = tuple(slot(n, active=n == "db2", status="unreserved", retained=2**34 - 1) for n in ("db2", "db3"))
    observed = ClusterStatus(
        (
            primary(
                "db1", 0xFFFF_FFFF_FFFF, endpoint=places[0], timeline=12, lag_seconds=None, senders=senders, slots=slots
            ),
            standby("db2", 1, endpoint=places[1], timeline=12, lag_seconds=12345.6, receiver=None),
            unreachable("db3", "it does not answer", endpoint=places[2]),
        ),
        NOW,
    )
    return spec, Assessment(observed, (), Health.DEGRADED, {})
