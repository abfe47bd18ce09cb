"""Checks inside the servers: access, roles, databases, replication slots, collations."""

from collections.abc import Iterator
from functools import partial

from haop.clients.postgres import roles
from haop.core.cluster.hazards import REWRITE_HBA
from haop.core.project import Secrets
from haop.diagnostics.doctor.check import Group, Results, checking, error, info, warning
from haop.diagnostics.doctor.facts import Facts
from haop.model.authentication import ADMIN, ADMIN_KEY
from haop.model.config.spec import slot_of
from haop.model.diagnosis import ServerFacts
from haop.model.finding import Gap
from haop.model.hint import Hint, only_up, superuser_sql
from haop.model.server import Slot
from haop.model.text import size

_check = partial(checking, Group.SERVERS)

_ANYWHERE = {"0.0.0.0", "::", "all"}  # noqa: S104 - compared, not bound to


@_check("hba-open")
def hba_open(facts: Facts) -> Results:
    """Lines of pg_hba.conf that allow any address."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        for rule in server.rules:
            if rule.address in _ANYWHERE and not facts.spec.hosts:  # over several hosts the clients are unknown
                message = f"line {rule.line} of pg_hba.conf on {node} allows any address"
                yield warning(message, node=node, hint=REWRITE_HBA)


@_check("role-missing")
def role_missing(facts: Facts) -> Results:
    """Roles that the cluster needs and that are missing."""
    yield from _password_gaps(facts)
    if (primary := _primary(facts)) and not isinstance(facts.secrets, Gap):
        for role in _expected_passwords(facts, facts.secrets):
            if role not in primary.verifiers:
                yield error(f"there is no role {role} that can log in", hint=only_up("create it"))


@_check("password-differs")
def password_differs(facts: Facts) -> Results:
    """Passwords that were changed on the server or in .env only."""
    yield from _password_gaps(facts)
    for node, server in facts.servers.items():
        if isinstance(server, Gap) and server.is_password_rejected:
            hint = Hint("haop up sets it, if haop knows the previous one; if not, restore .env from your backup", "up")
            is_own = not isinstance(facts.secrets, Gap) and facts.secrets.admin_user == ADMIN
            role, key = (ADMIN, ADMIN_KEY) if is_own else ("postgres", "POSTGRES_PASSWORD")
            yield error(f"the password of {role} on {node} does not match {key} in .env", node=node, hint=hint)
    if not (primary := _primary(facts)) or isinstance(facts.secrets, Gap):
        return
    for role, (key, password) in _expected_passwords(facts, facts.secrets).items():
        if role not in primary.verifiers:
            continue
        verifier = primary.verifiers[role]
        if not roles.is_verifier(verifier):
            yield error(
                f"the password of {role} is not stored as SCRAM: the role cannot log in", hint=only_up("set it again")
            )
        elif not roles.password_matches(verifier, role, password):
            yield error(
                f"the password of {role} does not match {key} in .env", hint=Hint("set the one in .env: haop up", "up")
            )


def _expected_passwords(facts: Facts, secrets: Secrets) -> dict[str, tuple[str, str]]:
    """For each role, the key of its password in `.env`, and the password."""
    keys = {role: facts.spec.password_key(role) for role in facts.spec.roles}
    expected = {
        **{role: (key, secrets.values[key]) for role, key in keys.items() if secrets.values.get(key)},
        secrets.admin_user: (ADMIN_KEY if secrets.admin_user == ADMIN else "POSTGRES_PASSWORD", secrets.admin_password),
        # An adopted application may have its own; application-refused says if neither works.
        **(
            {}
            if facts.spec.application.service
            else {facts.spec.owner: ("DATABASE_PASSWORD", secrets.database_password)}
        ),
        secrets.replication_user: ("REPLICATION_PASSWORD", secrets.replication_password),
        secrets.rewind_user: ("REWIND_PASSWORD", secrets.rewind_password),
        secrets.monitor_user: ("MONITOR_PASSWORD", secrets.monitor_password),
    }
    return {role: (key, password) for role, (key, password) in expected.items() if password}


@_check("database-missing")
def database_missing(facts: Facts) -> Results:
    """A database of haop.toml that is missing, or has another owner."""
    yield from facts.primary_gaps()
    if not (primary := _primary(facts)):
        return
    for name, owner in ((each.name, each.owner) for each in facts.spec.all_databases):
        if name not in primary.databases:
            yield error(f"there is no database {name}", hint=only_up("create it"))
        elif primary.databases[name] != owner and "superuser" not in primary.privileges.get(owner, ""):
            hint = "correct its owner in haop.toml, or: " + superuser_sql(f'ALTER DATABASE "{name}" OWNER TO "{owner}"')
            yield warning(f"the database {name} belongs to {primary.databases[name]}, not to {owner}", hint=hint)


@_check("search-stale")
def search_stale(facts: Facts) -> Results:
    """Indexes and columns that miss rows of a sample."""
    yield from facts.primary_gaps()
    for name, remedy in facts.stale.items():
        message = f"searches miss rows: {name} has other words than this version computes"
        yield remedy if isinstance(remedy, Gap) else error(message, hint=remedy)


@_check("ctype-ascii")
def ctype_ascii(facts: Facts) -> Results:
    """Databases in which searches miss words. The database postgres counts only if the application uses it."""
    yield from facts.server_gaps
    names = {name for server in facts.reachable_servers.values() for name in server.ascii_ctype}
    for name in sorted(names - ({"postgres"} - {facts.spec.database})):
        yield info(
            f"the database {name} has LC_CTYPE C: text search and pg_trgm miss words with characters outside of ASCII",
            hint="if you use them: haop upgrade --by-dump --ctype C.UTF-8",
        )


@_check("slot-unknown")
def slot_unknown(facts: Facts) -> Results:
    """Inactive slots that belong to no node."""
    yield from facts.primary_gaps()
    yield from facts.server_gaps
    for node, slot in unknown_slots(facts):
        drop = superuser_sql(f"SELECT pg_drop_replication_slot('{slot.name}')", node=node)
        hint = f"drop it: haop doctor --fix (asks first), or: {drop}"
        manual = f"find out who uses it, then: {drop}"
        yield warning(
            f"the inactive slot {slot.name} on {node} belongs to no node in haop.toml; "
            f"it retains {size(slot.retained_bytes)} of WAL",
            node=node,
            hint=hint if slot.physical else manual,
        )


def unknown_slots(facts: Facts) -> Iterator[tuple[str, Slot]]:
    """Node and slot: inactive slots that no standby needs, now or after a failover."""
    if not facts.primary:
        return
    own = {node.slot for node in facts.spec.nodes}
    sidecar_slots = {*facts.spec.sidecar_slots}
    for node, server in facts.reachable_servers.items():
        if facts.spec.hosts:  # Patroni keeps the slots of all nodes on all nodes
            known = own | {slot_of(name) for name in facts.spec.hosts.followers}
        else:
            known = own - {facts.spec.node(node).slot} if node == facts.primary.name else set()
        for slot in server.slots:
            is_consumers = facts.spec.logical and not slot.physical  # inactive between reads, and as a standby's copy
            if not slot.active and not is_consumers and slot.name not in known | sidecar_slots:
                yield node, slot


@_check("slot-unreserved")
def slot_unreserved(facts: Facts) -> Results:
    """A slot that is about to be lost."""
    yield from facts.primary_gaps()
    if primary := _primary(facts):
        for slot in primary.slots:
            if slot.wal_status == "unreserved":
                yield warning(
                    f"the slot {slot.name} exceeds max_slot_wal_keep_size: the next checkpoint may remove its WAL",
                    hint=Hint(
                        "let its standby catch up, or raise max_slot_wal_keep_size in haop.toml, then haop up", "up"
                    ),
                )


@_check("replay-paused")
def replay_paused(facts: Facts) -> Results:
    """A standby that receives WAL but does not replay it."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        if server.replay != "not paused":
            yield error(
                f"replay is paused on {node}: reads are outdated, promotion is slower",
                node=node,
                hint=f'haop psql --superuser {node} -c "SELECT pg_wal_replay_resume()"; if it pauses again, '
                "a setting is lower than on the primary",
            )


