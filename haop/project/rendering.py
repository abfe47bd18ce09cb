"""Renders templates with a specification. Writes no files; an undefined name in a template is an error."""

import hashlib
import json
import secrets
import sys
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from haop.features import sidecar_kinds
from haop.model import settings
from haop.model.config.sections import OWN_PARAMETERS, layout
from haop.model.config.sidecar import LINK_ADDRESS
from haop.model.config.sizing import Machine, for_machine
from haop.model.config.spec import NODES_AT_MOST, ClusterSpec, Durability, node_image
from haop.model.service import Endpoint, Kind, Service
from haop.model.settings import quorum
from haop.model.text import size
from haop.model.versions import SUPPORTED, VERSIONS
from haop.project import Project
from haop.project.names import GUEST_CLIENT
from haop.project.placement import HOMES
from haop.system.files import shipped

if TYPE_CHECKING:
    from jinja2 import Environment

# Also with the builtin provider, text search and pg_trgm ask LC_CTYPE what a letter is; "C" knows only ASCII.
_LOCALE = "--locale=C.UTF-8"
_BUILTIN_PROVIDER = "--locale-provider=builtin --builtin-locale=C.UTF-8"
_CHECKSUM = "\n# Checksum, which shows an edit: "
_ROLES = Path(__file__).parents[1] / "postgres/sql/roles.sql"


def locale(postgres: int) -> str:
    """The options of initdb for texts that sort the same on every machine."""
    return f"{_BUILTIN_PROVIDER} {_LOCALE}" if VERSIONS[postgres].builtin_locale else _LOCALE


def stack(spec: ClusterSpec, endpoints: Mapping[str, Endpoint], networks: Sequence[str]) -> dict[str, str]:
    """The files of `stack/` that every runtime needs, as file name to content.

    Args:
        spec: the cluster as `haop.toml` declares it.
        endpoints: the address of each node for its peers.
        networks: the addresses of clients and standbys, as `pg_hba.conf` writes them.
    """
    sidecars = spec.all_sidecars.values()
    sidecar_files = dict.fromkeys(template for sidecar in sidecars for template in sidecar.templates)
    names = [
        "node.sh",
        "pg_hba.conf",
        "postgresql.conf",
        *sidecar_files,
        *(["adopted.sh"] if spec.application.volumes else []),
    ]
    # Patroni removes its own value when it promotes a node without standbys; it expects no names but its own choice.
    strict = "ANY 1 (*)" if spec.hosts else quorum(node.name for node in spec.nodes)
    version = VERSIONS[spec.postgres]
    values = {
        "cluster": spec.name,
        "postgres": spec.postgres,
        "version": version,
        "nodes": [{"name": name, "host": endpoint.host, "port": endpoint.port} for name, endpoint in endpoints.items()],
        "most_nodes": NODES_AT_MOST,
        "locale": locale(spec.postgres),
        "networks": networks,
        "host": "hostssl" if spec.require_tls or spec.hosts else "host",
        "parameters": spec.parameters,
        "sizing": {name: value for name, value in spec.sizing.items() if name not in spec.parameters},
        "copies_slots": spec.copies_slots,
        "archive_slot": settings.ARCHIVE if spec.has_archive else "",
        "link": LINK_ADDRESS.host if spec.has_link else "",
        "advances_archive_slot": spec.advances_archive_slot,
        "summarises": spec.has_archive and version.incremental_backups,
        **{key: value for sidecar in spec.sidecars.values() for key, value in sidecar.template_values.items()},
        "container": spec.deployment.in_containers,
        "patroni": bool(spec.hosts),
        "strict": strict if spec.sync_strict else "",
        "linux": spec.deployment.in_containers or sys.platform == "linux",
        "image": node_image(spec),
        "mount": layout(spec.postgres).mount,
        "data": layout(spec.postgres, adopted=True).data,
        "adopted": list(spec.application.volumes),
        "adopted_service": spec.application.service or "",
        "session": settings.options(settings.session_settings(spec.postgres)),
        "log_bytes": spec.local.log_bytes,
        "log_files": spec.local.log_files,
    }
    return _rendered(names, values)


