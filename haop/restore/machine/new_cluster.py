"""The project for a store without a configuration, as of haop 0.4.0, or with that of a cluster over several hosts."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from haop.backup.recovery import Recovery
from haop.core.cluster import Cluster
from haop.core.operations import init, sizing
from haop.core.operations.apply import save_edits
from haop.core.operations.other_machine import parse_spec
from haop.core.project import CONFIG, ENV, Edit, applied, env_file, rendering, toml_text
from haop.core.project.names import ID_KEY
from haop.core.state.records.configuration import CERTIFICATE, PRIVATE_KEY
from haop.errors import BadConfiguration, Refused
from haop.model.config import reading
from haop.model.settings import SUPERUSER
from haop.model.versions import POSTGRES_VERSIONS, SUPPORTED
from haop.restore.machine.stored import StoredProject


def name(stored: StoredProject) -> str:
    """Return the cluster's name: that of its folder in the store."""
    return init.name_from(Path(stored.access.url))


def project_files(stored: StoredProject, root: Path, postgres: int | None) -> dict[str, str]:
    """Return the files of `haop init` for the version of the backups. The database's name is not known yet."""
    if not (major := stored.lineage.repository.postgres or postgres):
        raise Refused("the store does not say which PostgreSQL has made these backups", hint="name it: --postgres 17")
    if major not in POSTGRES_VERSIONS:
        raise Refused(f"this haop does not know PostgreSQL {major}", hint=f"it runs {SUPPORTED}")
    runtime = "local" if stored.access.is_loopback else init.choose_runtime().runtime
    spec = init.specification(root, init.InitOptions(name=name(stored), postgres=major), runtime)
    spec = replace(spec, sidecars={}, require_tls=False)  # the application may not have used TLS
    files = rendering.project_files(spec, sizing.measure(spec, root))
    return carried_from_hosts(files, stored.of_hosts) if stored.of_hosts else files


def carried_from_hosts(new: Mapping[str, str], of_hosts: applied.Files) -> dict[str, str]:
    """Return a new project's files with the databases, roles, settings, passwords and CA of a cluster over hosts.

    Nothing that names its hosts or its nodes is carried over.
    """
    config, env = of_hosts[CONFIG].decode(), of_hosts[ENV].decode()
    theirs, document = reading.parse(reading.normalise_text(config)), reading.parse(new[CONFIG])
    document |= {table: theirs[table] for table in ("database", "databases", "roles") if table in theirs}
    document["postgres"]["parameters"] = theirs.get("postgres", {}).get("parameters", {})
    text = toml_text.with_document(new[CONFIG], document)
    if (image := theirs.get("compose", {}).get("image")) and "compose" in document:
        text = toml_text.with_key(text, "compose", "image", image)
    text = toml_text.with_key(text, "cluster", "environment", parse_spec(config).environment)
    keys = [key for key in env_file.raw_values(env) if key != ID_KEY]
    authority = (CERTIFICATE.named("ca").in_project, PRIVATE_KEY.named("ca").in_project)
    carried = {name: of_hosts[name].decode() for name in authority} if {*authority} <= of_hosts.keys() else {}
    return {**new, **carried, CONFIG: text, ENV: env_file.with_values_of(new[ENV], env, keys)}


def fitted_to_data(cluster: Cluster, recovery: Recovery) -> Cluster:
    """Write the largest database of the restored data, its owner, and the data's settings into `haop.toml`."""

    def table(name: str, values: dict[str, str]) -> Edit:
        return Edit(CONFIG, partial(toml_text.with_table, table=name, values=values))

    for database, owner in recovery.databases:
        shared = {"DATABASE_PASSWORD": cluster.secrets.postgres_password} if owner == SUPERUSER else {}
        with suppress(BadConfiguration):  # haop.toml does not take every name
            cluster = cluster.edited(
                table("database", {"name": database, "owner": owner}),
                Edit(ENV, partial(env_file.with_values, changes=shared)),
            )
            break
    for setting, value in recovery.settings.items():
        with suppress(BadConfiguration):  # haop needs a higher limit
            cluster = cluster.edited(table("postgres.parameters", {setting: value}))
    return save_edits(cluster)
