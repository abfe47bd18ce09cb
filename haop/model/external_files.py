"""Files of a node outside its own folder or volume: other nodes may overwrite them, or they are lost. Pure."""

from collections.abc import Collection, Iterator
from pathlib import PurePosixPath

from haop.errors import Refused
from haop.model.config.sections import layout
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Severity
from haop.model.server import AbsolutePath
from haop.model.status import ClusterStatus, Reachable

_MOVE = "move its tables: ALTER TABLE ... SET TABLESPACE pg_default; then DROP TABLESPACE {}"


def assess(spec: ClusterSpec, status: ClusterStatus) -> Iterator[Finding]:
    """The findings of every node that answers."""
    for node in status.reachable:
        yield from of_node(spec, node)


def of_node(spec: ClusterSpec, node: Reachable) -> Iterator[Finding]:
    """Tablespaces and path settings of one node."""
    own = _own_folder(spec, node.server.data_directory)
    for entry in node.server.absolute_paths:
        if any(
            PurePosixPath(entry.path or "/").is_relative_to(each) for each in (str(own), *_managed_folders(spec, entry))
        ):
            continue
        if entry.kind == "tablespace":
            yield _tablespace(spec, node.name, entry)
        else:
            yield Finding(
                code="path-outside",
                severity=Severity.WARNING,
                message=f"{entry.name} is {entry.path} on {node.name}, outside its own folder: {_risk(spec)}",
                hint=f"ALTER SYSTEM RESET {entry.name}, or remove it from haop.toml; then haop up",
            )


def _managed_folders(spec: ClusterSpec, entry: AbsolutePath) -> tuple[str, ...]:
    """The folders that haop's own settings use: on several hosts these are in a file, not on the command line."""
    return ("/etc/haop", "/var/run/postgresql") if spec.hosts and entry.kind == "setting" else ()


def _own_folder(spec: ClusterSpec, data_directory: str) -> PurePosixPath:
    """The path that belongs to this node only: its volume, or its folder."""
    if spec.deployment.in_containers:
        return PurePosixPath(layout(spec.postgres, adopted=bool(spec.adopted)).mount)
    return PurePosixPath(data_directory).parent


def require_own_data(spec: ClusterSpec, status: ClusterStatus, names: Collection[str]) -> None:
    """Make sure that these nodes have all their data in their volumes, before their containers are removed.

    Raises:
        Refused: a node's container has data outside its volume.
    """
    for node in status.reachable if spec.deployment.in_containers else ():
        for finding in of_node(spec, node) if node.name in names else ():
            if finding.code == "tablespace":
                raise Refused(finding.message, hint=finding.hint)


def _tablespace(spec: ClusterSpec, node: str, entry: AbsolutePath) -> Finding:
    if entry.path:
        message = f"tablespace {entry.name} of {node} is at {entry.path}, outside its own folder: {_risk(spec)}"
        first = (
            ""
            if spec.deployment.in_containers
            else "first stop the standbys (haop restart NODE refuses to start them again); "
        )
        hint = first + _MOVE.format(entry.name)
    else:
        message = f"the directory of tablespace {entry.name} is missing on {node}: its tables cannot be read"
        hint = "mount its disk again, or restore the directory from a backup"
    return Finding(code="tablespace", severity=Severity.ERROR, node=node, message=message, hint=hint)


def _risk(spec: ClusterSpec) -> str:
    if spec.deployment.in_containers:
        return "it is lost when the container is recreated"
    return "all nodes on this machine write to the same files there"
