"""The upstream images, the data that each one gets, and a pull that moves no local tag."""

from dataclasses import dataclass
from pathlib import PurePosixPath

import docker

from haop.clients.docker.engine import architecture


@dataclass(frozen=True, kw_only=True)
class Data:
    """SQL for the table `items (id, value)`."""

    create: str
    value: str  # of the row whose id is {n}
    find: str  # the end of a query that finds the row with that {value}


@dataclass(frozen=True)
class Image:
    repository: str
    tag: str
    data: Data

    def repository_in(self, registry: str) -> str:
        """With an empty `registry`, Docker chooses its default."""
        return f"{registry.rstrip('/')}/{self.repository}" if registry else self.repository.removeprefix("library/")


_TEXT = Data(
    create="CREATE TABLE items (id int PRIMARY KEY, value text UNIQUE)",
    value="'item ' || {n}",
    find="WHERE value = {value}",
)
_VECTORS = Data(
    create="""CREATE EXTENSION IF NOT EXISTS vector;
        CREATE TABLE items (id int PRIMARY KEY, value vector(2));
        CREATE INDEX ON items USING hnsw (value vector_l2_ops)""",
    value="ARRAY[{n}, {n}]::vector",
    find="ORDER BY value <-> {value} LIMIT 1",
)
_POINTS = Data(
    create="""CREATE EXTENSION IF NOT EXISTS postgis;
        CREATE TABLE items (id int PRIMARY KEY, value geometry(Point));
        CREATE INDEX ON items USING gist (value)""",
    value="ST_Point({n}, {n})",
    find="ORDER BY value <-> {value} LIMIT 1",
)
_TIME_SERIES = Data(
    create="""CREATE EXTENSION IF NOT EXISTS timescaledb;
        CREATE TABLE items (id int, value timestamptz PRIMARY KEY);
        SELECT create_hypertable('items', 'value', chunk_time_interval => interval '2 days')""",
    value="timestamptz '2026-01-01 00:00+00' + {n} * interval '1 hour'",
    find="WHERE time_bucket('1 hour', value) = {value}",
)
IMAGES = {
    **{str(major): Image("library/postgres", str(major), _TEXT) for major in range(15, 19)},
    "alpine": Image("library/postgres", "17-alpine", _TEXT),
    "pgvector": Image("pgvector/pgvector", "pg17", _VECTORS),
    "postgis": Image("postgis/postgis", "17-3.5", _POINTS),
    "timescaledb": Image("timescale/timescaledb", "latest-pg17", _TIME_SERIES),
}


class NoImageForArchitecture(Exception):
    """The registry has the tag, but only for other architectures."""


def resolve(client: docker.APIClient, name: str) -> str:
    """Return the digest to which a tag leads in its registry. A pull by that digest leaves a local tag as it is."""
    found = client.inspect_distribution(name)
    if offered := {platform["architecture"] for platform in found["Platforms"] or ()} - {"", "unknown"}:
        require_architecture(client, offered)
    return found["Descriptor"]["digest"]


def require_architecture(client: docker.APIClient, offered: set[str]) -> None:
    """Docker would pull a lone image of another architecture with a mere warning, and might emulate it."""
    if architecture(client) not in offered:
        raise NoImageForArchitecture(f"the registry has it for {', '.join(sorted(offered))}")


def is_stand_in(config: dict) -> bool:
    return (config.get("Labels") or {}).get("org.haop.test-double") == "true"


def data_mount(config: dict) -> str:
    """Return where users mount the data volume: at the image's own volume that contains PGDATA.

    >>> data_mount({"Env": ["PGDATA=/var/lib/postgresql/18/docker"], "Volumes": {"/a": {}, "/var/lib/postgresql": {}}})
    '/var/lib/postgresql'
    """
    data = dict(variable.split("=", 1) for variable in config["Env"])["PGDATA"]
    return next((path for path in config.get("Volumes") or () if PurePosixPath(data).is_relative_to(path)), data)
