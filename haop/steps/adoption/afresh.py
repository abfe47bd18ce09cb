"""`haop adopt --afresh`: an empty database, as a plain container has after `docker compose down --volumes`.

The cluster stays the same, and so do its backups: a restore can return to the time before.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from haop.application import database_service
from haop.application.adoption_record import AdoptionRecord
from haop.clients.postgres import roles
from haop.clients.postgres.connection import BoundedConnection, query
from haop.core.cluster import Cluster, sessions
from haop.core.operations import status, up
from haop.core.project.audit import audited
from haop.core.state.records import replacement
from haop.errors import HaopError, Refused
from haop.model.hint import Hint
from haop.steps.adoption import placeholder_volume
from haop.steps.adoption.container import connect_client
from haop.steps.adoption.facts import OldContainer
from haop.system.progress import Progress

_KEPT_DATABASES = ("postgres", "template1")
_OTHER_ROLES = """SELECT format(%s, rolname) FROM pg_roles
    WHERE oid <> 10 AND rolname !~ '^(pg|haop)_' AND rolname <> ALL (%s) ORDER BY rolname"""  # 10: that of initdb
_CREATE = "SELECT format('CREATE DATABASE %%I OWNER %%I', %s::text, %s::text)"
_RUN_SCRIPTS = """set -e
set -- /docker-entrypoint-initdb.d/*
[ -e "$1" ] || exit 0
export HAOP_CURRENT=/dev/null PGDATA="$(mktemp -d)"
trap 'rm -r "$PGDATA"' EXIT
printf %s "$HAOP_PASSWORD" >"$PGDATA/password"
POSTGRES_PASSWORD_FILE=$PGDATA/password bash -c "$HAOP_SCRIPT" init_scripts.sh "$@"
"""


def plan(cluster: Cluster) -> tuple[AdoptionRecord, str]:
    """Check that `haop adopt --afresh` applies, and return the stored adoption record and the service's name.

    Changes nothing.

    Raises:
        Refused: the service was not adopted in place.
    """
    record = AdoptionRecord.read(cluster.project.root)
    if not (record and record.override):
        hint = "drop and create the database in: haop psql --superuser"
        raise Refused("--afresh is for a Compose service that haop adopt has taken over", hint=hint)
    return record, record.override.service


def _running_service(cluster: Cluster, record: AdoptionRecord, progress: Progress) -> OldContainer:
    """Start the adopted service and the cluster if they are stopped, and return the service's container.

    The container has the variables for the new database.
    """
    assert record.override
    database_service.start(cluster, progress)
    if not cluster.engine.observe().primary:
        up.up(cluster, progress)
    with connect_client() as docker:
        found = docker.of_service(record.override)
        if not found or not (container := docker.find(found["Id"])).running or not container.managed_by_haop:
            raise HaopError(f"{record.override.service} does not lead to the cluster", hint="see why: haop status")
    return container


def execute(cluster: Cluster, record: AdoptionRecord, progress: Progress) -> status.Assessment:
    """Drop the application's databases and roles, then do what the image does at its first start.

    Raises:
        HaopError: a step failed; the same command begins again.
    """
    service = _running_service(cluster, record, progress)
    secrets = cluster.secrets
    kept_roles = ["postgres", service.login, secrets.replication_user, secrets.rewind_user, secrets.monitor_user]
    with audited(cluster.project, "adopt --afresh"):
        with _incomplete_on_error(), progress.step("drop the databases and roles"):
            with sessions.on_primary(cluster) as connection:
                _run_generated_statements(connection, query("steps/adoption/empty_server"))
            for name in _KEPT_DATABASES:
                with sessions.on_primary(cluster, name) as connection:
                    _run_generated_statements(connection, query("steps/adoption/empty_database"))
                    for statement in ("REASSIGN OWNED BY %I TO postgres", "DROP OWNED BY %I"):
                        _run_generated_statements(connection, _OTHER_ROLES, statement, kept_roles)
            with sessions.on_primary(cluster) as connection:
                _run_generated_statements(connection, _OTHER_ROLES, "DROP ROLE %I", kept_roles)
        with _incomplete_on_error(), progress.step(f"create the database {service.database}, run the init scripts"):
            with sessions.on_primary(cluster) as connection:
                if service.password:  # either may be new
                    roles.ensure_superuser(connection, service.login, service.password)
                if service.database not in _KEPT_DATABASES:
                    _run_generated_statements(connection, _CREATE, service.database, service.login)
            _run_init_scripts(cluster.project.stack, service)
        placeholder_volume.mark(cluster, record)
        replacement.begin(cluster.project, "adopt --afresh")
        return up.up(cluster, progress)


@contextmanager
def _incomplete_on_error() -> Iterator[None]:
    """Add a note to an error of the block that the database is incomplete.

    The server runs, so there is nothing to start; but the application has no database that it could use.
    """
    try:
        yield
    except Exception as error:
        error.add_note("the database is down (not created completely); remove the cause, then: haop adopt --afresh")
        raise


def _run_generated_statements(connection: BoundedConnection, statements: str, *parameters: object) -> None:
    for (statement,) in connection.execute(statements, parameters or None).fetchall():
        connection.execute(statement)


def _run_init_scripts(stack: Path, service: OldContainer) -> None:
    variables = {"POSTGRES_USER": service.login, "POSTGRES_DB": service.database, "HAOP_PASSWORD": service.password}
    variables["HAOP_SCRIPT"] = (stack / "init_scripts.sh").read_text(encoding="utf-8")
    try:
        with connect_client() as docker:
            docker.run_shell(service, _RUN_SCRIPTS, variables)
    except HaopError as error:
        reason = error.reason
        raise HaopError(
            f"an init script failed: {reason}", hint=Hint("correct it, then: haop adopt --afresh", "adopt")
        ) from error
