"""The haop.toml of a cluster over hosts."""

import tomllib
from typing import Any

HEAD = """
[cluster]
name = "shop"
postgres = 17
runtime = "hosts"
engine = "patroni"
[database]
name = "shop"
owner = "shop"
"""


def document(*hosts: str, more: str = "", nodes: int = 2) -> dict[str, Any]:
    """Hosts h1, h2, ... of these names, with a node on each of the first ones."""
    machines = "".join(
        f'[[hosts]]\nname = "{host}"\ndocker = "ssh://ops@{host}"\naddress = "10.0.0.{number}"\n'
        for number, host in enumerate(hosts, 1)
    )
    servers = "".join(
        f'[[nodes]]\nname = "db{number + 1}"\nport = {5432 + number}\nhost = "{hosts[number % len(hosts)]}"\n'
        for number in range(nodes)
    )
    return tomllib.loads(HEAD + machines + servers + more)


def changed(table: str, **values: Any) -> dict[str, Any]:
    """Three hosts; the first one, or its node, has these values."""
    given = document("h1", "h2", "h3")
    given[table][0] |= values
    return given
