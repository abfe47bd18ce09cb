"""The hooks that report a version which was taken back, and runs again."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.project import Project
from haop.core.state.record import Where
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.status import ClusterStatus
from haop.restore.deployment.records import BEGUN_RETURN, RETURNS


class DeploymentFeature(Feature):
    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterable[Finding]:
        """Return a warning if a service runs an image that was taken back."""
        return findings(cluster.project, _containers(cluster.project))

    def acknowledge(self, project: Project) -> Iterable[str]:
        """Accept that the version which was taken back runs again."""
        return acknowledge(project, _containers(project))


def findings(records: Where, containers: Iterable[Mapping[str, Any]]) -> list[Finding]:
    """Return a warning if one of a stack's containers runs an image that was taken back."""
    if BEGUN_RETURN.exists(records) or not (services := _with_bad_image(records, containers)):
        return []
    hint = Hint("to take it back again: haop restore deployment; if you want it now: haop acknowledge", "restore")
    message = f"the version that was taken back runs again: {', '.join(services)}"
    return [Finding(code="bad-version-back", severity=Severity.WARNING, message=message, hint=hint)]


def acknowledge(records: Where, containers: Iterable[Mapping[str, Any]]) -> list[str]:
    """Accept that version, and return a line if it runs."""
    if not ((services := _with_bad_image(records, containers)) and (returns := RETURNS.read(records))):
        return []
    RETURNS.write(records, replace(returns, bad_images={}))
    return [f"the return to the earlier version of {', '.join(services)}"]


def _containers(project: Project) -> Iterator[Mapping[str, Any]]:
    from haop.backup.files import of_project  # noqa: PLC0415 - `haop status` loads this module

    if stack := of_project.stack(project):
        yield from stack.observe().containers


def _with_bad_image(records: Where, containers: Iterable[Mapping[str, Any]]) -> list[str]:
    if not ((returns := RETURNS.read_if_intact(records)) and returns.bad_images):
        return []
    return sorted(
        {
            f"{listed['Labels']['com.docker.compose.service']} ({returns.bad_images[listed['ImageID']]})"
            for listed in containers
            if listed["ImageID"] in returns.bad_images and listed["State"] in {"running", "restarting"}
        }
    )


FEATURE = DeploymentFeature()
