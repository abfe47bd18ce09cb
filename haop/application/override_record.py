"""Stores which override, and so which Compose project, belongs to a cluster.

On one machine the override is a part of `adopt.json`. A cluster over hosts has it in `.haop/service.json`, because the
record of the adoption stays with the old cluster.
"""

from dataclasses import replace

from haop.application.adoption_record import AdoptionRecord
from haop.application.override import Override
from haop.application.records import HOSTS_OVERRIDE
from haop.core.project import Project


def override_of(project: Project) -> Override | None:
    """Return the stored Compose override that connects this machine's application to the cluster, or None."""
    if project.spec.hosts:
        return HOSTS_OVERRIDE.read(project) if project.spec.application.service else None
    return adoption.override if (adoption := AdoptionRecord.read(project.root)) else None


def save(project: Project, override: Override) -> None:
    """Store the cluster's override, which `override_of` then returns. No Compose file changes."""
    if project.spec.hosts:
        HOSTS_OVERRIDE.write(project, override)
    elif adoption := AdoptionRecord.read(project.root):
        replace(adoption, override=override).save(project.root)
