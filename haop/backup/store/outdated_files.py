"""Warns if `haop restore cluster` runs with an older copy of `haop.toml` or `.env` than the lost machine had."""

from haop.backup.records import STORED_FILE
from haop.core.project import CONFIG, ENV, Project, applied, differences, env_file
from haop.core.project.names import ID_KEY
from haop.system.dialogue import Operator

_OF_MACHINE = ("backup.repository", "backup.accept_same_disk", "offsite", "OFFSITE_", ID_KEY)


def warn(project: Project, stored: applied.Files, operator: Operator) -> None:
    """Name the keys in which the project differs from the store's configuration, and save the store's files."""
    if not stored:
        return
    old, new = env_file.values(stored[ENV].decode()), env_file.values(project.text(ENV))
    changed = {
        CONFIG: differences.changed_keys(stored[CONFIG].decode(), project.config),
        ENV: [key for key in old | new if old.get(key) != new.get(key)],
    }
    for name, keys in changed.items():
        if named := [key for key in keys if not key.startswith(_OF_MACHINE)]:
            (saved := STORED_FILE.named(name.lstrip("."))).write(project, stored[name])
            operator.warn(
                f"the cluster starts with this folder's {name}, but last ran with other values of {', '.join(named)}",
                f"take the values that you want from {saved.path(project)}; then: haop up",
            )
