"""The findings about an upgrade that is not finished."""

from collections.abc import Iterator

from haop.cluster import Cluster
from haop.cluster.feature import Feature
from haop.model.finding import Finding, Severity
from haop.model.status import ClusterStatus
from haop.project import locks
from haop.upgrade import record


class UpgradeFeature(Feature):
    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
        yield from _minor(cluster)
        if not (begun := record.read(cluster.project)):
            return
        if begun.is_settled:
            # Without a hint, which would change the exit code of `haop status --strict`.
            message = f"the data of PostgreSQL {begun.unused.postgres} are kept; to delete them: haop upgrade --finish"
            yield Finding(code="upgrade-data-kept", severity=Severity.INFO, message=message)
        elif (holder := locks.command(cluster.project)) and holder["command"] == "upgrade":
            yield Finding(code="upgrade-running", severity=Severity.INFO, message=f"{begun.summary} is running")
        else:
            yield Finding(
                code="upgrade-interrupted",
                severity=Severity.ERROR if begun.is_switching else Severity.WARNING,
                message=f"{begun.summary} was interrupted",
                hint=begun.remedy,
            )

    def after_deletion(self, cluster: Cluster) -> None:
        record.clear(cluster.project)
        record.clear_minor(cluster.project)


def _minor(cluster: Cluster) -> Iterator[Finding]:
    if (left := record.read_minor(cluster.project)) is None:
        return
    if (holder := locks.command(cluster.project)) and holder["command"] == "upgrade":
        yield Finding(code="upgrade-running", severity=Severity.INFO, message="a minor upgrade is running")
        return
    names = ", ".join(sorted({name for name, _ in left}))
    yield Finding(
        code="upgrade-interrupted",
        severity=Severity.WARNING,
        message="a minor upgrade is not complete" + (f": indexes on text may be wrong in {names}" if left else ""),
        hint=record.MINOR_REMEDY,
    )


FEATURE = UpgradeFeature()
