"""Gathers what `verdict.py` decides on, from what `haop status` has seen already and from the last drill's result."""

from collections.abc import Sequence
from datetime import datetime

from haop.backup.config import archive_with_files
from haop.backup.records import OffsiteDrill
from haop.backup.repository import parse_health
from haop.backup.store import recovery_file
from haop.backup.store.last_drill import LastDrill, store_digest
from haop.backup.store.verdict import Evidence
from haop.core.project import Project
from haop.errors import HaopError
from haop.model.finding import Finding, Gap
from haop.model.status import ClusterStatus


def gather(
    project: Project,
    answer: str | None,
    status: ClusterStatus,
    findings: Sequence[Finding],
    files_at: datetime | None,
    *,
    has_secrets: bool,
) -> Evidence:
    """Return the evidence of a project with an offsite store. `answer` is the backup service's report, if any."""
    store, drill = _store_and_drill(project, has_secrets=has_secrets)
    return Evidence(
        report=None if answer is None else parse_health(answer.splitlines()),
        store=store,
        drill=drill,
        findings=findings,
        written=status.primary.server.lsn if status.primary else None,
        is_recovery_file_outdated=has_secrets and recovery_file.is_outdated(project),
        has_files=bool(archive_with_files(project.spec.sidecars)),
        files_at=files_at,
    )


def _store_and_drill(project: Project, *, has_secrets: bool) -> tuple[str, OffsiteDrill | Gap | None]:
    try:
        drill = LastDrill.of(project).load()
        if has_secrets:
            return store_digest(project), drill
    except (HaopError, OSError) as error:
        return "", Gap(str(error))
    return drill.store if drill else "", drill  # `haop up` deletes a result with another digest
