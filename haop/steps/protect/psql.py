"""`haop psql` in a protected container: its own psql over its socket, as with `docker exec`, on any data.

The session logs in as the requested role. A superuser that only took that role would be one `RESET ROLE` away for any
function in the database.
"""

import os
import sys
from collections.abc import Callable, Sequence
from typing import IO

from haop.core.cluster import Cluster
from haop.model import settings
from haop.model.status import no_primary_error
from haop.steps.protect.runtime import ContainerRuntime
from haop.steps.protect.server import is_running
from haop.system.programs import run_in_terminal

_PSQL = """
line() { sed -n "$1p" "$PGDATA/postmaster.pid" 2>/dev/null; }
unset PGHOSTADDR PGSERVICE
PGPORT=$(line 4) PGHOST=$(line 5) PGAPPNAME='haop psql' PSQL_HISTORY=/dev/null exec psql "$@"
"""


def psql(
    cluster: Cluster,
    role: str,
    arguments: Sequence[str],
    *,
    superuser: bool,
    stdin: IO[bytes] | None = None,
    on_stderr: Callable[[bytes], None] | None = None,
) -> int:
    """Run psql in the container, as `role` or as its superuser, and return psql's exit code.

    Raises:
        NoPrimary: the container does not run.
    """
    assert isinstance(cluster.runtime, ContainerRuntime)
    spec, server = cluster.project.spec, cluster.runtime.server
    if not is_running(server.inspect()):
        raise no_primary_error(cluster.engine.observe(), f"{spec.container} does not run", "haop status")
    inside = server.client()
    found, session = inside.container, {}
    password = os.environ.get("PGPASSWORD") or (found.password if role == found.login else "")
    if superuser:
        # New objects belong to the user's own superuser, also if only haop's can log in.
        role, owner = inside.sql("SELECT session_user; SELECT pg_get_userbyid(10)").splitlines()
        password = cluster.secrets.admin_password if role == cluster.secrets.admin_user else found.password
        session = {**settings.psql_settings(superuser=True), "role": owner}
    variables = {"PGUSER": role, "PGPASSWORD": password, "PGDATABASE": spec.database}
    variables["PGOPTIONS"] = settings.libpq_options(session)
    options = ["-it" if (stdin or sys.stdin).isatty() and sys.stdout.isatty() else "-i", f"--user={found.server_user}"]
    options += [f"--env={name}" for name in variables]
    argv = ("docker", "exec", *options, found.id, "sh", "-c", _PSQL, "psql", *arguments)
    return run_in_terminal(argv, environment={**os.environ, **variables}, stdin=stdin, on_stderr=on_stderr)