def compose(
    project: Project,
    services: Mapping[str, Service],
    endpoints: Mapping[str, Endpoint],
    environment: Mapping[str, str],
) -> dict[str, str]:
    """The files of `stack/` that only a Compose stack has.

    Args:
        project: the cluster as `haop.toml` declares it, and its placement on this machine.
        services: the nodes and the sidecars. Only the names of their secrets are used.
        endpoints: the address of each node for its peers.
        environment: variables of every node's container.
    """
    spec, nodes = project.spec, [service for service in services.values() if service.kind is Kind.NODE]
    shared = dict(set.intersection(*(set(node.environment.items()) for node in nodes)))
    values = {
        "cluster": spec.name,
        "compose": spec.compose,
        "shared_environment": {name: shared[name] for name in nodes[0].environment if name in shared} | {**environment},
        "node": nodes[0],
        "homes": HOMES,
        "home": None if project.placement.no_home else project.home,
        "socket": project.placement.socket,
        "own_cgroup": project.placement.is_cgroupfs,
        "services": [service for service in services.values() if not service.is_guest],
        "guest": next((service for service in services.values() if service.is_guest), None),
        "endpoint_volume": spec.application.endpoint_volume,
        "places": endpoints,
        "session": settings.options(settings.session_settings(spec.postgres)),
        "database": spec.database,
        "owner": spec.owner,
        "roles": spec.roles,
        "databases": spec.all_databases,
        "own_parameters": sorted(OWN_PARAMETERS),
        "confirming": quorum(node.name for node in spec.nodes[1:]) if spec.durability is Durability.SYNC else "",
        "patroni": False,
    }
    names = ["compose.yaml", "apply.sh", "health.sh", "init_scripts.sh", "new_cluster.sh"]
    names += [GUEST_CLIENT] if spec.application.shares_machine else ()
    copies = {name: path for service in services.values() for name, path in service.files.items()}
    texts = {name: path.read_text(encoding="utf-8") for name, path in {"roles.sql": _ROLES, **copies}.items()}
    files = _rendered(names, values)
    return {**{name: _signed(text) if name.endswith(".yaml") else text for name, text in files.items()}, **texts}


def guest() -> dict[str, str]:
    """The file of `stack/` that only the endpoint in an application's Compose project needs."""
    return _rendered([GUEST_CLIENT], {})


def is_unedited(text: str) -> bool:
    """Whether a file has the checksum with which haop rendered it, perhaps for another machine."""
    return text == _signed(text.rpartition(_CHECKSUM)[0])


def _signed(text: str) -> str:
    return f"{text}{_CHECKSUM}{hashlib.sha256(text.encode()).hexdigest()[:16]}\n"


def hosts(spec: ClusterSpec, by_host: Mapping[str, Mapping[str, Service]]) -> dict[str, str]:
    """The files of `stack/` for a cluster over several machines: a Compose file for each, and images' folders.

    Args:
        spec: the cluster as `haop.toml` declares it.
        by_host: the services of each host.
    """
    template, files = _environment().get_template("hosts/host.yaml.j2"), {}
    for host, services in by_host.items():
        values = {"cluster": spec.name, "host": host, "compose": spec.compose, "services": list(services.values())}
        values |= {"mount": layout(spec.postgres).mount, "image": node_image(spec)}
        files[f"{host}.yaml"] = template.render(values)
        for service in services.values():
            files |= {name: path.read_text(encoding="utf-8") for name, path in service.files.items()}
    return files


def new_cluster(spec: ClusterSpec, shared: Iterable[str], more: Mapping[str, object]) -> dict[str, str]:
    """The files with which a node of Patroni runs init scripts, by name.

    Args:
        spec: the cluster as `haop.toml` declares it.
        shared: the settings that Patroni manages.
        more: the values of `initdb.sh`.
    """
    values = {
        "cluster": spec.name,
        "database": spec.database,
        "owner": spec.owner,
        "roles": spec.roles,
        "databases": spec.all_databases,
        "confirming": "",
        "patroni": True,
        "session": settings.options(settings.session_settings(spec.postgres)),
        "own_parameters": sorted({*OWN_PARAMETERS, *shared}),
    }
    files = _rendered(["initdb.sh", "new_cluster.sh", "init_scripts.sh"], {**values, **more})
    return {**files, "roles.sql": _ROLES.read_text(encoding="utf-8")}


