"""Copies the folder `[compose] init_scripts` to the nodes of a new cluster, and reads why a script has failed."""

import tarfile
import tempfile
from collections.abc import Mapping
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from haop.core.project import CONFIG, Project
from haop.core.runtimes.hosts.stack import HostStack, on_each, packed
from haop.errors import Refused
from haop.model.config.sections import image_layout

if TYPE_CHECKING:
    from haop.clients.docker.containers import Containers

FAILURE = PurePosixPath("/tmp/init-failure")  # noqa: S108 - in the container, which has one user; see initdb.sh
_FOLDER = "docker-entrypoint-initdb.d"
_POSTGRES = 999


def provide(project: Project, stacks: Mapping[str, HostStack]) -> None:
    """Unless a node has data: upload the scripts to each node, and let nodes whose scripts failed retry.

    Raises:
        Refused: the folder cannot be read.
    """
    spec, created, with_data = project.spec, set[str](), set[str]()

    def classify(stack: HostStack) -> None:
        for node in (node.name for node in spec.nodes if node.host == stack.host.name):
            if stack.containers.inspect(node):
                (with_data if _has_data(project, stack.containers, node) else created).add(node)

    def write(stack: HostStack) -> None:
        for node in (name for name in created if spec.host_of(name) == stack.host.name):
            found, failed = stack.containers.inspect(node), failure(project, stack.containers, node)
            if spec.compose.init_scripts and found and (failed or not found["State"]["Running"]):
                _upload(project.root / spec.compose.init_scripts, stack.containers, node)
            if failed:
                stack.containers.files.put(node, FAILURE.parent, packed({FAILURE.name: ""}, _POSTGRES, 0o600))

    on_each(stacks, classify)
    if not with_data:
        on_each(stacks, write)


def failure(project: Project, containers: Containers, node: str) -> str | None:
    """Return why a node could not initialise a new cluster; None if it has not failed, or has data."""
    if not containers.inspect(node) or not containers.files.size(node, FAILURE) or _has_data(project, containers, node):
        return None
    return (containers.files.read(node, FAILURE) or b"").decode(errors="replace").strip()


def _has_data(project: Project, containers: Containers, node: str) -> bool:
    return (
        containers.files.size(node, PurePosixPath(image_layout(project.spec.postgres).data) / "PG_VERSION") is not None
    )


def _upload(folder: Path, containers: Containers, node: str) -> None:
    """Replace the image's scripts in the container's own file system. As in a mount, links are not followed."""

    def owned(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid, entry.gid, entry.uname, entry.gname = _POSTGRES, _POSTGRES, "", ""
        return entry

    hint = f"it is compose.init_scripts, a folder relative to {CONFIG}"
    if not folder.is_dir():
        raise Refused(f"there is no folder {folder}", hint=hint)
    with tempfile.TemporaryFile() as file:  # a dump may not fit into memory
        try:
            with tarfile.open(fileobj=file, mode="w") as archive:
                archive.addfile(tarfile.TarInfo(_FOLDER))  # Docker merges folders, but a file replaces one
                archive.add(folder.resolve(), _FOLDER, filter=owned)
        except OSError as error:
            raise Refused(f"cannot copy {error.filename or folder}: {error.strerror}", hint=hint) from error
        file.seek(0)
        containers.files.put(node, PurePosixPath("/"), file)
