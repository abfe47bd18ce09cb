"""Turns the old server's `pg_hba.conf` into `database.hba`, or says why a cluster cannot keep it. Pure.

The nodes cannot tell the clients of an endpoint apart. So the rules can be kept only if they are the same for every
address that the cluster will admit. This module works out the rules of sample addresses, and compares them.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network, ip_network
from typing import NamedTuple

from haop.model.config import hba
from haop.steps.adoption.facts import OldContainer, OldRule, OldServer, Remark

_WITH_PASSWORD = {"trust", "password", "md5", hba.PASSWORD}  # A cluster asks for the password in all these cases.
_EVERY_ADDRESS, _LOOPBACK = IPv4Network("0.0.0.0/0"), IPv4Network("127.0.0.1/32")
_PLAIN_NAME = re.compile(r"\+?[\w.$-]+", re.ASCII)


class _Entry(NamedTuple):
    """A rule without its address."""

    kind: str
    databases: tuple[str, ...]
    roles: tuple[str, ...]
    method: str

    def __str__(self) -> str:
        return f"{self.kind} {_joined(self.databases)} {_joined(self.roles)} {self.method}"

    @property
    def is_for_all(self) -> bool:
        return self.kind == "host" and "all" in self.databases and "all" in self.roles


_OPEN = (_Entry("host", ("all",), ("all",), hba.PASSWORD),)


def entries(old: OldContainer, server: OldServer) -> tuple[str, ...]:
    """Return `database.hba` for a server without `problems`; nothing if every role may use every database."""
    kept = _entries_of(_own_networks(old)[0].network_address, old, server)
    return () if _for_sessions(kept) == _OPEN else tuple(map(str, kept))


def problems(old: OldContainer, server: OldServer, role: str, database: str, *, in_place: bool) -> Iterator[Remark]:
    """Yield why the cluster would admit more clients than the old server, or not the application's `role`."""
    if not server.rules:
        return
    samples = _samples(old, server, in_place=in_place)
    by_client = {f"the address {address}": _entries_of(address, old, server) for address in samples}
    if in_place and old.socket_users:
        by_client["the socket"] = _effective([rule for rule in server.rules if rule.kind == "local"], server)
    (first, kept), *others = ((client, _for_sessions(rules)) for client, rules in by_client.items())
    edit = f"edit {server.hba_file}, and run SELECT pg_reload_conf()"
    if lost := [entry for rules in by_client.values() for entry in rules if not hba.is_entry(str(entry))]:
        yield Remark(
            code="hba-restricts",
            message=f"its pg_hba.conf has a rule that a cluster cannot keep: {lost[0]}",
            hint=f"use {hba.PASSWORD} and an address there: {edit}",
        )
    elif other := next((client for client, rules in others if rules != kept), None):
        yield Remark(
            code="hba-restricts",
            message=f"its pg_hba.conf has other rules for {other} than for {first}, but the nodes of a cluster cannot "
            "tell their clients apart",
            hint=f"give both the same rules; samenet stands for the container's own networks: {edit}",
        )
    elif not any(_may_admit(entry, role, database) for entry in kept):
        yield Remark(
            code="hba-restricts",
            message=f"its pg_hba.conf does not admit {role} to {database} from the container's own networks, from "
            "which that login is checked",
            hint=f"add the line host {database} {role} samenet {hba.PASSWORD}: {edit}",
        )


def _own_networks(old: OldContainer) -> list[IPv4Network]:
    """Return the networks from which containers and the programs of this machine connect."""
    return [*map(IPv4Network, old.subnets)] or [_LOOPBACK]


def _samples(old: OldContainer, server: OldServer, *, in_place: bool) -> list[IPv4Address]:
    """Return an address of each range that the cluster will admit, and in which the same rules match."""
    own = _own_networks(old)
    named = {rule: network for rule in server.rules if (network := _network(rule))}
    remote = [network for rule, network in named.items() if rule.method != hba.REJECT and not network.is_loopback]
    admitted = [*own, *(remote if in_place and old.is_public else ())]
    bounds = {int(network[0]) for network in (*admitted, *named.values())}
    bounds |= {int(network[-1]) + 1 for network in (*admitted, *named.values())} - {2**32}
    addresses = [address for address in map(IPv4Address, sorted(bounds)) if not address.is_loopback]
    return [own[0][0], *(address for address in addresses if any(address in network for network in admitted))]


def _network(rule: OldRule) -> IPv4Network | None:
    with suppress(ValueError):  # a keyword, a host name, IPv6
        return _EVERY_ADDRESS if rule.address == "all" else IPv4Network(rule.address, strict=False)
    return None


def _entries_of(address: IPv4Address, old: OldContainer, server: OldServer) -> tuple[_Entry, ...]:
    def matches(rule: OldRule) -> bool:
        if network := _network(rule):
            return address in network
        if rule.address == "samenet":
            return any(address in network for network in _own_networks(old))
        return address.is_loopback if rule.address in {"samehost", "localhost"} else _is_host_name(rule.address)

    return _effective([rule for rule in server.rules if rule.kind != "local" and matches(rule)], server)


def _is_host_name(address: str) -> bool:
    with suppress(ValueError):
        ip_network(address.partition("/")[0])
        return False
    return address not in {"", "all", "samenet", "samehost", "localhost"}


def _effective(matching: Sequence[OldRule], server: OldServer) -> tuple[_Entry, ...]:
    """Return the entries for the rules that match a client, without those that decide nothing."""
    kinds = {"local": "host", "host": "host", "hostnogssenc": "host"}
    kinds |= {"hostssl": "hostssl", "hostnossl": "hostnossl"} if server.tls else {"hostnossl": "host"}
    kept: list[_Entry] = []
    for rule in matching:
        if rule.kind in kinds and (rule.databases == ("replication",) or not any(entry.is_for_all for entry in kept)):
            kept.append(_Entry(kinds[rule.kind], rule.databases, rule.roles, _method(rule)))
    while kept and kept[-1].method == hba.REJECT:  # The end of the rules rejects, too.
        kept.pop()
    return tuple(dict.fromkeys(kept))


def _method(rule: OldRule) -> str:
    """Return the method in a cluster; or the rule's own, with the condition that no node can check."""
    if _is_host_name(rule.address):
        return f"{rule.address} {rule.method}"
    if rule.needs_certificate:
        return f"{rule.method} clientcert"
    return hba.PASSWORD if rule.method in _WITH_PASSWORD else rule.method


def _for_sessions(kept: Sequence[_Entry]) -> tuple[_Entry, ...]:
    """Return the entries for ordinary sessions, in a form that can be compared."""
    ordinary = tuple(entry for entry in kept if entry.databases != ("replication",))
    is_open = any(entry.is_for_all for entry in ordinary) and all(entry.method == hba.PASSWORD for entry in ordinary)
    return _OPEN if is_open else ordinary


def _may_admit(entry: _Entry, role: str, database: str) -> bool:
    """Return whether the entry may admit haop's login with TLS. Only the server knows what a group or a pattern has."""
    has_role = any(name in {"all", role} or name.startswith(("+", "/")) for name in entry.roles)
    has_database = any(name in {"all", database} or name.startswith(("same", "/")) for name in entry.databases)
    return has_role and has_database and entry.method == hba.PASSWORD and entry.kind != "hostnossl"


def _joined(names: Sequence[str]) -> str:
    return ",".join(name if _PLAIN_NAME.fullmatch(name) else f'"{name}"' for name in names)
