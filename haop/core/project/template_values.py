"""The variables of each template, with their types. `rendering.py` renders the templates with them."""

from collections.abc import Mapping, Sequence
from pathlib import PurePath
from typing import TypedDict

from haop.model.config.databases import DatabaseSpec
from haop.model.config.sections import ComposeSpec
from haop.model.config.spec import NodeSpec
from haop.model.service import Endpoint, Service
from haop.model.versions import Version


class PostgresqlConf(TypedDict):
    """The variables of `node/postgresql.conf.j2`."""

    cluster: str
    container: bool
    linux: bool
    most_nodes: int
    parameters: Mapping[str, str]
    secret_file: str  # with the further settings whose values are in .env; empty: there are none
    sizing: Mapping[str, str]  # without the settings that `parameters` has
    copies_slots: bool
    strict: str  # synchronous_standby_names with sync_strict; else empty


class PgHba(TypedDict):
    """The variables of `node/pg_hba.conf.j2`."""

    cluster: str
    host: str  # the connection type: host or hostssl
    networks: Sequence[str]
    lines: Sequence[tuple[str, str, str, str, str]]  # the columns of each
    patroni: bool


class Script(TypedDict):
    """The variables of every node's and sidecar's script. A sidecar adds its own in `Sidecar.template_values`."""

    cluster: str
    postgres: int
    version: Version
    container: bool
    patroni: bool
    image: str
    session: str  # the options of haop's own sessions, as in PGOPTIONS
    advances_archive_slot: bool
    manages_nodes: bool  # else the server is the user's container


class Peer(TypedDict):
    """A node, with the address at which the other nodes reach it."""

    name: str
    host: str
    port: int


class NodeScript(Script):
    """The variables of `node/node.sh.j2`."""

    nodes: Sequence[Peer]
    linux: bool
    locale: str  # options of initdb
    mount: str
    adopted: Sequence[str]  # the nodes with an adopted volume
    archive_slot: str  # empty without a WAL archive
    link: str  # the host name of the link to the other machine; empty without one
    log_bytes: int
    log_files: int


class AdoptedScript(Script):
    """The variables of `node/adopted.sh.j2`."""

    adopted_service: str
    mount: str
    data: str
    parameters: Mapping[str, str]
    secret_file: str  # as for postgresql.conf


class NewCluster(TypedDict):
    """The variables of `node/new_cluster.sh.j2`, which creates the roles and databases of a new cluster."""

    cluster: str
    patroni: bool
    session: str
    database: str
    owner: str
    roles: Sequence[str]
    databases: Sequence[DatabaseSpec]
    own_parameters: Sequence[str]  # the settings that haop or Patroni manages
    confirming: str  # the first synchronous_standby_names


class ComposeFile(TypedDict):
    """The variables of `compose/compose.yaml.j2`."""

    cluster: str
    compose: ComposeSpec
    node: Service | None  # the first node, for what all nodes have in common
    image: str  # of the nodes
    mount: str  # the volume that the image declares
    shared_environment: Mapping[str, str]
    services: Sequence[Service]
    guest: Service | None  # the adopted service
    endpoint_volume: str | None
    places: Mapping[str, Endpoint]  # the address of each node for its peers
    homes: PurePath  # the parent of all state directories
    home: PurePath | None  # the cluster's state directory
    socket: str
    own_cgroup: bool


class HostFile(TypedDict):
    """The variables of `hosts/host.yaml.j2`, the Compose file of one host."""

    cluster: str
    host: str
    compose: ComposeSpec
    services: Sequence[Service]
    mount: str
    image: str


class Tunnel(TypedDict):
    """The variables of `hosts/tunnel.cfg.j2`."""

    nodes: Sequence[NodeSpec]
    listen: str
    local: str  # the address at which the tunnel reaches the nodes of its host
    offset: int  # from a node's port to its port in the tunnel
    connections: int
    files: str  # the folder of the certificates


class GuardUnit(TypedDict):
    """The variables of `guard/guard.service.j2`. Paths and commands are quoted for systemd."""

    mark: str
    cluster: str
    container: bool
    command: str
    mounts: str
    config: str
    system: bool  # a system unit, not a user's
    environment: Sequence[str]
    environment_file: str
    user: str
    target: str


class CnpgManifest(TypedDict):
    """The variables of `export/cnpg.yaml.j2`."""

    name: str
    postgres: int
    database: str
    owner: str
    others: Sequence[str]  # the further databases
    extensions: Sequence[str]
    image: str
    physical: bool
    instances: int
    gibibytes: int
    sync: bool
    parameters: Mapping[str, str]
    libraries: Sequence[str]
    left_out: Sequence[str]  # the parameters that CloudNativePG does not allow
    places: str  # the nodes' addresses, for a comment
    hosts: str
    ports: str
    user: str
    key: str  # of that user's password in `.env`


class Initdb(TypedDict):
    """The variables of `hosts/initdb.sh.j2`, besides the cluster's name."""

    files: PurePath
    programs: str
    failure: PurePath
    kept: str  # the file of the settings that init scripts have made
    users: Mapping[str, str]  # by purpose, quoted for the shell


class Override(TypedDict):
    """The variables of `endpoint/override.yaml.j2`."""

    heading: str
    end: str
    service: str
    cluster: str
    keys: Mapping[str, object]  # of the Compose service
    entries: Mapping[str, Sequence[str]]
    project: str
    folder: str
    mount: str
    variables: Mapping[str, str]
    on_default: bool  # whether the service is only on Compose's implicit network
