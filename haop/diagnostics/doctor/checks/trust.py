"""Checks of excessive rights, on the project folder and in the database; and of certificates."""

import re
import shlex
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from haop.addons.pooler import feature as pooler
from haop.agent import maintenance
from haop.core.cluster import limits
from haop.diagnostics.doctor.check import Group, Results, checking, info, warning
from haop.diagnostics.doctor.facts import Facts
from haop.model.diagnosis import ServerFacts
from haop.model.finding import Gap, Severity
from haop.model.hint import Hint, quote_identifier, superuser_sql
from haop.model.settings import SUPERUSER
from haop.system.clock import SYSTEM_CLOCK

ORDINARY_ROLE = Path(__file__).parents[1] / "sql" / "ordinary_role.sql"
_NEW_ROLE = "application"
_MEMBER = "a member of "
# Connections to a published port have the state DNAT, so the application's own ports stay open.
_DROP_DIRECT = (
    "sudo iptables -I DOCKER-USER ! -i br-+ -o br-+ -m conntrack ! --ctstate DNAT,ESTABLISHED,RELATED -j DROP"
)
_SAFE_POOLER = (1, 26, 1)
_PATCHED_POOLERS = {"12": 2}  # the release of Debian, and the first of its updates that has the fix


@checking(Group.PROJECT, code="folder-writable")
def folder_writable(facts: Facts) -> Results:
    """Files that decide what haop runs and that other users can write."""
    for path, mode in facts.project.writable:
        yield warning(f"{path} is writable by other users (mode {mode:o})", hint=f"chmod go-w {facts.path(path)}")


@checking(Group.PROJECT, code="file-backup-readable")
def file_backup_readable(facts: Facts) -> Results:
    """Snapshots of the application's files that other users can read, as on exFAT, which has no modes."""
    if facts.project.open_snapshots:
        folder, mode = facts.project.open_snapshots
        yield warning(
            f"other users can read the application's files and secrets in {folder} (mode {mode:o})",
            hint=f"sudo chmod 700 {shlex.quote(folder)}; if the mode stays, as on exFAT or NTFS: mount that disk "
            "below a folder that other users cannot enter, or format it as ext4",
        )


@checking(Group.PROJECT, code="link-among-data", runtime="local")
def link_among_data(facts: Facts) -> Results:
    """Symbolic links that the servers' user created; haop follows them only with that user's rights."""
    for path, target in facts.project.links:
        yield warning(
            f"{path} is a symbolic link to {target}; haop did not create it, the servers' user did",
            hint="find out who did it, through the database or on this machine; then remove the link",
        )


@checking(Group.SERVERS, code="application-superuser")
def application_superuser(facts: Facts) -> Results:
    """An application whose role is a superuser, or can reach the servers' files."""
    yield from facts.primary_gaps()
    if (primary := facts.primary and facts.reachable_servers.get(facts.primary.name)) and (
        power := primary.privileges.get(facts.spec.owner)
    ):
        yield warning(
            f"the application's role {facts.spec.owner} is {power}",
            hint=_fewer_rights(facts, primary, power),
        )


def _fewer_rights(facts: Facts, primary: ServerFacts, power: str) -> str:
    owner = facts.spec.owner
    if power.startswith(_MEMBER):
        groups = ", ".join(quote_identifier(name) for name in power.removeprefix(_MEMBER).split(", "))
        return superuser_sql(f'REVOKE {groups} FROM "{owner}"')
    condition = f"unless {owner} must create roles or extensions, or dump all databases"
    if owner != primary.bootstrap_role:
        return f"{condition}: " + superuser_sql(f'ALTER ROLE "{owner}" NOSUPERUSER NOREPLICATION')
    if owner != SUPERUSER:
        return f"{condition}, replace it, which ends its sessions once: {_ordinary_role(facts, primary, owner)}"
    # The nodes need postgres under its name.
    return Hint(
        f"{condition}, create the role {_NEW_ROLE} with the same password: "
        f"{_ordinary_role(facts, primary, _NEW_ROLE)}; "
        f'then let the application log in as {_NEW_ROLE}; in {facts.path("haop.toml")} set owner = "{_NEW_ROLE}", '
        f"and one new POSTGRES_PASSWORD in {facts.path('.env')} and for your Compose service; then: haop up --yes",
        "up",
    )


def _ordinary_role(facts: Facts, primary: ServerFacts, role: str) -> str:
    """The commands that give `role` the objects of the bootstrap superuser. Only the last one changes logins."""
    script = ("-v", f"role={role}", "-f", str(ORDINARY_ROLE))
    skipped = {facts.spec.database, "postgres", "template0", "template1", maintenance.DATABASE}
    others = [
        name for name, owner in primary.databases.items() if name not in skipped and owner not in facts.spec.roles
    ]
    steps = [*(("-d", name, "-v", "more=on") for name in sorted(others)), ("-d", facts.spec.database)]
    return " && ".join(shlex.join(["haop", "psql", "--superuser", *step, *script]) for step in steps)


