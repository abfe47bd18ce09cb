"""The upgrade's hooks: its post-restore tasks, and the indexes that an upgrade elsewhere has left suspended."""

import logging
from collections.abc import Iterator

from haop.clients.postgres.connection import query
from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.state.records.replacement import Replacement, Task
from haop.errors import ConnectionFailed
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.upgrade import databases, records
from haop.upgrade.records import Phase

_LOG = logging.getLogger(__name__)


class UpgradeFeature(Feature):
    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """Rebuild suspended indexes, unless this project's own upgrade is unfinished, which does that itself."""
        if records.read_minor(cluster.project) is not None:
            return
        with tolerated("indexes that an upgrade has suspended may be left", ConnectionFailed):
            for database in _suspended_databases(cluster):
                from haop.upgrade import collations  # noqa: PLC0415 - it is hardly ever needed

                with progress.step(f"rebuild the suspended indexes of {database}") as say:
                    for failure in collations.rebuild_suspended(cluster, database, say):
                        _LOG.warning("the index stays unused: %s", failure)

    def after_replacement(self, cluster: Cluster, task: Task, replaced: Replacement, progress: Progress) -> list[str]:
        return [*_statistics(cluster, progress)] if task is Task.STATISTICS else []


def _suspended_databases(cluster: Cluster) -> list[str]:
    if not (primary := cluster.engine.observe().primary):
        return []
    with cluster.accounts.sessions.borrowed(primary.endpoint, cluster.accounts.admin) as link:
        return [name for (name,) in link.execute(query("upgrade/suspended_databases"))]


def _statistics(cluster: Cluster, progress: Progress) -> Iterator[str]:
    if (begun := records.read(cluster.project)) and not begun.has_returned:
        if begun.phase is Phase.SERVING:
            records.write(cluster.project, begun, Phase.DONE)
        with progress.step("update extensions" if begun.update_extensions else "look for outdated extensions"):
            yield from databases.update_extensions(cluster, agreed=begun.update_extensions)
    with progress.step("make statistics") as say:
        yield from databases.analyse(cluster, say)


FEATURE = UpgradeFeature()
