"""The step of `haop up` that turns on the defaults of the backups which a project's `haop.toml` has no key for."""

from dataclasses import replace
from functools import partial
from pathlib import Path

from haop.application.stack_record import stack_of
from haop.backup import commands, default_keys, defaults, disk, post_restore, space
from haop.backup.config import Archive, Offsite
from haop.backup.files.feature import task_of
from haop.backup.store.setup import drill_edit
from haop.cli.commands.files_option import FilesSetup
from haop.cli.dialogue import Terminal
from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.operations.status import Assessment
from haop.core.project import CONFIG, Edit, Project, applied, config_file, placement, toml_text
from haop.core.state.records import replacement
from haop.model.config.spec import node_image
from haop.model.health import health
from haop.model.hint import Hint
from haop.model.text import size
from haop.system.tolerance import tolerated


def choose(cluster: Cluster, files: FilesSetup) -> Cluster:
    """Measure what is not decided, say what is turned on, and return the cluster with those keys. Writes nothing."""
    project = cluster.project
    if project.spec.rehearsal or replacement.pending(project):
        return cluster
    if (project.spec.hosts or placement.has_run(project.records)) and not applied.is_of_this_haop(project):
        cluster = _with_plain_defaults(cluster)
    cluster = default_keys.with_running_values(cluster)
    if defaults.are_files_undecided(cluster.project.spec):
        with tolerated("the application's files were not measured"):
            files.choose_for(cluster.project.spec, stack_of(project), node_image(project.spec))
    edits = [files.edit] if files.edit else []
    if defaults.is_drill_undecided(cluster.project.spec):
        with tolerated("the size of the offsite drill was not measured"):
            edits += _choose_drill(cluster, files)
    return cluster.edited(*edits) if edits else cluster


def with_first_snapshot(cluster: Cluster, files: FilesSetup, of_up: Assessment) -> Assessment:
    """Take the first snapshot of files that were turned on, and return the status after it."""
    if not (files.is_turned_on and of_up.status.primary):
        return of_up
    with tolerated("the first snapshot of the files has failed"):
        files.take_first_snapshot(cluster.project.root)
    return _status_after(cluster, of_up)


def needs_first_backup(project: Project) -> bool:
    """Return whether a project on one machine is about to start for the first time, with a schedule of backups."""
    is_new = not (project.spec.hosts or placement.has_run(project.records))
    return is_new and bool(Archive.among(project.spec.sidecars)[Archive.name].times)


def with_first_backup(cluster: Cluster, of_up: Assessment) -> Assessment:
    """Wait for the first backup of a new cluster, so that a drill neither aborts it nor has to refuse."""
    if not of_up.status.primary:
        return of_up
    with tolerated("the first backup has failed"):
        post_restore.take_first_backup(cluster, Terminal())
    return _status_after(
        cluster, replace(of_up, findings=tuple(finding for finding in of_up.findings if finding.code != "backup-none"))
    )


def _status_after(cluster: Cluster, of_up: Assessment) -> Assessment:
    """Return the present status, with the findings that only `haop up` has."""
    later = status.observe(cluster)
    codes = {finding.code for finding in later.findings}
    only_of_up = (finding for finding in of_up.findings if finding.code not in codes)
    findings = (*later.findings, *only_of_up)
    return replace(later, findings=findings, health=health(later.status, findings))


def _with_plain_defaults(cluster: Cluster) -> Cluster:
    """After an update of haop, name the other defaults that 0.6.0 had off, and decline what lacks room."""
    tables, sidecars = config_file.tables(cluster.project), cluster.project.spec.sidecars
    archive = Archive.among(sidecars)[Archive.name]
    counts = {"keep_weekly": archive.keep_weekly, "keep_monthly": archive.keep_monthly}
    missing = {key: count for key, count in counts.items() if key not in tables[Archive.name]}
    if missing and not _has_room(cluster, sum(missing.values())):
        Terminal().remark(f"{' and '.join(missing)} become 0: the backups would leave less than a fifth of their disk")
        declined = partial(toml_text.with_table, table=Archive.name, values=dict.fromkeys(missing, 0))
        cluster = cluster.edited(Edit(CONFIG, declined))
    else:
        for key, count in missing.items():
            period = key.removeprefix("keep_")
            Terminal().remark(f"on by default: {count} {period} backups stay; to decline: {key} = 0 under [backup]")
    if Offsite.name in sidecars and "include_configuration" not in tables[Offsite.name]:
        Terminal().remark(
            "on by default: the store gets haop.toml and .env, encrypted; to decline: "
            "include_configuration = false under [offsite]"
        )
    return cluster


def _has_room(cluster: Cluster, further_backups: int) -> bool:
    """Return whether so many more backups leave a fifth of the repository's disk free; True if that is unknown."""
    if cluster.project.spec.hosts or not (estimate := commands.estimate_space(cluster)):
        return True
    free, total = disk.free_and_total(Path(Archive.among(cluster.project.spec.sidecars)[Archive.name].repository))
    return space.leaves_a_fifth(further_backups * space.backup_bytes(estimate.database_bytes), free, total)


def _choose_drill(cluster: Cluster, files: FilesSetup) -> list[Edit]:
    """Return the edit for the drill; none while it waits for an answer, or while no running service has a backup."""
    if not (estimate := commands.estimate_space(cluster)):
        return []
    file_bytes = task.status.read().bytes if (task := task_of(cluster)) else files.bytes
    count, terminal = estimate.database_bytes + file_bytes, Terminal()
    drill = (
        f"a drill restores from the offsite store every {defaults.DRILL_DAYS} days, and downloads about {size(count)}"
    )
    if count <= defaults.UNASKED_BYTES:
        terminal.remark(f'on by default: {drill}; to decline: drill_every = "0s" under [offsite]')
        return [drill_edit(is_on=True)]
    if files.may_ask:
        return [drill_edit(is_on=terminal.agrees(f"By default {drill}, which can cost money. Allow it?"))]
    message = f"by default {drill}; that can cost money, so it waits for your answer"
    terminal.warn(message, Hint(f"{defaults.DRILL_ANSWER}, then: haop up", "up"))
    return []
