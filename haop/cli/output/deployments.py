"""The result of `haop backup deployments`, as text or as JSON."""

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import Any

from haop.backup.files.choice import moment as shown_time
from haop.backup.files.manifest import Manifest
from haop.cli.output import Part, Result, styled
from haop.model.text import one_line
from haop.restore.deployment.overview import Deployment, command

_SCHEMAS = {True: "the schema changed", False: "the schema did not change", None: "the schema may have changed"}


def result(deployments: Sequence[Deployment]) -> Result:
    """Return the deployments, the oldest first."""
    document = {"schema": "haop.deployments/1", "deployments": [*map(_document, deployments)]}
    return Result(_lines(deployments) if deployments else ["the snapshots show no deployment"], document)


def _lines(deployments: Sequence[Deployment]) -> Iterator[Part]:
    for deployment in deployments:
        yield styled(f"{shown_time(deployment.timing.started_at)}: {_SCHEMAS[deployment.has_changed_schema]}", "bold")
        yield from (f"  {one_line(change)}" for change in deployment.changes())
        for moment in deployment.moments:
            yield f"  to go back to {shown_time(moment.at)}, {moment.reason}:"
            yield f"    {command(moment.at)}"


def _document(deployment: Deployment) -> dict[str, Any]:
    step = deployment.step
    return {
        "at": _time(deployment.timing.started_at),
        "services": [
            {"name": service, "before": _image(step.before, service), "after": _image(step.after, service)}
            for service in sorted(step.services)
        ],
        "folder": {"before": step.before.folder, "after": step.after.folder},
        "schema_changed": deployment.has_changed_schema,
        "moments": [
            {"at": _time(moment.at), "reason": moment.reason, "command": command(moment.at)}
            for moment in deployment.moments
        ],
    }


def _image(manifest: Manifest, service: str) -> dict[str, str] | None:
    image = manifest.images[service] if service in manifest.service_versions else None
    return {"name": image.name, "id": image.id} if image else None


def _time(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).isoformat(timespec="microseconds")
