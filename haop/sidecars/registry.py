"""The kinds of sidecars, in the order in which they start."""

from haop.model.config.sidecar import Sidecar
from haop.sidecars.backup import Archive
from haop.sidecars.endpoint import PrimaryEndpoint, ReplicaEndpoint
from haop.sidecars.monitoring import Monitoring
from haop.sidecars.offsite import Offsite
from haop.sidecars.pooler import Pooler
from haop.sidecars.redis import Redis
from haop.sidecars.web import Web

KINDS: list[type[Sidecar]] = [Archive, Offsite, PrimaryEndpoint, ReplicaEndpoint, Pooler, Redis, Web, Monitoring]


def names() -> frozenset[str]:
    """The names of all sidecars, whether `haop.toml` enables them or not."""
    return frozenset(kind.name for kind in KINDS)


def keeping_data() -> frozenset[str]:
    """The names of the sidecars that have a volume."""
    return frozenset(kind.name for kind in KINDS if kind.keeps_data)
