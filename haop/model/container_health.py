"""Findings about the server of a protected container, which haop neither starts nor configures. Pure."""

from collections.abc import Iterator

from haop.model.config.container import ContainerSpec
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint, only_up
from haop.model.service import LeftVolume, State
from haop.model.status import FULL, ClusterStatus, Unreachable, refusal_hint, refusal_message

NO_CONTAINER = "it has no container"


def assess(container: ContainerSpec, status: ClusterStatus) -> Iterator[Finding]:
    """Yield the one reason for which haop sees no primary with the data of the backups, if there is one."""
    (node,) = status.nodes
    if why := node.service.other_data:
        yield Finding(
            code="other-data",
            severity=Severity.ERROR,
            message=f"{container} has other data than its backups: {why}",
            hint=_other_data_hint(node.service.other_version, node.service.left_volume),
        )
    elif isinstance(node, Unreachable) and node.refuses:
        hint: str = only_up("set up haop's roles and rules again")
        code = "refuses-haop"
        if node in status.blocked:
            code, hint = "port-blocked", refusal_hint(node)
        elif node.code == FULL:
            code, hint = "connections-full", "close sessions, or raise max_connections"
        yield Finding(code=code, severity=Severity.ERROR, node=node.name, message=refusal_message(node), hint=hint)
    elif isinstance(node, Unreachable):
        reason = NO_CONTAINER if _is_removed(node) else node.reason
        message = f"{container} does not answer: {reason}"
        yield Finding(code="no-primary", severity=Severity.ERROR, message=message, hint=_remedy(container, node))
    elif not status.primary:
        hint = "promote it: SELECT pg_promote()"
        yield Finding(code="no-primary", severity=Severity.ERROR, message=f"{container} is a standby", hint=hint)


def _left_volume_hint(left: LeftVolume) -> str:
    where = f"the data of the backups are still in {left.volume}, which {left.container} does not use"
    if not left.project:
        return f"{where}; to get them back, mount {left.volume} again"
    return (
        f"{where}; if you have renamed the stack, get them back in its folder: docker compose down, write "
        f"COMPOSE_PROJECT_NAME={left.project} into .env, docker compose up --detach"
    )


def _other_data_hint(other_version: int | None, left: LeftVolume | None) -> str:
    if other_version:  # it cannot start on the backups, so a restore refuses
        return (
            f"if you have upgraded it, go on with PostgreSQL {other_version}: haop protect --accept-data; "
            f"if not, create the container with its former image{f' and {left.volume}' if left else ''}"
        )
    if left:
        return f"{_left_volume_hint(left)}; to go on with the new data instead: haop protect --accept-data"
    return Hint(
        "to get the backed-up data back: haop restore cluster --latest; to go on with the new data: "
        "haop protect --accept-data",
        "restore",
    )


def _is_removed(node: Unreachable) -> bool:
    return node.service.state is State.ABSENT or node.service.remark == NO_CONTAINER


def _remedy(container: ContainerSpec, node: Unreachable) -> str:
    restore = Hint(
        f"see why: haop logs --node {node.name}; if its data are damaged: haop restore cluster --latest", "restore"
    )
    left = node.service.left_volume
    match node.service.state:
        case _ if left and left.container:
            return f"{_left_volume_hint(left)}; to go on with the new data instead: haop protect NAME --accept-data"
        case _ if left and left.project:
            return (
                f"start it: {container.start_command}; if you have renamed the stack, its data are still in "
                f"{left.volume}, so first write COMPOSE_PROJECT_NAME={left.project} into its .env"
            )
        case _ if _is_removed(node):
            start = "run it again" if container.name else f"start it: {container.start_command}"
            return f"{start}; if it has another name: haop protect NAME"
        case State.PAUSED:
            return f"docker unpause {container.name}" if container.name else "docker compose unpause"
        case State.STOPPED if not node.service.is_restarting:
            return f"start it: {container.start_command}; if it ends again, " + restore
        case _:
            return restore
