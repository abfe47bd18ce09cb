"""The part of `haop up` that creates the further roles and databases of `haop.toml`, and the extensions.

It drops nothing, and changes neither the attributes of a role nor the owner or the privileges of a database that exist.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import PurePosixPath

from haop.agent import maintenance
from haop.clients.postgres import declared, replication, roles
from haop.clients.postgres.connection import BoundedConnection, connected
from haop.core.cluster import Cluster
from haop.core.engines.nodes import observe_after_stall
from haop.core.project import CONFIG, ENV, retired_passwords
from haop.core.project.audit import record
from haop.errors import BadConfiguration, ConnectionFailed, DeadlineExceeded, HaopError, Refused
from haop.model.config.databases import DatabaseSpec
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.config.table import did_you_mean
from haop.model.hint import Hint
from haop.model.service import Endpoint
from haop.model.status import ClusterStatus, no_primary_error
from haop.system.progress import Progress
from haop.system.waiting import wait_until

# Their libraries must be loaded at the server's start. Some are created without an error all the same, and fail later.
_PRELOADED = frozenset({
    "citus", "pg_cron", "pg_qualstats", "pg_squeeze", "pg_stat_kcache", "pg_stat_monitor", "pg_stat_statements",
    "pg_wait_sampling", "pgaudit", "pglogical", "timescaledb",
})  # fmt: skip
_LIBRARIES = "shared_preload_libraries"
_ANSWER_SECONDS, _REPLAY_SECONDS = 120.0, 15.0


def check(cluster: Cluster) -> None:
    """Check that each declared role has a password and is not one of haop's own, without asking a server.

    No password is generated: the role may exist, and have clients.

    Raises:
        BadConfiguration: a role has no password in `.env`, or is one of haop's own.
    """
    secrets = cluster.secrets
    for role in cluster.project.spec.roles:
        if role in {secrets.replication_user, secrets.rewind_user, secrets.monitor_user}:
            message = f"{CONFIG} declares the role '{role}', which is one of haop's own: see the *_USER keys in {ENV}"
            raise BadConfiguration(message, hint=f"choose another name in {CONFIG}")
    cluster.accounts.passwords(cluster.project.spec.roles)


def converge(cluster: Cluster, progress: Progress) -> None:
    """Create the declared roles, databases and extensions that the primary lacks, after setting changed passwords.

    Raises:
        Refused: the servers contradict a declaration; nothing was created.
        HaopError: the server refused a statement.
    """
    spec = cluster.project.spec
    if not (spec.roles or spec.databases or spec.extensions):
        return
    observed = observe_after_stall(cluster.engine.observe)
    if not observed.primary:
        raise no_primary_error(observed, "there is no longer a primary", "haop status")
    primary = observed.primary.endpoint
    with progress.step(f"set up the roles, databases and extensions of {CONFIG}"):
        with _session(cluster, primary, maintenance.DATABASE) as session:
            _set_passwords(cluster, session)
            _require_owners(spec, session)
            _require_extensions(spec, session)
            _create_roles(cluster, session)
            _create_databases(cluster, session)
        for database in spec.all_databases:
            if database.extensions:
                _create_extensions(cluster, primary, database)
        _await_replay(cluster, primary, observed)


@contextmanager
def _session(cluster: Cluster, primary: Endpoint, database: str, **settings: str) -> Iterator[BoundedConnection]:
    admin = cluster.accounts.admin
    admin = replace(admin, database=database, session={**admin.session, **settings})
    try:
        with connected(primary, admin, answer_seconds=_ANSWER_SECONDS) as session:
            session.execute("SET search_path = pg_catalog; SET synchronous_commit = local")  # a standby may be missing
            yield session
    except ConnectionFailed as error:
        hint = Hint("remove the cause, then: haop up; the details: haop logs", "up")
        raise HaopError(f"cannot set up what {CONFIG} declares: {error.message}", hint=hint) from error


def _set_passwords(cluster: Cluster, session: BoundedConnection) -> None:
    """Give the existing declared roles their passwords of `.env`; refuse to change a superuser's.

    This precedes every other refusal: a staging cluster must not keep the passwords of production.
    """
    powerful, passwords = declared.roles(session), cluster.accounts.passwords(cluster.project.spec.roles)
    passwords = retired_passwords.without_retired(cluster.project, passwords)
    ordinary = {role: password for role, password in passwords.items() if not powerful.get(role)}
    if changed := roles.ensure_passwords(session, ordinary):
        record(cluster.project, "change passwords", ", ".join(changed))
    if role := next(iter(roles.differing_passwords(session, passwords)), None):
        key = cluster.project.spec.password_key(role)
        raise Refused(
            f"the role {role} exists, and has a superuser's rights: haop does not change its password",
            hint=f"write its password into {ENV}, as {key}; or declare another role",
        )


def _require_owners(spec: ClusterSpec, session: BoundedConnection) -> None:
    """Refuse if a declared database exists with another owner.

    A new owner could lock out the clients of the former one.
    """
    owners = declared.database_owners(session)
    for database in spec.databases:
        if (owner := owners.get(database.name, database.owner)) != database.owner:
            raise Refused(
                f"the database {database.name} exists, and belongs to {owner}, not to {database.owner}",
                hint=Hint(
                    f"correct or remove it in {CONFIG}; or declare only the role, under [[roles]], run haop up, "
                    f'and in haop psql --superuser: ALTER DATABASE "{database.name}" OWNER TO "{database.owner}"',
                    "up",
                ),
            )


def _require_extensions(spec: ClusterSpec, session: BoundedConnection) -> None:
    wanted = dict.fromkeys(name for database in spec.all_databases for name in database.extensions)
    available, loaded = declared.available_extensions(session), _libraries(declared.preloaded_libraries(session))
    if name := next((name for name in wanted if name not in available), None):
        where, remedy = f"PostgreSQL {spec.postgres} on this machine", "install its package"
        if spec.deployment.in_containers:
            where, remedy = f"the image {node_image(spec)}", "set image under [compose] to one that has it"
        raise Refused(
            f"{where} has no extension '{name}'{did_you_mean(name, available)}",
            hint=Hint(f"correct the name in {CONFIG}, or {remedy}; then: haop up --yes", "up"),
        )
    if lacking := [name for name in wanted if name in _PRELOADED and name not in loaded]:
        configured = _libraries(spec.parameters.get(_LIBRARIES, ""))
        hint = Hint("restart one node after the other: haop up --yes", "up")
        if not set(lacking) <= set(configured):
            value = ",".join(dict.fromkeys((*(configured or loaded), *lacking)))
            hint = Hint(
                f'set {_LIBRARIES} = "{value}" under [postgres.parameters] in {CONFIG}; then: haop up --yes', "up"
            )
        raise Refused(f"the servers have started without {', '.join(lacking)} in {_LIBRARIES}", hint=hint)


def _libraries(setting: str) -> list[str]:
    """Return the names in a list of libraries.

    >>> _libraries('auto_explain, "$libdir/pg_cron.so"'), _libraries("")
    (['auto_explain', 'pg_cron'], [])
    """
    return [PurePosixPath(name).stem for part in setting.split(",") if (name := part.strip(' "'))]


def _create_roles(cluster: Cluster, session: BoundedConnection) -> None:
    existing = declared.roles(session)
    if missing := [role for role in cluster.project.spec.roles if role not in existing]:
        for role in missing:
            declared.create_role(session, role)
        roles.ensure_passwords(session, cluster.accounts.passwords(missing))
        record(cluster.project, "change roles", f"created {', '.join(missing)}")


def _create_databases(cluster: Cluster, session: BoundedConnection) -> None:
    for database in cluster.project.spec.databases:
        if change := roles.ensure_database(session, database.name, database.owner, cluster.secrets.monitor_user):
            record(cluster.project, "change database", change)
    roles.ensure_reader(session, cluster.secrets.reader_password)


def _create_extensions(cluster: Cluster, primary: Endpoint, database: DatabaseSpec) -> None:
    default_path = cluster.project.spec.parameters.get("search_path", '"$user", public')
    with _session(cluster, primary, database.name, search_path=declared.EXTENSION_PATH) as session:
        for name in declared.missing_extensions(session, database.extensions):
            declared.create_extension(session, name, default_path)
            record(cluster.project, "change database", f"created extension {name} in {database.name}")


def _await_replay(cluster: Cluster, primary: Endpoint, observed: ClusterStatus) -> None:
    """Wait briefly until the standbys have replayed the new objects. The status reports a standby that is behind."""
    with _session(cluster, primary, maintenance.DATABASE) as session:
        token = replication.write_token(session, "haop up")

    def has_replayed(standby: Endpoint) -> bool:
        with connected(standby, cluster.accounts.admin) as session:
            return replication.has_replayed(session, token)

    standbys = [node.endpoint for node in observed.replaying if observed.streams(node.name)]
    with suppress(ConnectionFailed, DeadlineExceeded):
        wait_until(lambda: all(map(has_replayed, standbys)), deadline=_REPLAY_SECONDS, waiting_for="the standbys")
