"""The job that selects the mounts anew before a snapshot.

Symbolic links decide what a path is, and the guard sees none of the machine's folders. So the job's container has
the machine's root, read-only, and reads only names, links and the Compose files.
"""

import codecs
import os
import sys
from dataclasses import dataclass, replace

from haop.application import yaml_nodes
from haop.backup.files import deployed, selection
from haop.backup.files.deployed import Observed
from haop.backup.files.layout import Layout
from haop.backup.files.protocol import HOST
from haop.backup.files.records import Selection
from haop.core.project import env_file


@dataclass(frozen=True, slots=True)
class Survey:
    """Select the mounts of the observed containers. The result is `Surveyed`."""

    latest: Selection
    observed: Observed
    exclude: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Surveyed:
    # None: the latest one stays. The Compose folder is gone, Docker runs in a virtual machine, or a link is not
    # trusted; the snapshot reports such a link.
    selection: Selection | None


def run(job: Survey) -> Surveyed:
    """Run the job in its container. The process can do nothing else afterwards."""
    layout = Layout.of(job.latest)
    assert layout
    _enter_machine(layout.home)
    layout = deployed.follow(layout, job.observed)
    if not deployed.is_on_disk(layout.project) or deployed.has_untrusted_link(job.latest, layout, job.observed):
        return Surveyed(None)
    chosen = selection.choose(layout, [each.listed for each in job.observed.containers], job.exclude, job.latest)
    return Surveyed(replace(chosen, machine=job.latest.machine, repository=job.latest.repository))


def _enter_machine(home: str) -> None:
    # These import their libraries at the first call. Afterwards the paths of Python would lead to the machine's files.
    yaml_nodes.parse("a: b")
    env_file.values("A=b")
    for encoding in ("utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le", "utf-32-be"):
        codecs.lookup(encoding)
    sys.path.clear()
    os.environ["HOME"] = home
    os.chroot(HOST)
    os.chdir("/")
