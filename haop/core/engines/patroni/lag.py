"""Findings about `maximum_lag_on_failover`: Patroni promotes no standby that is further behind. Pure."""

from collections.abc import Iterator

from haop.core.engines.patroni.survey import EtcdKeys
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.status import ClusterStatus, Reachable
from haop.model.text import size

_KEY = "patroni.maximum_lag_on_failover"


def findings(status: ClusterStatus, keys: EtcdKeys) -> Iterator[Finding]:
    """Yield findings about standbys that lag too much for Patroni to promote them.

    The limit is the one that Patroni has, which may not be that of haop.toml yet.
    """
    config = keys.document("config") or {}
    limit = config.get("maximum_lag_on_failover")
    if not isinstance(limit, int) or config.get("standby_cluster") or not status.standbys:
        return
    if status.primary:
        written = status.primary.server.lsn.position
    elif keys.leader or status.primaries:
        return
    else:
        written = (keys.document("status") or {}).get("optime", 0)  # the last position that a leader has recorded
    best = max(status.standbys, key=lambda node: _received(status, node))
    if (lag := written - _received(status, best)) <= limit:
        return
    behind = f"the most advanced standby, {best.name}, lacks {size(lag)} of WAL, and {_KEY} is {size(limit)}"
    if status.primary:
        # Only information: any bulk load does this for a moment. A lag that lasts is `lagging`.
        yield Finding(
            code="lag-above-limit",
            severity=Severity.INFO,
            message=f"no automatic failover at this moment: {behind}",
            hint=Hint(
                f"wait until it catches up; to allow a failover that loses more: raise {_KEY}, then haop up", "up"
            ),
        )
    else:
        yield Finding(
            code="lag-prevents-failover",
            severity=Severity.ERROR,
            message=f"Patroni promotes no standby: {behind}",
            hint=Hint(
                "start the last primary: haop up; to go on without its last writes: haop failover --accept-loss",
                "failover",
                "up",
            ),
        )


def _received(status: ClusterStatus, standby: Reachable) -> int:
    """Return the WAL position up to which a standby has received.

    The primary's own figure counts, too: the standby may have been asked a moment earlier.
    """
    sender = status.sender(standby.name)
    return max(standby.server.wal_end.position, sender.flush_lsn.position if sender and sender.flush_lsn else 0)
