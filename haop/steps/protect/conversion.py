"""Converts `haop.toml` and `.env` between a protected container and a cluster, with the user's edits."""

import re
from collections.abc import Collection, Mapping

from haop.application.adoption_record import AdoptionRecord
from haop.core.operations.init import check_config
from haop.core.project import CONFIG, ENV, Project, env_file, rendering, toml_text
from haop.core.project.names import ID_KEY
from haop.model.authentication import ADMIN_KEY
from haop.model.config import secret_settings
from haop.model.config.container import OF_CLUSTERS, TABLE
from haop.model.config.spec import ClusterSpec

# In `.env`: the superuser that an adoption has created. A restore of the cluster's time brings that role back.
SUPERUSER_KEY = "CLUSTER_SUPERUSER"
_STRING = re.compile(r""""(?:\\.|[^"\\])*"|'[^']*'""")
_PASSWORDS = ("POSTGRES_PASSWORD", "DATABASE_PASSWORD")
_OF_THE_SERVER = (TABLE, "database", "cluster.runtime")
_OF_THE_CLUSTER = (*_OF_THE_SERVER, *OF_CLUSTERS, "guard.enabled", "objectives")


def for_cluster(protected: Project, new: Mapping[str, str]) -> dict[str, str]:
    """Return the files of a new cluster, with the settings and passwords of the protected container's project."""
    env = env_file.with_values(protected.text(ENV), {SUPERUSER_KEY: None})
    present = env_file.values(env).keys() - {*_PASSWORDS, "REWIND_USER"}
    present = {key for key in present if not key.startswith(secret_settings.PREFIX)}  # The server has the newer ones.
    env = env_file.with_values_of(env, new[ENV], [key for key in env_file.values(new[ENV]) if key not in present])
    return {**new, CONFIG: _config(protected, new[CONFIG], _OF_THE_SERVER), ENV: env}


def for_container(cluster: Project, record: AdoptionRecord, spec: ClusterSpec) -> dict[str, str]:
    """Return the files of a protected container's project, with those of the cluster's settings that apply to it."""
    new, env = rendering.project_files(spec), cluster.text(ENV)
    chosen_by_haop = {account.password_key for account in record.accounts}  # the user may have no other copy
    created = next((account.name for account in record.accounts if account.made), None)
    env = env_file.with_values(env, {**dict.fromkeys({*_PASSWORDS} - chosen_by_haop), SUPERUSER_KEY: created})
    # This machine remembers the cluster's ID as undone, and refuses an old copy of its folder.
    env = env_file.with_values_of(env, new[ENV], [ID_KEY, *({ADMIN_KEY} - env_file.values(env).keys())])
    return {**new, CONFIG: _config(cluster, new[CONFIG], _OF_THE_CLUSTER), ENV: env}


def chosen_passwords(env: Mapping[str, str]) -> list[str]:
    """Return the keys of a protected container's `.env` with a password that an adoption gave a role of the user."""
    return [key for key in _PASSWORDS if key in env and not (key == "POSTGRES_PASSWORD" and SUPERUSER_KEY in env)]


def _config(old: Project, new: str, left_out: Collection[str]) -> str:
    """Return the new `haop.toml` with the keys of the old one, and with the user's own comments at its end."""
    of_haop = new + rendering.project_files(old.spec)[CONFIG]
    for table, keys in toml_text.parse(old.config).items():
        if table not in left_out:
            kept = {key: value for key, value in keys.items() if f"{table}.{key}" not in left_out}
            new = toml_text.with_table(new, table, kept)
    for line in map(str.strip, old.config.splitlines()):
        if "#" in _STRING.sub("", line) and line.rpartition("#")[2] not in of_haop:
            new += f"{line}\n" if line.startswith("#") else f"# {line}\n"
    check_config(new)
    return new
