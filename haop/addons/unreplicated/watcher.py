"""Over several hosts: the settings with which a watcher restores autovacuum's counters after a promotion."""

from pathlib import Path
from typing import Any

from haop.agent.statistics import Settings
from haop.clients.postgres.connection import Login, query
from haop.core.project import Secrets
from haop.model import settings as session
from haop.model.config.hosts import HostSpec
from haop.model.config.spec import ClusterSpec


def settings(spec: ClusterSpec, host: HostSpec, secrets: Secrets) -> dict[str, Any]:
    """Return the part `statistics` of a host's watch.json.

    Only a host with a node gets the superuser's password: it has it anyway.
    """
    login = Login(user=secrets.admin_user, password=secrets.admin_password, ca=Path("/etc/haop/ca.crt"))
    common = {**login.parameters(), "options": session.libpq_options(session.superuser_settings(spec.postgres))}
    own = Settings(
        logins={
            node.name: {**common, "host": host.address, "port": node.port}
            for node in spec.nodes
            if node.host == host.name
        },
        databases=str(query("addons/unreplicated/databases")),
        uncounted=str(query("addons/unreplicated/uncounted")),
    )
    return {"statistics": own} if own["logins"] else {}
