"""Renders the templates of a cluster as text, and writes no files.

`template_values.py` declares the variables of the files of `stack/`. An undefined name in a template is an error.
"""

import hashlib
import json
import os
import secrets
import sys
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from typing import TYPE_CHECKING

from haop.core.project import Project, template_values
from haop.core.project.names import ENDPOINT_CLIENT
from haop.core.state import directory
from haop.errors import BadConfiguration
from haop.features import sidecar_kinds
from haop.model import settings
from haop.model.config import hba, secret_settings
from haop.model.config.sections import OWN_PARAMETERS, image_layout
from haop.model.config.sidecar import LINK_ADDRESS
from haop.model.config.sizing import Machine, settings_for_machine
from haop.model.config.spec import NODES_AT_MOST, ClusterSpec, Durability, node_image
from haop.model.service import Endpoint, Kind, Service
from haop.model.settings import synchronous_standby_names
from haop.model.text import size
from haop.model.versions import SUPPORTED, VERSIONS
from haop.system.files import PACKAGE, shipped

if TYPE_CHECKING:
    from jinja2 import Environment

# Also with the builtin provider, text search and pg_trgm ask LC_CTYPE what a letter is; "C" knows only ASCII.
_LOCALE = "--locale=C.UTF-8"
_BUILTIN_PROVIDER = "--locale-provider=builtin --builtin-locale=C.UTF-8"
_CHECKSUM = "\n# Checksum, which shows an edit: "
_ROLES = PACKAGE / "clients/postgres/sql/roles.sql"


def initdb_locale_options(postgres: int) -> str:
    """Return the options of initdb with which text sorts the same on every machine."""
    return f"{_BUILTIN_PROVIDER} {_LOCALE}" if VERSIONS[postgres].builtin_locale else _LOCALE


def stack_files(
    spec: ClusterSpec, endpoints: Mapping[str, Endpoint], networks: Sequence[str], own_roles: Sequence[str] = ()
) -> dict[str, str]:
    """Render the files of `stack/` that every runtime needs, and return their texts by file name.

    Args:
        spec: the cluster as `haop.toml` declares it.
        endpoints: the address of each node for its peers.
        networks: the addresses of clients and standbys, as `pg_hba.conf` writes them.
        own_roles: haop's roles, which `database.hba` does not restrict.
    """
    sidecar_values = {
        key: value for sidecar in spec.sidecars.values() for key, value in sidecar.template_values.items()
    }
    sidecar_files = dict.fromkeys(name for sidecar in spec.all_sidecars.values() for name in sidecar.templates)
    of_sidecars = _render_all(sidecar_files, {**_script_values(spec), **sidecar_values})
    if not spec.managed_nodes:
        return of_sidecars
    return {
        "node.sh": _render("node.sh", _node_script_values(spec, endpoints)),
        "pg_hba.conf": _render("pg_hba.conf", _pg_hba_values(spec, networks, own_roles)),
        "postgresql.conf": _render("postgresql.conf", _postgresql_conf_values(spec)),
        **of_sidecars,
        **_render_all(["adopted.sh"] if spec.application.volumes else [], _adopted_script_values(spec)),
    }


def secret_settings_files(spec: ClusterSpec, env: Mapping[str, str]) -> dict[str, str]:
    """Return the secret file of a node with the settings whose values are in `.env`, by its name; or no file.

    Raises:
        BadConfiguration: `.env` has no usable value for one of them, or the nodes are not containers.
    """
    lines = []
    for name, key in secret_settings.keys(spec.parameters).items():
        if not spec.deployment.in_containers:
            problem = f"postgres.parameters.{name}: only nodes in containers take a value from .env"
            raise BadConfiguration(problem, hint="write the value into haop.toml")
        if key not in env or "\n" in env[key]:
            problem = f"postgres.parameters.{name} needs the key {key} in .env, with one line as its value"
            raise BadConfiguration(problem, hint="add that key; or remove the setting from haop.toml")
        value = env[key].replace("\\", "\\\\").replace("'", "''")
        lines.append(f"{name} = '{value}'\n")
    return {secret_settings.FILE: "".join(lines)} if lines else {}


