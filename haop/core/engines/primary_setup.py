"""Sets up a primary: haop's roles, the application's database, and a changed password of the superuser."""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import replace
from itertools import product

from haop.agent import maintenance
from haop.clients.postgres import replication, roles
from haop.clients.postgres.connection import BoundedConnection, Login, connected, query
from haop.core.engines.nodes import Nodes, observe_after_stall
from haop.core.project import Project, Secrets, retired_passwords
from haop.core.project.audit import record
from haop.core.runtimes.base import Runtime
from haop.core.state.records.passwords import SUPERUSER_PASSWORDS
from haop.errors import ConnectionFailed, DeadlineExceeded
from haop.model.authentication import StartupResponse
from haop.model.settings import SUPERUSER
from haop.model.status import FULL, Unreachable, no_primary_error
from haop.system.waiting import wait_until

_RELOAD_SECONDS = 5.0


@contextmanager
def maintenance_session(nodes: Nodes, primary: str) -> Iterator[BoundedConnection]:
    """Open a session in haop's own database, which is created if it is missing. Its commits wait for no standby."""
    with connect_to_primary(nodes, primary) as connection:
        connection.execute("SET synchronous_commit = local")
        roles.ensure_maintenance_database(connection)
        if connection.info.dbname != maintenance.DATABASE:
            connection.close()  # or it would be used again
    with connect_to_primary(nodes, primary) as connection:
        connection.execute("SET synchronous_commit = local")
        yield connection


def end_fallback_sessions(nodes: Nodes) -> None:
    """Make lasting sessions that are older than haop's own database reconnect to it."""
    nodes.sessions.close_idle()  # this command's own may be as old
    for node in nodes.observe().reachable:
        with suppress(ConnectionFailed), nodes.connected(node.name) as connection:
            connection.execute(query("fallback_sessions"))


def make_roles(nodes: Nodes, connection: BoundedConnection) -> None:
    """Create missing roles, and remove limits that would stop haop's own from connecting."""
    secrets, spec = nodes.secrets, nodes.spec
    roles.ensure_roles(
        connection,
        {
            "owner": (spec.owner, secrets.database_password),
            "replication": (secrets.replication_user, secrets.replication_password),
            "rewind": (secrets.rewind_user, secrets.rewind_password),
            "monitor": (secrets.monitor_user, secrets.monitor_password),
        },
        adopted=spec.application.is_adopted,
    )
    if spec.copies_slots or spec.advances_archive_slot:
        roles.allow_slot_functions(connection, secrets.replication_user)
    if freed := roles.remove_login_limits(connection, secrets.replication_user, nodes.accounts.own_roles):
        record(nodes.project, "change roles", "; ".join(freed))


def set_passwords(nodes: Nodes, connection: BoundedConnection) -> None:
    """Set changed passwords of `.env`, except the superuser's; that of an adopted application is its feature's."""
    secrets = nodes.secrets
    owner = retired_passwords.without_retired(nodes.project, {nodes.spec.owner: secrets.database_password})
    changed = roles.ensure_passwords(
        connection,
        {
            **({} if nodes.spec.application.service else owner),
            secrets.replication_user: secrets.replication_password,
            secrets.rewind_user: secrets.rewind_password,
            secrets.monitor_user: secrets.monitor_password,
            roles.READER: secrets.reader_password,
        },
    )
    if changed:
        record(nodes.project, "change passwords", ", ".join(changed))


def make_database(nodes: Nodes) -> None:
    """Create the application's database, its owner's rights, and the role with which haop reads its contents."""
    spec = nodes.spec
    with connect_to_primary(nodes, primary_of(nodes)) as connection:
        connection.execute("SET synchronous_commit = local")  # the synchronous standbys may not be running yet
        changes = roles.ensure_database(connection, spec.database, spec.owner, nodes.secrets.monitor_user)
        roles.ensure_reader(connection, nodes.secrets.reader_password)
    if changes:
        record(nodes.project, "change database", changes)


def primary_of(nodes: Nodes) -> str:
    """Return the name of the current primary.

    Raises:
        NoPrimary: there is none, or more than one.
    """
    observed = observe_after_stall(nodes.observe)
    if not observed.primary:
        raise no_primary_error(observed, "there is no longer a primary", "haop status")
    return observed.primary.name