@checking(Group.SERVERS, code="search-path-set")
def search_path_set(facts: Facts) -> Results:
    """A search_path that applies to every session in the database, except haop's own."""
    yield from _database_gaps(facts)
    if (primary := facts.primary and facts.reachable_servers.get(facts.primary.name)) and (path := primary.search_path):
        schemas = [part.strip().strip('"') for part in path.split(",")]
        is_shadowing = "pg_catalog" in schemas[1:]
        # The database's owner has chosen this text, and a superuser will run the statement.
        listed = ", ".join(quote_identifier(name) for name in schemas if name) or "''"
        risk = ": functions there come before PostgreSQL's own" if is_shadowing else ""
        yield (warning if is_shadowing else info)(
            f"the database {facts.spec.database} sets search_path to {path}{risk}",
            hint="set it for the role that needs it: "
            + superuser_sql(
                f'ALTER ROLE "{facts.spec.owner}" IN DATABASE "{facts.spec.database}" SET search_path = {listed}',
                f'ALTER DATABASE "{facts.spec.database}" RESET search_path',
            ),
        )


@checking(Group.SERVERS, code="definer-open")
def definer_open(facts: Facts) -> Results:
    """SECURITY DEFINER functions of a superuser that set no search_path."""
    yield from _database_gaps(facts)
    if primary := facts.primary and facts.reachable_servers.get(facts.primary.name):
        for function in primary.definers:
            yield warning(
                f"{function} runs as a superuser with its caller's search_path: the caller can become superuser",
                hint="if it names each table with its schema: "
                + superuser_sql(f"ALTER FUNCTION {function} SET search_path = pg_catalog, pg_temp"),
            )


@checking(Group.MACHINE, code="engine-lets-in", runtime="compose")
def docker_exposes_containers(facts: Facts) -> Results:
    """Ports that are published on 127.0.0.1, but that machines on the same network can reach."""
    if facts.machine.engine is None:
        yield Gap("Docker does not report its version", failed=True)
    elif facts.machine.system == "linux" and facts.machine.engine < 28:
        yield info(
            f"Docker {facts.machine.engine} lets machines on the same network reach the containers' published ports",
            hint="upgrade to Docker 28; until then, unless a VPN or another network must reach the addresses "
            f"of any bridge named br-*, after each boot: {_DROP_DIRECT}",
        )


def _database_gaps(facts: Facts) -> Iterator[Gap]:
    yield from facts.primary_gaps()
    if (primary := facts.primary and facts.reachable_servers.get(facts.primary.name)) and primary.closed:
        yield Gap(f"database {facts.spec.database}: {primary.closed}", failed=True)


@checking(Group.SERVERS, code="certificate-ends")
def certificate_expiry(facts: Facts) -> Results:
    """Report certificates that expire, by the rule of `haop status`.

    What is information there is a warning here, where a warning changes no exit code.
    """
    yield from (expiry for expiry in facts.certificates.values() if isinstance(expiry, Gap))
    for found in limits.certificates(facts.certificates, SYSTEM_CLOCK.now()):
        yield replace(found, severity=Severity.WARNING) if found.severity is Severity.INFO else found


@checking(Group.SERVERS, code="pooler-old")
def pooler_old(facts: Facts) -> Results:
    """A PgBouncer before 1.26.1, unless it is a security update of a distribution."""
    if isinstance(facts.pooler, Gap):
        yield facts.pooler
        return
    numbers = tuple(map(int, re.findall(r"\d+", facts.pooler)[:3]))
    update = re.search(r"\+deb(\d+)u(\d+)$", facts.pooler)
    patched = update is not None and int(update[2]) >= _PATCHED_POOLERS.get(update[1], 1000)
    if numbers and numbers < _SAFE_POOLER and not patched:
        yield warning(
            f"PgBouncer {facts.pooler} lacks security fixes",
            hint="install 1.26.1 or newer, as from apt.postgresql.org; or the security update of your distribution",
        )


@checking(Group.SERVERS, code="pooler-prepared-statements")
def pooler_prepared_statements(facts: Facts) -> Results:
    """A PgBouncer before 1.21."""
    if isinstance(facts.pooler, Gap):
        yield facts.pooler
    else:
        yield from pooler.version_findings(facts.pooler)


TRUST = (
    folder_writable,
    file_backup_readable,
    link_among_data,
    application_superuser,
    search_path_set,
    definer_open,
    docker_exposes_containers,
    certificate_expiry,
    pooler_old,
    pooler_prepared_statements,
)
