"""Keeps the defaults of `defaults.py` on, once they run."""

from functools import partial

from haop.backup import defaults
from haop.backup.config import Archive, Offsite, archive_with_files
from haop.backup.store.setup import drill_edit
from haop.core.cluster import Cluster
from haop.core.project import CONFIG, Edit, loading, toml_text


def with_running_values(cluster: Cluster) -> Cluster:
    """Return the cluster with the missing keys whose work runs already, as after a checkout of an older `haop.toml`."""
    project = cluster.project
    lacks_files, lacks_drill = defaults.are_files_undecided(project.spec), defaults.is_drill_undecided(project.spec)
    if project.is_applied or not (lacks_files or lacks_drill):
        return cluster
    running, edits = loading.load(project.root).spec.sidecars, []
    if lacks_files and archive_with_files(running):
        edits.append(Edit(CONFIG, partial(toml_text.with_table, table=Archive.name, values={"files": True})))
    if lacks_drill and any(store.drill_seconds for store in Offsite.among(running).values()):
        edits.append(drill_edit(is_on=True))
    return cluster.edited(*edits) if edits else cluster
