"""`haop report`: the documents of other commands that go into the archive, and its own result."""

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from haop.cli.output import Result, console, verbatim
from haop.cli.output.doctor import document
from haop.cli.output.status import status_document
from haop.core import project
from haop.core.cluster import Cluster
from haop.core.operations.status import observe
from haop.core.project import unfinished
from haop.diagnostics.doctor.examination import examine
from haop.diagnostics.report import parts
from haop.model.text import escape_controls
from haop.system.progress import Progress


def gather(root: Path, progress: Progress) -> list[parts.Part]:
    with progress.step("gather the report"):
        return parts.gather(root, {"status.json": _status, "doctor.json": _doctor})


def written(path: Path, manifest: Mapping[str, Any]) -> Result:
    warnings = [
        partial(console.warn, f"{part['name']}{'' if part['included'] else ' is missing'}: {part['problem']}", None)
        for part in manifest["parts"]
        if part["problem"]
    ]
    return Result([*warnings, verbatim(escape_controls(str(path)))], {**manifest, "path": str(path)})


def _status(loaded: project.Project) -> dict[str, Any]:
    unfinished.require_allowed(loaded, "report")
    return status_document(loaded.spec, observe(Cluster.of(loaded, exposed=True)))


def _doctor(loaded: project.Project) -> dict[str, Any]:
    unfinished.require_allowed(loaded, "report")
    found = document(examine(loaded), ())
    # `why` is the same in every cluster, and its quotations would be hidden.
    return {**found, "checks": [{k: v for k, v in check.items() if k != "why"} for check in found["checks"]]}
