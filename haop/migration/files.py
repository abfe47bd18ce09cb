"""The steps that rewrite the project folder's `haop.toml` and the cluster's records in today's format.

The guard keeps running, whichever release has started it: a record only gains keys, and the applied configuration
changes only when a command applies one. That command replaces the guard.
"""

import hashlib
import json
import logging
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from haop.core.cluster import Cluster
from haop.core.project import CONFIG, Edit, Project, config_file, identity, loading, placement
from haop.core.state import declarations
from haop.core.state.record import Record
from haop.core.state.records.configuration import ADOPTION
from haop.core.state.records.directory import GATHERED
from haop.core.state.records.runtimes import DEPLOYED_HOSTS, DeployedHosts
from haop.errors import HaopError
from haop.migration.readers import configuration, documents, layouts
from haop.migration.records import CURRENT_FORMAT, FORMAT, ORIGINALS
from haop.model.config import reading
from haop.system import state_file
from haop.system.tolerance import tolerated

_LOG = logging.getLogger(__name__)
_EVERY_NETWORK = ("0.0.0.0/0", "::/0")


def migrate(cluster: Cluster) -> None:
    """Take the steps that are due. The caller holds the project's lock.

    A failure is only a warning, because the readers convert the same data, and a failover must not depend on a disk.
    """
    if not (project := cluster.project).uses_folder:
        return
    # The number does not cover this file: a checkout or a restore can bring an older one back.
    with tolerated(f"{CONFIG} keeps keys of an earlier release, which still work", HaopError, OSError):
        convert_configuration(project)
    if (FORMAT.read_if_intact(project) or 0) >= CURRENT_FORMAT:
        return
    if not (placement.has_run(project.records) or project.spec.hosts):  # Its first start stores the number.
        return
    with tolerated("the records keep their earlier format, which still works", HaopError, OSError):
        recover_adoption(cluster)
        convert_records(project)
        record_adopted_version(project)
        record_started_hosts(project)
        write_format(project)


def convert_configuration(project: Project) -> None:
    """Rewrite the former keys in the folder's `haop.toml`, and say so. Its comments and its other keys stay."""
    path = project.root / CONFIG
    try:
        changes = configuration.convert(reading.parse_as_written(reading.read_text(path)))
    except OSError, ValueError:  # The command reports a missing or broken file itself.
        return
    if changes:
        original = _keep_original(project, path)
        config_file.edit_file(path, [Edit(CONFIG, converted_configuration)])
        _LOG.warning("%s was migrated: %s; the original is %s", CONFIG, "; ".join(changes), original)


def converted_configuration(text: str) -> str:
    """Return the text of a `haop.toml` with today's keys. Raises `Refused` if its layout allows no edit."""
    from haop.core.project import toml_text  # noqa: PLC0415 - its library is slow, and rarely needed

    document = toml_text.parse(text)
    return toml_text.with_document(text, document) if configuration.convert(document) else text


def with_converted_configuration(cluster: Cluster) -> Cluster:
    """Return the cluster with today's keys in the text that it applies. The folder's file may be read-only."""
    return Cluster.of(replace(cluster.project, config=converted_configuration(cluster.project.config)))


def with_allowed_networks(cluster: Cluster) -> Cluster:
    """Return a cluster over hosts with the missing key `patroni.allow`, which admits no network.

    Up to 0.6.0 a missing key has admitted every address. Such a cluster keeps that, because haop does not know where
    its applications run.
    """
    from haop.core.project import toml_text  # noqa: PLC0415 - its library is slow, and rarely needed

    running = loading.load(cluster.project.root)
    has_run = running.is_applied or (DEPLOYED_HOSTS.read_if_intact(running) or DeployedHosts()).has_database
    networks = [*_EVERY_NETWORK] if has_run and running.spec.hosts.allow is None else []
    if networks:
        _LOG.warning("every address may connect, as before; narrow allow under [patroni] in %s", CONFIG)
    return cluster.edited(Edit(CONFIG, partial(toml_text.with_table, table="patroni", values={"allow": networks})))


def recover_adoption(cluster: Cluster) -> None:
    """Take the adoption's record from the applied files, if the paired machine's folder was copied over this one.

    0.3.0 has kept the record only in these two places.
    """
    project = cluster.project
    if ADOPTION.exists(project.records) or not project.spec.application.service:
        return
    is_overwritten = identity.is_peer(project.records, identity.read_cluster_id(project.root))
    if is_overwritten and (content := cluster.runtime.applied_files().get(ADOPTION.in_project)):
        ADOPTION.typed(bytes).write(project.records, content)


def convert_records(project: Project) -> None:
    """Store the records that `readers.documents` converts."""
    names = {documents.ADOPTION, documents.FILE_BACKUP_STATUS, documents.MINOR_UPGRADE}
    for record in declarations.entries():
        if isinstance(record, Record) and record.name in names and record.exists(project):
            with record.locked(project):  # The guard may be updating it.
                stored = _stored_json(project, record)
                if (converted := documents.converted(record.name, stored)) != stored:
                    _replace(project, record, converted)


def record_adopted_version(project: Project) -> None:
    """Add the adopted container's major version to the adoption's record, while the audit trail still shows it."""
    adoption = _stored_json(project, ADOPTION)
    if isinstance(adoption, dict) and not (adoption.get("postgres") or adoption.get("dump")):
        version = layouts.first_version(project.events(), project.spec.postgres)
        _replace(project, ADOPTION, {**adoption, "postgres": version})


def record_started_hosts(project: Project) -> None:
    """Record that a cluster of 0.1.0 over several hosts has data, so that no command starts an empty one."""
    is_unrecorded = project.spec.hosts and not DEPLOYED_HOSTS.exists(project)
    if is_unrecorded and layouts.was_started_over_hosts(project.newest_events()):
        DEPLOYED_HOSTS.write(project, DeployedHosts(has_database=True))


def write_format(project: Project) -> None:
    """Store the number, unless some records are still in the project folder: this one may be an outdated copy."""
    if project.records == project.dot_haop or GATHERED.exists(project):
        FORMAT.write(project, CURRENT_FORMAT)


def _stored_json(project: Project, record: Record[Any]) -> Any:
    """Return a record's JSON as it is stored; None if it is missing or damaged, which its reader reports."""
    try:
        return json.loads(record.path(project).read_bytes())
    except FileNotFoundError, IsADirectoryError, RecursionError, ValueError:
        return None


def _replace(project: Project, record: Record[Any], document: object) -> None:
    _keep_original(project, record.path(project))
    replace(record, content=object).write(project, document)


def _keep_original(project: Project, path: Path) -> Path:
    """Copy a file before it is rewritten. The copy's name has a digest, so that no other original is replaced."""
    content = path.read_bytes()
    copy = ORIGINALS.path(project) / f"{path.name}.{hashlib.sha256(content).hexdigest()[:8]}"
    state_file.make_folder(copy.parent, mode=0o700)
    state_file.replace(copy, content, mode=0o600)
    return copy
