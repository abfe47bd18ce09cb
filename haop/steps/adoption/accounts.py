"""Builds the psql script that sets the passwords of `.env` and creates haop's roles and database in an adoption.

It runs before the first node does, so that the endpoint can log in at once. The script is constant: names and
verifiers are in environment variables.
"""

import json
from collections.abc import Mapping, Sequence

from haop.application.adoption_record import Account
from haop.clients.postgres import roles
from haop.clients.postgres.connection import query
from haop.core.cluster import Cluster
from haop.model.authentication import ADMIN
from haop.steps.adoption.facts import OldServer


def script(
    cluster: Cluster, accounts: Sequence[Account], server: OldServer, known: Mapping[str, str]
) -> tuple[str, dict[str, str]]:
    """Return the psql script that sets up the roles of an adopted server, and the script's environment variables.

    `known` are passwords by role, whose MD5 hashes become SCRAM.
    """
    values = {"HAOP_ACCOUNTS": _logins(cluster, accounts, server, known), "HAOP_ROLE_SETTINGS": _role_settings(cluster)}
    # A database in SQL_ASCII rejects JSON's escapes.
    variables = {name: json.dumps(value, ensure_ascii=False) for name, value in values.items()}
    steps = (
        query("steps/adoption/accounts"),
        query("maintenance"),
        "\\gexec",
        query("steps/adoption/role_settings"),
        query("roles"),
    )
    return "\n".join(steps), variables


def _logins(
    cluster: Cluster, accounts: Sequence[Account], server: OldServer, known: Mapping[str, str]
) -> list[dict[str, str]]:
    """Return the roles that get a password, as `sql/accounts.sql` takes them."""
    secrets = cluster.secrets
    md5 = [role.name for role in server.roles if role.name in known and not roles.is_verifier(role.verifier or "")]
    logins = {name: ("existing", known[name]) for name in md5}
    for account in accounts:
        logins[account.name] = "superuser" if account.made else "existing", secrets.values[account.password_key]
    if secrets.admin_user == ADMIN:
        logins[ADMIN] = "admin", secrets.admin_password
    return [
        {"name": name, "kind": kind, "verifier": roles.verifier(password)} for name, (kind, password) in logins.items()
    ]


def _role_settings(cluster: Cluster) -> dict[str, str]:
    """Return the session settings from which `roles.sql` creates haop's roles, without the prefix `haop.`."""
    secrets = cluster.secrets
    credentials = {
        "owner": (cluster.project.spec.owner, secrets.database_password),
        "replication": (secrets.replication_user, secrets.replication_password),
        "rewind": (secrets.rewind_user, secrets.rewind_password),
        "monitor": (secrets.monitor_user, secrets.monitor_password),
    }
    settings = {"adopted": "on"}
    for purpose, (name, password) in credentials.items():
        settings |= {purpose: name, f"{purpose}_verifier": roles.verifier(password)}
    return settings