def compose_files(
    project: Project,
    services: Mapping[str, Service],
    endpoints: Mapping[str, Endpoint],
    environment: Mapping[str, str],
) -> dict[str, str]:
    """Render the files of `stack/` that only a Compose stack has, and return their texts by file name.

    Args:
        project: the cluster as `haop.toml` declares it, and its placement on this machine.
        services: the nodes and the sidecars. Only the names of their secrets are used.
        endpoints: the address of each node for its peers.
        environment: variables of every node's container.
    """
    spec, nodes = project.spec, [service for service in services.values() if service.kind is Kind.NODE]
    variables = nodes[0].environment.items() if nodes else ()
    shared = dict(each for each in variables if all(each in node.environment.items() for node in nodes))
    values = template_values.ComposeFile(
        cluster=spec.name,
        compose=spec.compose,
        shared_environment={**shared, **environment},
        node=next(iter(nodes), None),
        image=node_image(spec),
        mount=spec.layout.mount,
        homes=directory.ROOT,
        home=None if project.placement.no_home else project.state_directory,
        socket=project.placement.socket,
        own_cgroup=project.placement.is_cgroupfs,
        services=[service for service in services.values() if not service.is_adopted],
        guest=next((service for service in services.values() if service.is_adopted), None),
        endpoint_volume=spec.application.endpoint_volume,
        places=endpoints,
    )
    static_files = {name: path for service in services.values() for name, path in service.files.items()}
    texts = {name: path.read_text(encoding="utf-8") for name, path in static_files.items()}
    return {
        "compose.yaml": _with_checksum(_render("compose.yaml", values)),
        "apply.sh": _render("apply.sh", _script_values(spec)),
        **(_node_files(spec) if nodes else {}),
        **(adopted_service_files() if spec.application.shares_machine else {}),
        **texts,
    }


def _node_files(spec: ClusterSpec) -> dict[str, str]:
    expects_guard = spec.guard.enabled and not spec.follows  # no guard promotes a follower
    return {
        "health.sh": _render("health.sh", {**_script_values(spec), "expects_guard": expects_guard}),
        "init_scripts.sh": _render("init_scripts.sh", _script_values(spec)),
        "new_cluster.sh": _render("new_cluster.sh", _new_cluster_values(spec)),
        "roles.sql": _ROLES.read_text(encoding="utf-8"),
    }


def adopted_service_files() -> dict[str, str]:
    """Render the client script of an adopted service, and return its text by its file name in `stack/`."""
    return _render_all([ENDPOINT_CLIENT], {})


def is_unedited(text: str) -> bool:
    """Return whether a file has the checksum with which haop rendered it, perhaps for another machine."""
    return text == _with_checksum(text.rpartition(_CHECKSUM)[0])


def _with_checksum(text: str) -> str:
    return f"{text}{_CHECKSUM}{hashlib.sha256(text.encode()).hexdigest()[:16]}\n"


def host_files(spec: ClusterSpec, by_host: Mapping[str, Mapping[str, Service]]) -> dict[str, str]:
    """Render a Compose file for each host, and return these and the images' build files by their names in `stack/`.

    Args:
        spec: the cluster as `haop.toml` declares it.
        by_host: the services of each host.
    """
    files = {}
    for host, services in by_host.items():
        values = template_values.HostFile(
            cluster=spec.name,
            host=host,
            compose=spec.compose,
            services=list(services.values()),
            mount=image_layout(spec.postgres).mount,
            image=node_image(spec),
        )
        files[f"{host}.yaml"] = _render("hosts/host.yaml", values)
        for service in services.values():
            files |= {name: path.read_text(encoding="utf-8") for name, path in service.files.items()}
    return files


def new_cluster_files(
    spec: ClusterSpec, managed_by_patroni: Iterable[str], initdb_values: template_values.Initdb
) -> dict[str, str]:
    """Render the files with which a Patroni node creates a new cluster, and return their texts by file name.

    Args:
        spec: the cluster as `haop.toml` declares it.
        managed_by_patroni: the settings that Patroni manages.
        initdb_values: the values of `initdb.sh`.
    """
    return {
        "initdb.sh": _render("initdb.sh", {"cluster": spec.name, **initdb_values}),
        "new_cluster.sh": _render("new_cluster.sh", _new_cluster_values(spec, managed_by_patroni)),
        "init_scripts.sh": _render("init_scripts.sh", _script_values(spec)),
        "roles.sql": _ROLES.read_text(encoding="utf-8"),
    }


