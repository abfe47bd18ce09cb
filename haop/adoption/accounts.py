"""The script of psql that sets the passwords of `.env`, and creates haop's roles and database, before a node runs.

The endpoint can then log in as soon as a node runs. Verifiers are in variables, not in the text.
"""

from collections.abc import Mapping, Sequence

from haop.adoption.facts import OldServer
from haop.agent import maintenance
from haop.application.adoption_record import Account
from haop.cluster import Cluster
from haop.model.authentication import ADMIN
from haop.postgres import roles as scram
from haop.postgres.connection import query

_DISABLE_LOGGING = (
    "SET log_statement = 'none'; SET log_min_error_statement = 'panic'; SET log_min_duration_statement = -1;"
)
_CREATE = "SELECT 'CREATE ROLE {0} SUPERUSER' WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = '{0}') \\gexec"


def script(
    cluster: Cluster, accounts: Sequence[Account], server: OldServer, known: Mapping[str, str]
) -> tuple[str, dict[str, str]]:
    """The script and its environment variables; `known` are passwords by role, whose MD5 hashes become SCRAM."""
    secrets, lines, variables = cluster.secrets, [_DISABLE_LOGGING], {}
    md5 = [role.name for role in server.roles if role.name in known and not scram.is_verifier(role.verifier or "")]
    changes = {name: (False, known[name]) for name in md5}
    changes |= {account.name: (account.made, secrets.values[account.password_key]) for account in accounts}
    for number, (name, (create, password)) in enumerate(changes.items()):
        variables[f"HAOP_VERIFIER_{number}"] = scram.verifier(password)
        quoted = name.replace('"', '""')
        lines.append(f"\\getenv verifier HAOP_VERIFIER_{number}")
        if create:
            lines.append(_CREATE.format("postgres"))
        rights = "LOGIN SUPERUSER CREATEDB CREATEROLE REPLICATION BYPASSRLS" if create else "LOGIN"
        lines.append(f"ALTER ROLE \"{quoted}\" {rights} PASSWORD :'verifier';")
    if secrets.admin_user == ADMIN:
        variables["HAOP_VERIFIER_ADMIN"] = scram.verifier(secrets.admin_password)
        lines += [_CREATE.format(ADMIN), "\\getenv verifier HAOP_VERIFIER_ADMIN"]
        lines.append(f"ALTER ROLE {ADMIN} LOGIN SUPERUSER PASSWORD :'verifier';")
    roles = {
        "owner": (cluster.project.spec.owner, secrets.database_password),
        "replication": (secrets.replication_user, secrets.replication_password),
        "rewind": (secrets.rewind_user, secrets.rewind_password),
        "monitor": (secrets.monitor_user, secrets.monitor_password),
    }
    settings = {"adopted": "on"}
    for purpose, (name, password) in roles.items():
        settings |= {purpose: name, f"{purpose}_verifier": scram.verifier(password)}
    lines += [query("maintenance"), "\\gexec", f"\\connect {maintenance.DATABASE}", _DISABLE_LOGGING]
    for key, value in settings.items():
        variables[f"HAOP_ROLES_{key.upper()}"] = value
        lines.append(f"\\getenv value HAOP_ROLES_{key.upper()}")
        lines.append(f"SELECT FROM set_config('haop.{key}', :'value', false);")
    return "\n".join([*lines, query("roles")]), variables
