"""Checks of the servers' settings."""

from functools import partial

from haop.clients.postgres.replication import without_own_overrides
from haop.core.cluster.hazards import reset_command, setting_hint
from haop.diagnostics.doctor.check import Group, Results, checking, info, warning
from haop.diagnostics.doctor.facts import Facts
from haop.model.hint import Hint

_check = partial(checking, Group.SERVERS)


@_check("feedback-off")
def feedback_off(facts: Facts) -> Results:
    """Standbys whose long queries vacuum may cancel."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        if server.settings["hot_standby_feedback"] == "off" and not facts.spec.follows:  # it spares its source
            yield info(
                f"hot_standby_feedback is off on {node}: vacuum on the primary can cancel its queries as a standby",
                node=node,
                hint=setting_hint(facts.spec, node, server, "hot_standby_feedback"),
            )


@_check("slot-unlimited")
def slot_unlimited(facts: Facts) -> Results:
    """Slots that may retain WAL without limit."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        if server.settings["max_slot_wal_keep_size"] == "-1":
            yield warning(
                f"max_slot_wal_keep_size is -1 on {node}: an inactive slot may fill the disk",
                node=node,
                hint=setting_hint(facts.spec, node, server, "max_slot_wal_keep_size"),
            )


@_check("settings-overridden")
def overridden(facts: Facts) -> Results:
    """Settings of ALTER SYSTEM, which override haop.toml."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        if names := without_own_overrides(server.overridden) if facts.spec.follows else server.overridden:
            yield warning(
                f"ALTER SYSTEM has set {', '.join(names)} on {node}, which overrides haop.toml",
                node=node,
                hint=Hint(f"set it under [postgres.parameters]; {reset_command(node, *names)}; then haop up", "up"),
            )


@_check("restart-needed")
def pending(facts: Facts) -> Results:
    """Settings that take effect only after a restart."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        if server.pending:
            yield info(
                f"{node} needs a restart for: {', '.join(map(str, server.pending))}",
                node=node,
                hint=Hint("restart one node after the other: haop up --yes", "up"),
            )


@_check("password-encryption")
def password_encryption(facts: Facts) -> Results:
    """A password_encryption that is easily cracked."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        if (value := server.settings["password_encryption"]) != "scram-sha-256":
            yield warning(
                f"password_encryption is {value} on {node}: new passwords are easily cracked",
                node=node,
                hint=setting_hint(facts.spec, node, server, "password_encryption"),
            )


@_check("listens-beyond-loopback", runtime="local")
def listens_beyond(facts: Facts) -> Results:
    """Local servers that other machines can reach."""
    yield from facts.server_gaps
    for node, server in facts.reachable_servers.items():
        value = server.settings["listen_addresses"]
        if any(not is_loopback(word.strip()) for word in value.split(",")):
            yield warning(
                f"{node} listens on {value}: other machines can reach it",
                node=node,
                hint=Hint(f"restart it on loopback: haop restart {node}", "restart"),
            )


def is_loopback(address: str) -> bool:
    """Whether only this machine can reach that address.

    >>> is_loopback("127.0.0.1"), is_loopback("::1"), is_loopback("*"), is_loopback("0.0.0.0")
    (True, True, False, False)
    """
    return address in {"", "localhost", "::1"} or address.startswith("127.")


SETTINGS = (
    feedback_off,
    slot_unlimited,
    overridden,
    pending,
    password_encryption,
    listens_beyond,
)
