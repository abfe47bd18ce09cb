"""Checks of the servers' settings."""

from collections.abc import Iterator
from functools import partial

from haop.doctor.checks.static import unsafe_parameters
from haop.doctor.facts import Facts
from haop.model.diagnosis import Check, Group, Results, Symptom, checking, error, info, warning
from haop.model.settings import HOT_STANDBY_LIMITS
from haop.postgres.replication import without_own_overrides

_check = partial(checking, Group.SERVERS)
_LIMITS = "'hot standby is not possible because max_connections is lower than on the primary'."
_DRIFT = "A setting that was changed outside haop.toml is silently lost, or silently wins."
_CRASH = "A crash of the machine can then lose or corrupt data (PostgreSQL's manual, 'Reliability')."
_MODE = "MD5 passwords are easily cracked, and PostgreSQL has deprecated them."

_REMOVE = "remove it from [postgres.parameters] in haop.toml, then haop up"


@_check("not-durable", "data survive a power failure", why=_CRASH)
def durable_off(facts: Facts) -> Results:
    """A server whose data a power failure may corrupt."""
    yield from facts.server_gaps
    if not facts.reachable_servers:
        yield from unsafe_parameters(facts.spec)
    yield from _off(facts, "fsync", "a power failure may corrupt its data")
    yield from _off(facts, "full_page_writes", "pages that a crash left half-written cannot be repaired")


def _off(facts: Facts, name: str, danger: str) -> Iterator[Symptom]:
    for node, server in facts.reachable_servers.items():
        if server.settings[name] == "off":
            yield error(f"{name} is off on {node}: {danger}", node=node, hint=_hint(facts, node, name))


@_check("commit-not-durable", "a commit is acknowledged only once it is flushed", why=_CRASH)
def commit_off(facts: Facts) -> Results:
    """Commits that are acknowledged before they are flushed to disk."""
    yield from facts.server_gaps
    sync = facts.spec.synchronous
    for node, server in facts.reachable_servers.items():
        value = server.settings["synchronous_commit"]
        if value == "off" or (sync and value == "local"):
            report = error if sync else warning
            danger = (
                "haop.toml wants commits to wait for another server" if sync else "a crash loses acknowledged writes"
            )
            yield report(
                f"synchronous_commit is {value} on {node}: {danger}",
                node=node,
                hint=_hint(facts, node, "synchronous_commit"),
            )


@_check(
    "wal-minimal",
    "wal_level allows standbys",
    why="With wal_level = minimal, WAL lacks what a standby needs (PostgreSQL's manual, 'wal_level').",
)
def wal_level(facts: Facts) -> Results:
    """A wal_level that does not allow standbys."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        if server.settings["wal_level"] == "minimal":
            yield error(
                f"wal_level is minimal on {node}: no standby can follow it",
                node=node,
                hint=f"on {node}: {_reset('wal_level')}; then haop restart {node}",
            )


@_check(
    "feedback-off",
    "vacuum cancels no queries on standbys",
    why="Long queries on a standby fail: 'conflict with recovery' (PostgreSQL's manual, 'Handling Query Conflicts').",
)
def feedback_off(facts: Facts) -> Results:
    """Standbys whose long queries vacuum may cancel."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        if server.settings["hot_standby_feedback"] == "off" and not facts.spec.follows:  # it spares its source
            yield info(
                f"hot_standby_feedback is off on {node}: vacuum on the primary can cancel its queries as a standby",
                node=node,
                hint=_hint(facts, node, "hot_standby_feedback"),
            )


@_check(
    "slot-unlimited",
    "the WAL that slots may retain is limited",
    why=("An inactive slot retained 40 GB of WAL for 57 MB of data."),
)
def slot_unlimited(facts: Facts) -> Results:
    """Slots that may retain WAL without limit."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        if server.settings["max_slot_wal_keep_size"] == "-1":
            yield warning(
                f"max_slot_wal_keep_size is -1 on {node}: an inactive slot may fill the disk",
                node=node,
                hint=_hint(facts, node, "max_slot_wal_keep_size"),
            )


@_check("settings-lower", "no standby has lower limits than the primary", why=_LIMITS)
def settings_lower(facts: Facts) -> Results:
    """A standby with a lower limit than the primary: replay pauses, or it does not start."""
    yield from facts.primary_gaps()
    yield from facts.server_gaps
    if not facts.primary or not (primary := facts.reachable_servers.get(facts.primary.name)):
        return
    for node, server in facts.reachable_servers.items():
        for name in sorted(HOT_STANDBY_LIMITS):
            if server.in_recovery and int(server.settings[name]) < int(primary.settings[name]):
                yield error(
                    f"{name} is {server.settings[name]} on {node}, {primary.settings[name]} on the primary: replay "
                    "pauses, and the standby may not start again",
                    node=node,
                    hint=f"{_hint(facts, node, name)} --yes",
                )


@_check("settings-overridden", "no setting of haop.toml is overridden", why=_DRIFT)
def overridden(facts: Facts) -> Results:
    """Settings of ALTER SYSTEM, which override haop.toml."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        if names := without_own_overrides(server.overridden) if facts.spec.follows else server.overridden:
            yield warning(
                f"ALTER SYSTEM has set {', '.join(names)} on {node}, which overrides haop.toml",
                node=node,
                hint=f"set it under [postgres.parameters]; on {node}: {_reset(names[0])}; then haop up",
            )


@_check("restart-needed", "no setting needs a restart", why=_DRIFT)
def pending(facts: Facts) -> Results:
    """Settings that take effect only after a restart."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        if server.pending:
            yield info(
                f"{node} needs a restart for: {', '.join(map(str, server.pending))}",
                node=node,
                hint="restart one node after the other: haop up --yes",
            )


@_check("password-encryption", "new passwords are stored as SCRAM", why=_MODE)
def password_encryption(facts: Facts) -> Results:
    """A password_encryption that is easily cracked."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        if (value := server.settings["password_encryption"]) != "scram-sha-256":
            yield warning(
                f"password_encryption is {value} on {node}: new passwords are easily cracked",
                node=node,
                hint=_hint(facts, node, "password_encryption"),
            )


@_check(
    "listens-beyond-loopback",
    "the servers listen on loopback only",
    why="Expose only the addresses that are needed (PostgreSQL's manual, 'listen_addresses').",
    runtime="local",
)
def listens_beyond(facts: Facts) -> Results:
    """Local servers that other machines can reach."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        value = server.settings["listen_addresses"]
        if any(not is_loopback(word.strip()) for word in value.split(",")):
            yield warning(
                f"{node} listens on {value}: other machines can reach it",
                node=node,
                hint=f"restart it on loopback: haop restart {node}",
            )


def is_loopback(address: str) -> bool:
    """Whether only this machine can reach that address.

    >>> is_loopback("127.0.0.1"), is_loopback("::1"), is_loopback("*"), is_loopback("0.0.0.0")
    (True, True, False, False)
    """
    return address in {"", "localhost", "::1"} or address.startswith("127.")


def _hint(facts: Facts, node: str, name: str) -> str:
    if name in facts.reachable_servers[node].overridden:
        return f"on {node}: {_reset(name)}; then haop up"
    return _REMOVE if name in facts.spec.parameters else f"set {name} in haop.toml, then haop up"


def _reset(name: str) -> str:
    return f"ALTER SYSTEM RESET {name}"


SETTINGS: tuple[Check[Facts], ...] = (
    durable_off,
    commit_off,
    wal_level,
    feedback_off,
    slot_unlimited,
    settings_lower,
    overridden,
    pending,
    password_encryption,
    listens_beyond,
)
