"""Set up a primary: haop's roles, the application's database."""

from contextlib import AbstractContextManager

from haop.engines.nodes import Nodes
from haop.model.status import no_primary_error
from haop.postgres import roles
from haop.postgres.connection import BoundedConnection, connected
from haop.project.audit import record


def make_roles(nodes: Nodes, link: BoundedConnection) -> None:
    """Create missing roles, and remove limits that would stop haop's own from connecting."""
    own, spec = nodes.secrets, nodes.spec
    roles.ensure_roles(
        link,
        {
            "owner": (spec.owner, own.database_password),
            "replication": (own.replication_user, own.replication_password),
            "rewind": (own.rewind_user, own.rewind_password),
            "monitor": (own.monitor_user, own.monitor_password),
        },
        adopted=bool(spec.adopted),
    )
    if freed := roles.free(link, own.replication_user, nodes.accounts.own_roles):
        record(nodes.project, "change roles", "; ".join(freed))


def set_passwords(nodes: Nodes, link: BoundedConnection) -> None:
    """Set changed passwords of `.env`, except the superuser's."""
    own = nodes.secrets
    changed = roles.ensure_passwords(
        link,
        {
            nodes.spec.owner: own.database_password,
            own.replication_user: own.replication_password,
            own.rewind_user: own.rewind_password,
            own.monitor_user: own.monitor_password,
            roles.READER: own.reader_password,
        },
    )
    if changed:
        record(nodes.project, "change passwords", ", ".join(changed))


def make_database(nodes: Nodes) -> None:
    """Create the application's database, its owner's rights, and the role with which haop reads its contents."""
    spec = nodes.spec
    with link_to(nodes, primary_of(nodes)) as link:
        link.execute("SET synchronous_commit = local")  # the synchronous standbys may not be running yet
        changes = roles.ensure_database(link, spec.database, spec.owner, nodes.secrets.monitor_user)
        roles.ensure_reader(link, nodes.secrets.reader_password)
    if changes:
        record(nodes.project, "change database", changes)


def primary_of(nodes: Nodes) -> str:
    """The name of the current primary.

    Raises:
        NoPrimary: there is none, or more than one.
    """
    observed = nodes.observe()
    if not observed.primary:
        raise no_primary_error(observed, "there is no longer a primary", "haop status")
    return observed.primary.name


def link_to(nodes: Nodes, primary: str) -> AbstractContextManager[BoundedConnection]:
    """A connection to the primary, with a timeout of a minute."""
    return connected(nodes.runtime.endpoint(primary), nodes.accounts.admin, answer_seconds=60)