@_check("clone-left-over")
def clone_left(facts: Facts) -> Results:
    """Files that an interrupted clone left behind."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        for path in server.leftovers:
            yield warning(f"an interrupted clone left {path} on {node}", node=node, hint=f"remove it: rm -rf {path}")


@_check("unmarked-primary")
def unmarked_primary(facts: Facts) -> Results:
    """A stopped node with a primary's data and no fence, while another node is primary."""
    if not facts.primary:
        yield from facts.primary_gaps()
        return
    for node, has_primary_data in facts.stale_primaries.items():
        if isinstance(has_primary_data, Gap):
            yield has_primary_data
        elif has_primary_data:
            yield warning(
                f"{node} is a stopped former primary without a fence; {facts.primary.name} is primary",
                node=node,
                hint=Hint(
                    "make it a standby: haop up; if it started while no other node answers, it would be primary again",
                    "up",
                ),
            )


def _primary(facts: Facts) -> ServerFacts | None:
    return facts.reachable_servers.get(facts.primary.name) if facts.primary else None


def _password_gaps(facts: Facts) -> Iterator[Gap]:
    yield from facts.primary_gaps()
    if isinstance(facts.secrets, Gap):
        yield facts.secrets


SERVERS = (
    hba_open,
    role_missing,
    password_differs,
    database_missing,
    search_stale,
    ctype_ascii,
    slot_unknown,
    slot_unreserved,
    replay_paused,
    clone_left,
    unmarked_primary,
)
