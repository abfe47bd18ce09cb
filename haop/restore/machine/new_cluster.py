"""The project for a store without a configuration, as of haop 0.4.0 or of a cluster over several hosts."""

from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from haop.backup.recovery import Recovery
from haop.core.cluster import Cluster
from haop.core.operations import init, sizing
from haop.core.operations.apply import save_edits
from haop.core.project import CONFIG, ENV, Edit, env_file, rendering, toml_text
from haop.errors import BadConfiguration, Refused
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
    return rendering.project_files(spec, sizing.measure(spec, root))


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
