"""The kinds of sidecars, in the order in which they start."""

from haop.backup.config import Archive, Offsite
from haop.endpoint.config import PrimaryEndpoint, ReplicaEndpoint
from haop.model.config.sidecar import Sidecar
from haop.monitoring.config import Monitoring
from haop.pooler.config import Pooler
from haop.web.config import Redis, Web

KINDS: list[type[Sidecar]] = [Archive, Offsite, PrimaryEndpoint, ReplicaEndpoint, Pooler, Redis, Web, Monitoring]


def sidecar_names() -> frozenset[str]:
    """The names of all sidecars, whether `haop.toml` enables them or not."""
    return frozenset(kind.name for kind in KINDS)


def sidecars_with_data() -> frozenset[str]:
    """The names of the sidecars that have a volume."""
    return frozenset(kind.name for kind in KINDS if kind.keeps_data)