def connect_to_primary(nodes: Nodes, primary: str) -> AbstractContextManager[BoundedConnection]:
    """Return a connection to the primary, with a timeout of a minute."""
    return nodes.sessions.borrowed(nodes.runtime.endpoint(primary), nodes.accounts.admin, answer_seconds=60)


def restore_access(nodes: Nodes) -> bool:
    """If the primary rejects the superuser's password of `.env`, set it. Returns whether it did.

    haop logs in with a previous password; on Compose else with a certificate. Standbys get the password by
    replication; to connect, they may need the other passwords first.
    """
    wanted, admin = nodes.secrets.admin_password, nodes.accounts.admin
    known = [password for password in _known_passwords(nodes.project) if password != wanted]
    if not (known or nodes.spec.deployment.has_service_network):
        return False
    observed = nodes.observe()
    refusing = [node for node in observed.nodes if isinstance(node, Unreachable) and node.refuses and node.code != FULL]
    if any(_set_password(nodes, node, replace(admin, password=each), known) for node, each in product(refusing, known)):
        return True
    # libpq reports no SQLSTATE for a login, and the message may be in any language.
    is_locked_out = not observed.primaries and any(StartupResponse(node.code).accepts_clients for node in refusing)
    return is_locked_out and _reset_password(nodes, refusing)


def _set_password(nodes: Nodes, node: Unreachable, login: Login, known: Sequence[str] = ()) -> bool:
    """Set the superuser's password of `.env` on a node; return False if it rejects the login, or is a standby."""
    wanted = nodes.secrets.admin_password
    with suppress(ConnectionFailed), connected(node.endpoint, login) as connection:
        if not replication.in_recovery(connection):
            _remember(nodes.project, wanted, *known)  # if haop is killed here, one of them is valid
            connection.execute("SET synchronous_commit = local")  # the standbys may be locked out, too
            roles.ensure_superuser(connection, nodes.secrets.admin_user, wanted)
            record(nodes.project, "change passwords", nodes.secrets.admin_user)
            return True
    return False


def _reset_password(nodes: Nodes, refusing: Sequence[Unreachable]) -> bool:
    with certified_login(nodes.project, nodes.runtime, nodes.accounts.admin) as login, suppress(DeadlineExceeded):
        if login:
            return wait_until(
                lambda: any(_set_password(nodes, node, login) for node in refusing),
                deadline=_RELOAD_SECONDS,
                waiting_for="the primary to accept the certificate",
            )
    return False


@contextmanager
def certified_login(project: Project, runtime: Runtime, admin: Login) -> Iterator[Login | None]:
    """Yield a temporary superuser login by certificate; None without the nodes' files or their authority's key."""
    from haop.core.project import certificates  # noqa: PLC0415 - takes 30 ms

    tls = project.authority
    if not (project.spec.deployment.has_service_network and project.uses_folder and (tls / "ca.key").exists()):
        yield None
        return
    # Older data lack haop's own superuser.
    login = replace(admin, user=SUPERUSER, database="template1", certificate=tls / f"{SUPERUSER}.crt")
    with ExitStack() as undo:
        for suffix in (".crt", ".key"):
            undo.callback((tls / f"{SUPERUSER}{suffix}").unlink, missing_ok=True)
        certificates.issue_client(tls, SUPERUSER)
        is_admitted = undo.enter_context(runtime.first_in_hba(f"hostssl template1 {SUPERUSER} all cert"))
        yield login if is_admitted else None


def previous_password(nodes: Nodes, node: Unreachable) -> str | None:
    """Return the previous superuser password that a node accepts; None if it accepts none of the recorded ones."""
    for password in _known_passwords(nodes.project):
        with suppress(ConnectionFailed), connected(node.endpoint, replace(nodes.accounts.admin, password=password)):
            return password
    return None


def remember(project: Project, secrets: Secrets) -> None:
    """Record that the servers accept the superuser password of `.env`: the next password change logs in with it."""
    _remember(project, secrets.admin_password)


def _known_passwords(project: Project) -> tuple[str, ...]:
    """Return the superuser's last valid password; during a change, preceded by the new one."""
    text = SUPERUSER_PASSWORDS.read(project)
    return () if text is None else tuple(text.split("\n"))


def _remember(project: Project, *passwords: str) -> None:
    """Write the passwords atomically, readable only by the owner of the project."""
    if _known_passwords(project) != passwords:
        SUPERUSER_PASSWORDS.write(project, "\n".join(passwords))
