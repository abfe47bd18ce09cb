"""A project: its folder with `haop.toml` and `.env`, the applied configuration, and the cluster's records.

Begin with `load` in `loading.py`, and `Project` in `base.py`.
"""

from haop.core.project.base import Edit, Event, Project, actor, newest_events
from haop.core.project.credentials import Secrets, require_usable
from haop.core.project.identity import cluster_id, records_of
from haop.core.project.loading import former_name, load, load_folder, load_for_guard, peek
from haop.core.project.location import adopted_projects, find, require_own_files
from haop.core.project.names import CONFIG, ENV, STACK

__all__ = [
    "CONFIG", "ENV", "STACK", "Edit", "Event", "Project",
    "Secrets", "actor", "adopted_projects", "cluster_id", "find", "former_name", "load", "load_folder",
    "load_for_guard", "newest_events", "peek", "records_of", "require_own_files", "require_usable",
]  # fmt: skip
