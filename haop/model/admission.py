"""The `pg_hba.conf` allowlist of a multi-host cluster, in addition to the networks in `haop.toml`. Pure.

It has the addresses of the operators, and the source addresses of the hosts. Each node stores a copy of the list.
"""

import ipaddress
import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict, dataclass

from haop.model.config import hba
from haop.model.config.hosts import HostsSpec, is_address

FILE = "admitted.json"
HOST_PREFIX = "host "  # prefix of a host's key; its address in haop.toml follows
_MARKER_COMMENT = "  # admitted by haop"


@dataclass(frozen=True, slots=True)
class Entry:
    """The networks of one operator or host."""

    networks: tuple[str, ...]
    mark: str  # fingerprint of the superuser's password when the entry was made
    version: int = 1


type Admitted = Mapping[str, Entry]


def configured_networks(hosts_spec: HostsSpec) -> tuple[str, ...]:
    """Return the addresses that `haop.toml` admits, as `pg_hba.conf` writes them."""
    if hosts_spec.allow is None:
        return ("all",)
    hosts = (host.address for host in hosts_spec.machines if is_address(host.address))
    return tuple(
        dict.fromkeys(("samehost", *(str(ipaddress.ip_network(each)) for each in (*hosts, *hosts_spec.allow))))
    )


def merge_allowlists(
    lists: Iterable[Admitted], observed: Mapping[str, Collection[str]], hosts_spec: HostsSpec, mark: str
) -> Admitted:
    """Merge allowlists, keeping the newest entry of each operator and of each host that `haop.toml` names.

    Args:
        lists: the copies that the nodes store.
        observed: the addresses or networks that were just observed, by key. They replace an operator's old ones.
        hosts_spec: the hosts.
        mark: the fingerprint of the superuser's password.
    """
    hosts = {f"{HOST_PREFIX}{host.address}" for host in hosts_spec.machines}
    found = sorted((item for each in lists for item in each.items()), key=lambda item: item[1].version)
    newest = dict(found)
    for key, addresses in observed.items():
        old = newest.get(key)
        # A host keeps its addresses, and so does an operator whose address is unknown: ssh may have failed once.
        kept = old.networks if old and (key.startswith(HOST_PREFIX) or not addresses) else ()
        networks = tuple(sorted({*kept, *(str(ipaddress.ip_network(each)) for each in addresses)}))
        if not old or (old.networks, old.mark) != (networks, mark):
            newest[key] = Entry(networks, mark, old.version + 1 if old else 1)
    return {key: entry for key, entry in sorted(newest.items()) if key in hosts or not key.startswith(HOST_PREFIX)}


def without_revoked(admitted: Admitted, mark: str) -> Admitted:
    """Drop the operators that were admitted under a former superuser password: that is how an operator is removed."""
    return {key: entry for key, entry in admitted.items() if key.startswith(HOST_PREFIX) or entry.mark == mark}


def hba_lines(admitted: Admitted, hosts_spec: HostsSpec, rules: hba.Rules = hba.OPEN) -> list[str]:
    """Return the lines of `pg_hba.conf` that admit the allowlist's networks.

    Operators may replicate: `haop move` copies a cluster through their machine.
    """
    if hosts_spec.allow is None:
        return []
    networks = {network for entry in admitted.values() for network in entry.networks} - {
        *configured_networks(hosts_spec)
    }
    return [
        " ".join(line) + _MARKER_COMMENT for network in sorted(networks) for line in rules.lines("hostssl", network)
    ]


def apply_to_patroni_config(
    settings: str, admitted: Admitted, hosts_spec: HostsSpec, rules: hba.Rules = hba.OPEN
) -> str:
    """Return the text of a `patroni.yml` with its allowlist replaced by `admitted`."""
    document = json.loads(settings)
    server = document["postgresql"]
    lines = [line for line in server["pg_hba"] if not line.endswith(_MARKER_COMMENT)]
    lines += hba_lines(admitted, hosts_spec, rules)
    # The first line that matches decides, and an admitted address needs no certificate.
    server["pg_hba"] = sorted(lines, key=lambda line: "clientcert" in line)
    return json.dumps(document, indent=1)


def parse(text: bytes | None) -> Admitted:
    """Parse the JSON allowlist that a node stores; the text of a missing file gives an empty list."""
    found = json.loads(text or "{}")
    return {key: Entry(tuple(each["networks"]), each["mark"], each["version"]) for key, each in found.items()}


def serialise(admitted: Admitted) -> str:
    """Return the allowlist as the JSON text that a node stores."""
    return json.dumps({key: asdict(entry) for key, entry in admitted.items()}, indent=1)