def project(spec: ClusterSpec, machine: Machine | None = None) -> dict[str, str]:
    """The files that `haop init` writes next to `stack/`, as file name to content. Each call makes new passwords.

    With a `machine`, memory and WAL are sized for it.
    """
    environment = _environment()
    toml = environment.get_template("project/haop.toml.j2").render(
        name=spec.name,
        postgres=spec.postgres,
        supported=SUPPORTED,
        runtime=spec.runtime,
        engine=spec.engine,
        durability=spec.durability,
        database=spec.database,
        owner=spec.owner,
        extensions=spec.extensions,
        databases=spec.databases,
        roles=[role for role in spec.roles if role not in {database.owner for database in spec.databases}],
        nodes=spec.nodes,
        parameters=spec.parameters,
        sizing=for_machine(machine, len(spec.nodes)) if machine else {},
        machine=machine,
        size=size,
        require_tls=spec.require_tls,
        places=spec.hosts,
        endpoint=spec.endpoint,
        sync_strict=spec.sync_strict,
        bindir=spec.local.bindir,
        image=spec.compose.image,
        compose=spec.compose,
        sidecars=spec.sidecars,
        kinds=[kind.name for kind in sidecar_kinds()],
    )
    keys = [key for sidecar in spec.sidecars.values() for key in sidecar.keys]
    keys += map(spec.password_key, spec.roles)
    env = environment.get_template("project/env.j2")
    shape = {"name": spec.name, "runtime": spec.runtime, "owner": spec.owner, "keys": keys}
    return {
        "haop.toml": toml,
        ".env": env.render(
            shape, example=False, secret=lambda: secrets.token_urlsafe(24), identity=lambda: secrets.token_hex(8)
        ),
        ".env.example": env.render(shape, example=True, secret=lambda: "change-me", identity=lambda: "change-me"),
        ".gitignore": environment.get_template("project/gitignore.j2").render(),
    }


def script(name: str, spec: ClusterSpec) -> str:
    """A script that haop runs itself, and that is not in `stack/`."""
    return _rendered([name], {"version": VERSIONS[spec.postgres], "container": spec.deployment.in_containers})[name]


def unit(values: Mapping[str, object]) -> str:
    """A systemd unit that runs the guard."""
    return _rendered(["guard.service"], values)["guard.service"]


def tunnel(values: Mapping[str, object]) -> str:
    """HAProxy's configuration for the tunnel of a host."""
    return _rendered(["tunnel.cfg"], values)["tunnel.cfg"]


def override(values: Mapping[str, object]) -> str:
    """The lines for an application's Compose project that make the endpoint its database service."""
    return _rendered(["endpoint/override.yaml"], values)["endpoint/override.yaml"]


def manifest(values: Mapping[str, object]) -> str:
    """A CloudNativePG `Cluster` manifest."""
    return _rendered(["cnpg.yaml"], values)["cnpg.yaml"]


def page(name: str, values: Mapping[str, object]) -> str:
    """An HTML page; every value is escaped."""
    return _environment(escaping=True).get_template(f"{name}.j2").render(values)


def _rendered(names: Sequence[str], values: Mapping[str, object]) -> dict[str, str]:
    environment = _environment()
    return {name: environment.get_template(f"{name}.j2").render(values) for name in names}


def _yaml(value: object) -> str:
    """A scalar or a list in YAML: JSON, with each dollar doubled, because Compose interpolates variables."""
    return json.dumps(value).replace("$", "$$")


def _toml(text: str) -> str:
    """A basic string of TOML; it has the same escapes as JSON."""
    return json.dumps(text, ensure_ascii=False)


@cache  # it takes longer to compile a template than to render it
def _environment(*, escaping: bool = False) -> "Environment":
    """Finds a template by its path, or by its name alone in any feature's folder: `node.sh.j2` renders `node.sh`."""
    from jinja2 import Environment, FileSystemLoader, StrictUndefined  # noqa: PLC0415 - `haop status` may load this module

    from haop.project.template_cache import TemplateCache  # noqa: PLC0415 - the same

    templates = shipped("templates")
    environment = Environment(
        loader=FileSystemLoader([templates, *sorted(path for path in templates.iterdir() if path.is_dir())]),
        undefined=StrictUndefined,
        bytecode_cache=None if escaping else TemplateCache(),  # it does not tell the two apart
        keep_trailing_newline=True,
        autoescape=escaping,  # noqa: S701 - off for shell, TOML and PostgreSQL settings
    )
    environment.filters |= {"yaml": _yaml, "interpolated": json.dumps, "toml": _toml}
    return environment
