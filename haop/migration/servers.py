"""The steps that need a running server. No number covers them, because a restore can bring older data back.

`sql/summarize_wal.sql` is the step for a protected container, whose set-up runs it in its own session. Missing roles, a
missing database `haop_maintenance`, and outdated certificates or containers need no step: `haop up` provides them for
any server.
"""

import secrets
from contextlib import suppress
from dataclasses import replace
from functools import partial

from haop.application.adoption_record import AdoptionRecord
from haop.clients.postgres import replication, roles
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.core.operations.apply import save_edits
from haop.core.project import ENV, Edit, env_file
from haop.core.project.audit import record
from haop.errors import ConnectionFailed
from haop.model.authentication import ADMIN, ADMIN_KEY
from haop.model.service import State
from haop.steps.adoption.passwords import application_passwords


def add_own_superuser(cluster: Cluster) -> Cluster:
    """Create haop's own superuser if haop shares postgres with the application, and return the updated cluster.

    An earlier release logs in as postgres, even if that role is the application's.
    """
    if cluster.secrets.admin_user == ADMIN or not (adoption := AdoptionRecord.read(cluster.project.root)):
        return cluster
    if not (adoption.override and adoption.done) or any(account.made for account in adoption.accounts):
        return cluster
    names = (node.name for node in cluster.project.spec.nodes)
    running = [name for name in names if cluster.runtime.state(name).state is State.RUNNING]
    admin_password = secrets.token_urlsafe(24)

    def create(password: str) -> bool:
        login = replace(cluster.accounts.admin, password=password)
        for node in running:
            with suppress(ConnectionFailed), connected(cluster.runtime.endpoint(node), login) as connection:
                if not replication.in_recovery(connection):
                    connection.execute("SET synchronous_commit = local")
                    roles.ensure_superuser(connection, ADMIN, admin_password)
                    return True
        return False

    if not running or not (
        create(cluster.secrets.postgres_password) or any(map(create, application_passwords(cluster)))
    ):
        return cluster
    cluster = save_edits(cluster.edited(Edit(ENV, partial(env_file.with_values, changes={ADMIN_KEY: admin_password}))))
    record(cluster.project, "change roles", f"created {ADMIN}, which haop logs in as; its password is in {ENV}")
    return cluster
