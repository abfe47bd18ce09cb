"""The hook: the warm-up is a step before a switchover, and never a reason against one."""

import logging

from haop.addons.warmup import cache
from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.errors import HaopError
from haop.system.progress import Progress

_LOG = logging.getLogger(__name__)


class WarmupFeature(Feature):
    def before_switchover(self, cluster: Cluster, new: str | None, progress: Progress, *, force: bool) -> None:
        """Load the primary's cached pages on the standby `new`, if that is worthwhile.

        Without `new` nothing is loaded: a rolling restart empties the standbys' caches afterwards.
        """
        if force or new is None:
            return
        admin = cluster.accounts.admin
        try:
            with cluster.connected(new) as session:
                is_worthwhile = cache.is_worth_warming(session)
            if is_worthwhile:
                with progress.step(f"warm the cache of {new}") as say:
                    if primary := cluster.engine.observe().primary:
                        cache.warm(primary.endpoint, cluster.runtime.endpoint(new), admin, say)
        except HaopError as error:
            _LOG.warning("the cache of %s was not warmed: %s", new, error.message)


FEATURE = WarmupFeature()
