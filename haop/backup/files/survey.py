"""The job that selects the mounts anew before a snapshot, because a deployment does not tell haop.

Symbolic links decide what a path is, and the guard sees none of the machine's folders. So the job runs in a container
that has the machine's root; see `worker/machine_root.py`. It reads only names, links and the Compose files.
"""

from dataclasses import dataclass, replace

from haop.backup.files import deployed, selection
from haop.backup.files.deployed import Observed
from haop.backup.files.layout import Layout
from haop.backup.files.records import Selection


@dataclass(frozen=True, slots=True)
class Survey:
    """Select the mounts of the observed containers. The result is `Surveyed`."""

    latest: Selection
    observed: Observed
    exclude: tuple[str, ...]

    @property
    def layout(self) -> Layout:
        """The facts behind the latest selection."""
        layout = Layout.of(self.latest)
        assert layout, "a selection without its facts cannot be made again"
        return layout


@dataclass(frozen=True, slots=True)
class Surveyed:
    """The present mounts; None if the latest selection must stay."""

    selection: Selection | None


def run(job: Survey) -> Surveyed:
    """Select the mounts. The process must see the machine's files at their own paths."""
    layout = deployed.follow(job.layout, job.observed)
    if layout.has_compose_files and not deployed.is_on_disk(layout.project):
        return Surveyed(None)  # The Compose folder is gone, or Docker runs in a virtual machine.
    if deployed.has_untrusted_link(job.latest, layout, job.observed):
        return Surveyed(None)  # The snapshot reports the link.
    chosen = selection.choose(layout, job.exclude, job.latest)
    return Surveyed(replace(chosen, machine=job.latest.machine, repository=job.latest.repository))
