"""The `pg_hba.conf` allowlist of a multi-host cluster, in addition to the networks in `haop.toml`. Pure.

It has the addresses of the operators, and the source addresses of the hosts. Each node stores a copy of the list.
"""

import ipaddress
import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict, dataclass
from typing import TypeAlias

from haop.model.config.hosts import HostsSpec, is_address

FILE = "admitted.json"
HOST = "host "  # prefix of a host's key; its address in haop.toml follows
_MARKER_COMMENT = "  # admitted by haop"


@dataclass(frozen=True, slots=True)
class Entry:
    """The networks of one operator or host."""

    networks: tuple[str, ...]
    mark: str  # fingerprint of the superuser's password when the entry was made
    version: int = 1


Admitted: TypeAlias = Mapping[str, Entry]


def named(places: HostsSpec) -> tuple[str, ...]:
    """The addresses that `haop.toml` admits, as `pg_hba.conf` writes them."""
    if places.allow is None:
        return ("all",)
    hosts = (host.address for host in places.machines if is_address(host.address))
    return tuple(dict.fromkeys(("samehost", *(str(ipaddress.ip_network(each)) for each in (*hosts, *places.allow)))))


def merged(lists: Iterable[Admitted], seen: Mapping[str, Collection[str]], places: HostsSpec, mark: str) -> Admitted:
    """The newest entry of each operator, and of each host that `haop.toml` names.

    Args:
        lists: the copies that the nodes store.
        seen: the addresses or networks that were just observed, by key. They replace an operator's old ones.
        places: the hosts.
        mark: the fingerprint of the superuser's password.
    """
    hosts = {f"{HOST}{host.address}" for host in places.machines}
    found = sorted((item for each in lists for item in each.items()), key=lambda item: item[1].version)
    newest = dict(found)
    for key, addresses in seen.items():
        old = newest.get(key)
        # A host keeps its addresses, and so does an operator whose address is unknown: ssh may have failed once.
        kept = old.networks if old and (key.startswith(HOST) or not addresses) else ()
        networks = tuple(sorted({*kept, *(str(ipaddress.ip_network(each)) for each in addresses)}))
        if not old or (old.networks, old.mark) != (networks, mark):
            newest[key] = Entry(networks, mark, old.version + 1 if old else 1)
    return {key: entry for key, entry in sorted(newest.items()) if key in hosts or not key.startswith(HOST)}


def current(admitted: Admitted, mark: str) -> Admitted:
    """Drop the operators that were admitted under a former superuser password: that is how an operator is removed."""
    return {key: entry for key, entry in admitted.items() if key.startswith(HOST) or entry.mark == mark}


def lines(admitted: Admitted, places: HostsSpec) -> list[str]:
    """The lines for `pg_hba.conf`. Operators may replicate: `haop move` copies a cluster through their machine."""
    if places.allow is None:
        return []
    networks = {network for entry in admitted.values() for network in entry.networks} - {*named(places)}
    return [
        f"hostssl {database} all {network} scram-sha-256{_MARKER_COMMENT}"
        for network in sorted(networks)
        for database in ("all", "replication")
    ]


def applied(settings: str, admitted: Admitted, places: HostsSpec) -> str:
    """The text of a `patroni.yml`, with these entries in place of earlier ones."""
    document = json.loads(settings)
    server = document["postgresql"]
    server["pg_hba"] = [line for line in server["pg_hba"] if not line.endswith(_MARKER_COMMENT)] + lines(
        admitted, places
    )
    return json.dumps(document, indent=1)


def parsed(text: bytes | None) -> Admitted:
    """Parse a node's `FILE`; empty if the file is missing."""
    found = json.loads(text or "{}")
    return {key: Entry(tuple(each["networks"]), each["mark"], each["version"]) for key, each in found.items()}


def written(admitted: Admitted) -> str:
    """The content of a node's `FILE`."""
    return json.dumps({key: asdict(entry) for key, entry in admitted.items()}, indent=1)
