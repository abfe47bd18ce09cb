"""Set changed passwords of `.env` on the running servers."""

from haop.engines import passwords, primary_setup
from haop.engines.streaming.members import Members
from haop.postgres import replication
from haop.postgres.connection import BoundedConnection, connected
from haop.postgres.primary_conninfo import followed_by


def converge_passwords(members: Members, primary: BoundedConnection) -> None:
    """Set changed passwords on the primary, and give them to every running node."""
    own = members.secrets
    primary_setup.set_passwords(members, primary)
    members.runtime.refresh([node.name for node in members.spec.nodes])
    for standby in members.observe().standbys:
        with connected(standby.endpoint, members.accounts.admin) as link:
            if upstream := followed_by(replication.upstream(link), own.replication_user):
                replication.follow(link, upstream, members.spec.node(standby.name).slot)
    passwords.remember(members.project, own)
