"""`haop psql`: the node, database and role that its options mean."""

from collections.abc import Sequence
from dataclasses import dataclass

from haop.addons.connect import psql
from haop.core.cluster import Cluster
from haop.errors import Refused
from haop.model.config.container import NODE
from haop.model.hint import Hint
from haop.model.settings import SUPERUSER


@dataclass(frozen=True, slots=True)
class Login:
    """The node, role, database and arguments of a psql session."""

    node: str
    arguments: Sequence[str]  # for psql
    is_superuser: bool
    role: str
    database: str


def choose(
    cluster: Cluster,
    node: str | None,
    database: str | None,
    username: str | None,
    *,
    primary: bool,
    standby: bool,
    superuser: bool,
    lists: bool,
) -> Login:
    """Resolve the options; `lists` is psql's --list.

    Raises:
        Refused: the options contradict each other, or there is no such node.
        NoPrimary: there is no primary, or two.
    """
    spec = cluster.project.spec
    names = {"postgres", *(each.name for each in spec.all_databases)}
    if node in names - {each.name for each in spec.nodes} and not database:  # psql DBNAME
        node, database = None, node
    if sum((node is not None, primary, standby)) > 1:
        raise Refused("give only one of: a node, --primary, --standby")
    if spec.container:
        if standby:
            raise Refused(spec.container.needs_cluster("--standby"))
        if superuser and username:
            raise Refused("give only one of: --superuser, -U")
        database, user = spec.database_and_role(database, username)
        return Login(cluster.require_node(node or NODE), [f"--dbname={database}"], superuser, user, database)
    if superuser and username not in {None, SUPERUSER}:
        raise Refused(f"--superuser is the role {SUPERUSER}, not {username}", hint="omit --superuser or -U")
    role = psql.NodeRole.STANDBY if standby else psql.NodeRole.PRIMARY
    chosen = cluster.require_node(node) if node else psql.choose(cluster, role)
    default_database, user = spec.database_and_role(database, username)
    # With --list, psql would connect to the database postgres, which is closed to the owner.
    if lists or default_database != spec.database:
        database = default_database
    if user in spec.roles and not superuser:
        username = user
    as_superuser = superuser or username == SUPERUSER
    if username == SUPERUSER:  # haop may log in as a superuser of its own, which takes that role
        username = None
    arguments = [f"--{name}={value}" for name, value in (("dbname", database), ("username", username)) if value]
    return Login(chosen, arguments, as_superuser, user, default_database)


def rights_hint(cluster: Cluster, role: str, database: str) -> str:
    """What to do if the server refuses that role something."""
    spec = cluster.project.spec
    if not spec.deployment.manages_nodes:
        return "if it lacks a password, set PGPASSWORD; if permission is denied, use --superuser"
    if role == spec.owner:
        return "if permission is denied, add --superuser"
    if role not in spec.roles:
        return f"haop has only the passwords of {', '.join((spec.owner, *spec.roles))}"
    if role not in cluster.accounts.known_passwords:
        return Hint(f"write {spec.password_key(role)} into .env, then: haop up", "up")
    return f'it has only the rights that you grant, such as: GRANT CONNECT ON DATABASE "{database}" TO "{role}"'