def project_files(spec: ClusterSpec, machine: Machine | None = None) -> dict[str, str]:
    """Render `haop.toml`, `.env` and the other files of a new project, by file name. Each call makes new passwords.

    With a `machine`, memory and WAL are sized for it.
    """
    environment = _environment()
    names = ("protected.toml.j2", "protected.env.j2") if spec.container else ("haop.toml.j2", "env.j2")
    config, env = map(environment.get_template, names)
    toml = config.render(
        container=spec.container,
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
        sizing=settings_for_machine(machine, len(spec.nodes)) if machine else {},
        machine=machine,
        size=size,
        require_tls=spec.require_tls,
        hba=spec.hba,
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
    env_values = {"name": spec.name, "runtime": spec.runtime, "owner": spec.owner, "keys": keys}
    return {
        "haop.toml": toml,
        ".env": env.render(
            env_values, example=False, secret=lambda: secrets.token_urlsafe(24), identity=lambda: secrets.token_hex(8)
        ),
        ".env.example": env.render(env_values, example=True, secret=lambda: "change-me", identity=lambda: "change-me"),
        ".gitignore": environment.get_template("project/gitignore.j2").render(),
    }


def script(name: str, spec: ClusterSpec) -> str:
    """Render a script that haop runs itself, and that is not in `stack/`."""
    return _render(name, {"version": VERSIONS[spec.postgres], "container": spec.deployment.in_containers})


def restore_files(spec: ClusterSpec) -> dict[str, str]:
    """Render `backup.sh`, and the settings that name its libraries, for a restore that does not use `stack/`."""
    values = {**_script_values(spec), **spec.sidecars["backup"].template_values}
    settings_file = {"postgresql.conf": _render("postgresql.conf", _postgresql_conf_values(spec))}
    return {"backup.sh": _render("backup.sh", values), **(settings_file if spec.managed_nodes else {})}


def offsite_script() -> str:
    """Render `offsite.sh` for a command that has no project. It keeps its files beside the folder of its secrets."""
    return _render("offsite.sh", {"cluster": "", "container": False})


def guard_unit(values: template_values.GuardUnit) -> str:
    """Render the systemd unit that runs the guard."""
    return _render("guard.service", values)


def tunnel_config(values: template_values.Tunnel) -> str:
    """Render HAProxy's configuration for the TLS tunnel of a host."""
    return _render("tunnel.cfg", values)


def override(values: template_values.Override) -> str:
    """Render the Compose override that makes haop's endpoint the database service of an application."""
    return _render("endpoint/override.yaml", values)


def cnpg_manifest(values: template_values.CnpgManifest) -> str:
    """Render a CloudNativePG `Cluster` manifest."""
    return _render("cnpg.yaml", values)


def html_page(name: str, values: Mapping[str, object]) -> str:
    """Render an HTML page, with every value escaped."""
    return _environment(escaping=True).get_template(f"{name}.j2").render(values)


def _script_values(spec: ClusterSpec) -> template_values.Script:
    return template_values.Script(
        cluster=spec.name,
        postgres=spec.postgres,
        version=VERSIONS[spec.postgres],
        container=spec.deployment.in_containers,
        patroni=bool(spec.hosts),
        image=node_image(spec),
        session=settings.libpq_options(settings.session_settings(spec.postgres)),
        advances_archive_slot=spec.advances_archive_slot,
        manages_nodes=spec.deployment.manages_nodes,
    )


def _node_script_values(spec: ClusterSpec, endpoints: Mapping[str, Endpoint]) -> template_values.NodeScript:
    return template_values.NodeScript(
        **_script_values(spec),
        nodes=[{"name": name, "host": endpoint.host, "port": endpoint.port} for name, endpoint in endpoints.items()],
        linux=_runs_on_linux(spec),
        locale=initdb_locale_options(spec.postgres),
        mount=image_layout(spec.postgres).mount,
        adopted=list(spec.application.volumes),
        archive_slot=settings.ARCHIVE if spec.has_archive else "",
        link=LINK_ADDRESS.host if spec.has_link else "",
        log_bytes=spec.local.log_bytes,
        log_files=spec.local.log_files,
    )


def _adopted_script_values(spec: ClusterSpec) -> template_values.AdoptedScript:
    return template_values.AdoptedScript(
        **_script_values(spec),
        adopted_service=spec.application.service or "",
        mount=image_layout(spec.postgres).mount,
        data=image_layout(spec.postgres, adopted=True).data,
        parameters=secret_settings.in_clear(spec.parameters),
        secret_file=_secret_settings_file(spec),
    )


def _pg_hba_values(spec: ClusterSpec, networks: Sequence[str], own_roles: Sequence[str]) -> template_values.PgHba:
    host, rules = "hostssl" if spec.require_tls or spec.hosts else "host", hba.Rules(spec.hba, own_roles)
    return template_values.PgHba(
        cluster=spec.name,
        host=host,
        networks=networks,
        lines=[line for network in networks for line in rules.lines(host, network)],
        patroni=bool(spec.hosts),
    )


def _postgresql_conf_values(spec: ClusterSpec) -> template_values.PostgresqlConf:
    # Patroni removes its own value when it promotes a node without standbys; it expects no names but its own choice.
    strict = "ANY 1 (*)" if spec.hosts else synchronous_standby_names(node.name for node in spec.nodes)
    return template_values.PostgresqlConf(
        cluster=spec.name,
        container=spec.deployment.in_containers,
        linux=_runs_on_linux(spec),
        most_nodes=NODES_AT_MOST,
        parameters=secret_settings.in_clear(spec.parameters),
        secret_file=_secret_settings_file(spec),
        sizing={name: value for name, value in spec.sizing.items() if name not in spec.parameters},
        copies_slots=spec.copies_slots,
        strict=strict if spec.sync_strict else "",
    )


def _secret_settings_file(spec: ClusterSpec) -> str:
    """Return the path of `secret_settings_files` in a node's container; "" if there are no such settings."""
    folder = "/etc/haop" if spec.hosts else "/run/haop/secrets"
    return f"{folder}/{secret_settings.FILE}" if secret_settings.keys(spec.parameters) else ""


def _new_cluster_values(spec: ClusterSpec, managed_by_patroni: Iterable[str] = ()) -> template_values.NewCluster:
    names_standbys = spec.durability is Durability.SYNC and not spec.hosts  # Patroni chooses them itself
    return template_values.NewCluster(
        cluster=spec.name,
        patroni=bool(spec.hosts),
        session=settings.libpq_options(settings.session_settings(spec.postgres)),
        database=spec.database,
        owner=spec.owner,
        roles=spec.roles,
        databases=spec.all_databases,
        own_parameters=sorted({*OWN_PARAMETERS, *managed_by_patroni}),
        confirming=synchronous_standby_names(node.name for node in spec.nodes[1:]) if names_standbys else "",
    )


def _runs_on_linux(spec: ClusterSpec) -> bool:
    return spec.deployment.in_containers or sys.platform == "linux"


def _render(name: str, values: Mapping[str, object]) -> str:
    return _environment().get_template(f"{name}.j2").render(values)


def _render_all(names: Iterable[str], values: Mapping[str, object]) -> dict[str, str]:
    return {name: _render(name, values) for name in names}


def _yaml(value: object) -> str:
    """Return a scalar or a list as YAML: JSON with each dollar doubled, because Compose interpolates variables."""
    return json.dumps(value).replace("$", "$$")


def _toml(text: str) -> str:
    """Return a basic string of TOML; it has the same escapes as JSON."""
    return json.dumps(text, ensure_ascii=False)


@cache  # it takes longer to compile a template than to render it
def _environment(*, escaping: bool = False) -> Environment:
    """Return the Jinja environment of haop's templates.

    It finds a template by its path, or by its name alone in any feature's folder: `node.sh.j2` renders `node.sh`.
    """
    from jinja2 import Environment, FileSystemLoader, StrictUndefined  # noqa: PLC0415 - `haop status` may load this module

    from haop.core.project.template_cache import TemplateCache  # noqa: PLC0415 - the same

    templates = shipped("templates")
    environment = Environment(
        loader=FileSystemLoader([templates, *sorted(path for path in templates.iterdir() if path.is_dir())]),
        undefined=StrictUndefined,
        bytecode_cache=None if escaping else TemplateCache(),  # it does not tell the two apart
        keep_trailing_newline=True,
        autoescape=escaping,  # noqa: S701 - off for shell, TOML and PostgreSQL settings
    )
    environment.globals["python"] = os.path.realpath(sys.executable)  # for local processes; it needs no library
    environment.filters |= {"yaml": _yaml, "interpolated": json.dumps, "toml": _toml}
    return environment
