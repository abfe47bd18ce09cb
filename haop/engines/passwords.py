"""A changed password of the superuser: haop sets it with the previous one, which it remembers."""

from contextlib import suppress
from dataclasses import replace
from itertools import product

from haop.engines.nodes import Nodes
from haop.errors import ConnectionFailed
from haop.model.status import FULL, Unreachable
from haop.postgres import replication, roles
from haop.postgres.connection import connected
from haop.project import Project, Secrets
from haop.project.audit import record
from haop.system import state_file

_KNOWN = "secrets/superuser_password"


def restore_access(nodes: Nodes) -> bool:
    """If the primary rejects the superuser's password of `.env`, set it with a previous one. Returns whether it did.

    Standbys get it by replication; to connect, they may need the other passwords first.
    """
    wanted, admin = nodes.secrets.postgres_password, nodes.accounts.admin
    known = [password for password in _known_passwords(nodes.project) if password != wanted]
    if not known:
        return False
    refusing = [node for node in nodes.observe().nodes if isinstance(node, Unreachable)]
    for node, password in product(refusing, known):
        if node.refuses and node.code != FULL:
            try:
                with connected(node.endpoint, replace(admin, password=password)) as connection:
                    if not replication.in_recovery(connection):
                        _remember(nodes.project, wanted, *known)  # if haop is killed here, one of them is valid
                        roles.ensure_passwords(connection, {admin.user: wanted})
                        record(nodes.project, "change passwords", admin.user)
                        return True
            except ConnectionFailed:
                continue
    return False


def previous(nodes: Nodes, node: Unreachable) -> str | None:
    """The former password of the superuser that a node accepts; None if it accepts none that haop remembers."""
    for password in _known_passwords(nodes.project):
        with suppress(ConnectionFailed), connected(node.endpoint, replace(nodes.accounts.admin, password=password)):
            return password
    return None


def remember(project: Project, secrets: Secrets) -> None:
    """The servers accept the superuser's password of `.env`: the next change starts from it."""
    _remember(project, secrets.postgres_password)


def _known_passwords(project: Project) -> tuple[str, ...]:
    """The superuser's last valid password; during a change, preceded by the new one."""
    try:
        return tuple((project.state / _KNOWN).read_text(encoding="utf-8").split("\n"))
    except FileNotFoundError:
        return ()


def _remember(project: Project, *passwords: str) -> None:
    """Write them atomically, readable only by the owner of the project."""
    if _known_passwords(project) != passwords:
        known = project.state / _KNOWN
        known.parent.mkdir(mode=0o700, exist_ok=True)
        state_file.replace(known, "\n".join(passwords), mode=0o600)
