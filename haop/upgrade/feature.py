"""The upgrade's post-restore tasks: updates extensions and the planner's statistics."""

from collections.abc import Iterator

from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.state.records.replacement import Replacement, Task
from haop.system.progress import Progress
from haop.upgrade import databases, records
from haop.upgrade.records import Phase


class UpgradeFeature(Feature):
    def after_replacement(self, cluster: Cluster, task: Task, replaced: Replacement, progress: Progress) -> list[str]:
        return [*_statistics(cluster, progress)] if task is Task.STATISTICS else []


def _statistics(cluster: Cluster, progress: Progress) -> Iterator[str]:
    if (begun := records.read(cluster.project)) and not begun.has_returned:
        if begun.phase is Phase.SERVING:
            records.write(cluster.project, begun, Phase.DONE)
        with progress.step("update extensions" if begun.update_extensions else "look for outdated extensions"):
            yield from databases.update_extensions(cluster, agreed=begun.update_extensions)
    with progress.step("make statistics") as say:
        yield from databases.analyse(cluster, say)


FEATURE = UpgradeFeature()
