"""Files of a node outside its own folder or volume: other nodes may overwrite them, or they are lost. Pure."""

from collections.abc import Collection, Iterator, Sequence
from pathlib import PurePosixPath

from haop.errors import Refused
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint, tablespace_removal
from haop.model.server import AbsolutePath
from haop.model.status import ClusterStatus, Reachable


def assess(spec: ClusterSpec, status: ClusterStatus) -> Iterator[Finding]:
    """Yield a finding for each tablespace or path setting outside a node's folder or volume.

    One finding for each path, however many nodes have it: every standby replays a CREATE TABLESPACE.
    """
    users: dict[AbsolutePath, list[str]] = {}
    for node in status.reachable if spec.managed_nodes else ():
        for entry in _outside(spec, node):
            users.setdefault(entry, []).append(node.name)
    for entry, nodes in users.items():
        yield _tablespace(spec, nodes, entry) if entry.kind == "tablespace" else _setting(spec, nodes, entry)


def _outside(spec: ClusterSpec, node: Reachable) -> Iterator[AbsolutePath]:
    """Yield the tablespaces and path settings of one node that are not in its own folder."""
    own = str(_own_folder(spec, node.server.data_directory))
    for entry in node.server.absolute_paths:
        if not any(map(PurePosixPath(entry.path or "/").is_relative_to, (own, *_managed_folders(spec, entry)))):
            yield entry


def _managed_folders(spec: ClusterSpec, entry: AbsolutePath) -> tuple[str, ...]:
    """Return the folders that haop's own path settings use.

    On several hosts these settings are in a file, not on the command line.
    """
    return ("/etc/haop", "/var/run/postgresql") if spec.hosts and entry.kind == "setting" else ()


def _own_folder(spec: ClusterSpec, data_directory: str) -> PurePosixPath:
    """Return the path that belongs to this node only: its volume, or its folder."""
    if spec.deployment.in_containers:
        return PurePosixPath(spec.layout.mount)
    return PurePosixPath(data_directory).parent


def require_own_data(spec: ClusterSpec, status: ClusterStatus, names: Collection[str]) -> None:
    """Make sure that these nodes have all their data in their volumes, before their containers are removed.

    Raises:
        Refused: a node's container has data outside its volume.
    """
    if not spec.deployment.in_containers:
        return
    for node in status.reachable:
        if node.name not in names:
            continue
        for entry in _outside(spec, node):
            if entry.kind == "tablespace":
                finding = _tablespace(spec, [node.name], entry)
                raise Refused(finding.message, hint=finding.hint)


def _setting(spec: ClusterSpec, nodes: Sequence[str], entry: AbsolutePath) -> Finding:
    return Finding(
        code="path-outside",
        severity=Severity.WARNING,
        message=f"{entry.name} is {entry.path} on {', '.join(nodes)}, outside the node's own folder: {_risk(spec)}",
        hint=Hint(f"ALTER SYSTEM RESET {entry.name}, or remove it from haop.toml; then haop up", "up"),
    )


def _tablespace(spec: ClusterSpec, nodes: Sequence[str], entry: AbsolutePath) -> Finding:
    """Return the finding about a misplaced tablespace.

    The finding has the name of a node, so that it blocks a switchover.
    """
    names = ", ".join(nodes)
    if entry.path:
        message = f"tablespace {entry.name} of {names} is at {entry.path}, outside the node's own folder: {_risk(spec)}"
        first = (
            ""
            if spec.deployment.in_containers
            else Hint("first stop the standbys (haop restart NODE refuses to start them again); ", "restart")
        )
        hint = first + tablespace_removal(entry.name)
    else:
        message = f"the directory of tablespace {entry.name} is missing on {names}: its tables cannot be read"
        hint = "mount its disk again, or restore the directory from a backup"
    return Finding(code="tablespace", severity=Severity.ERROR, node=nodes[0], message=message, hint=hint)


def _risk(spec: ClusterSpec) -> str:
    if spec.deployment.in_containers:
        return "it is lost when the container is recreated"
    return "all nodes on this machine write to the same files there"
