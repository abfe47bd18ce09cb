"""`haop adopt --afresh`: an empty database, as a plain container has after `docker compose down --volumes`.

The cluster stays the same, and so do its backups: a restore can return to the time before.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from haop.adoption import placeholder_volume
from haop.adoption.container import connect_client
from haop.adoption.facts import OldContainer
from haop.application.adoption_record import AdoptionRecord
from haop.application.database_service import start as start_service
from haop.cluster import Cluster, sessions
from haop.errors import HaopError, Refused
from haop.model.hint import Hint
from haop.operations import status, up
from haop.postgres import roles
from haop.postgres.connection import BoundedConnection, query
from haop.project.audit import audited
from haop.state.core import replacement
from haop.system.progress import Progress

_KEPT = ("postgres", "template1")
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
    """The adoption, and the name of its service. Changes nothing.

    Raises:
        Refused: the service was not adopted in place.
    """
    state = AdoptionRecord.read(cluster.project.root)
    if not (state and state.override):
        hint = "drop and create the database in: haop psql --superuser"
        raise Refused("--afresh is for a Compose service that haop adopt has taken over", hint=hint)
    return state, state.override.service


def _running_service(cluster: Cluster, state: AdoptionRecord, progress: Progress) -> OldContainer:
    """The service's container, with the variables for the new database. The owner may have stopped the stack."""
    assert state.override
    start_service(cluster, progress)
    if not cluster.engine.observe().primary:
        up.up(cluster, progress)
    with connect_client() as docker:
        found = docker.of_service(state.override)
        if not found or not (container := docker.find(found["Id"])).running or not container.managed_by_haop:
            raise HaopError(f"{state.override.service} does not lead to the cluster", hint="see why: haop status")
    return container


def execute(cluster: Cluster, state: AdoptionRecord, progress: Progress) -> status.Assessment:
    """Drop the application's databases and roles, then do what the image does at its first start.

    Raises:
        HaopError: a step failed; the same command begins again.
    """
    service = _running_service(cluster, state, progress)
    secrets = cluster.secrets
    own = ["postgres", service.login, secrets.replication_user, secrets.rewind_user, secrets.monitor_user]
    with audited(cluster.project, "adopt --afresh"):
        with _incomplete_on_error(), progress.step("drop the databases and roles"):
            with sessions.on_primary(cluster) as link:
                _run_each(link, query("adoption/empty_server"))
            for name in _KEPT:
                with sessions.on_primary(cluster, name) as link:
                    _run_each(link, query("adoption/empty_database"))
                    for statement in ("REASSIGN OWNED BY %I TO postgres", "DROP OWNED BY %I"):
                        _run_each(link, _OTHER_ROLES, statement, own)
            with sessions.on_primary(cluster) as link:
                _run_each(link, _OTHER_ROLES, "DROP ROLE %I", own)
        with _incomplete_on_error(), progress.step(f"create the database {service.database}, run the init scripts"):
            with sessions.on_primary(cluster) as link:
                if service.password:  # either may be new
                    roles.ensure_superuser(link, service.login, service.password)
                if service.database not in _KEPT:
                    _run_each(link, _CREATE, service.database, service.login)
            _run_init_scripts(cluster.project.stack, service)
        placeholder_volume.mark(cluster, state)
        replacement.begin(cluster.project, "adopt --afresh")
        return up.up(cluster, progress)


@contextmanager
def _incomplete_on_error() -> Iterator[None]:
    """The server runs, so there is nothing to start; but the application has no database that it could use."""
    try:
        yield
    except Exception as error:
        error.add_note("the database is down (not created completely); remove the cause, then: haop adopt --afresh")
        raise


def _run_each(link: BoundedConnection, statements: str, *parameters: object) -> None:
    for (statement,) in link.execute(statements, parameters or None).fetchall():
        link.execute(statement)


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
