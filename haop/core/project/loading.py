"""Opens a project with its applied or its desired configuration. Nothing here writes."""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from haop.core.project import command_only_keys, identity, location, placement, private_folder
from haop.core.project.base import Edit, Project
from haop.core.project.names import CONFIG, ENV
from haop.core.state import directory
from haop.core.state.record import Damaged
from haop.core.state.records import pairing
from haop.core.state.records.configuration import APPLIED_CONFIGURATION, PLACEMENT, Placement
from haop.core.state.records.directory import CLUSTER_NAME
from haop.core.state.records.rename import RENAME, present_name
from haop.errors import BadConfiguration, Refused
from haop.features import sidecar_kinds
from haop.migration.readers import layouts
from haop.model.config import defaults, reading
from haop.model.config.sidecar_roles import RunsGuard
from haop.model.config.spec import ClusterSpec
from haop.model.config.table import SpecError


def load(start: Path) -> Project:
    """Open the project around `start` with the configuration last applied; if it never ran, with the folder's files.

    Raises:
        BadConfiguration: the folder's file is needed, and is not valid.
        Refused: there is no project, other users can change its files, or it is a copied folder with another name.
    """
    root = location.require_trusted(location.find(start))
    project = _load_if_started(root) or _load_desired(root)
    if project.spec.hosts:
        project = _with_etcd_configuration(project)
    return project


def load_folder(start: Path, *edits: Edit) -> Project:
    """Open the project with the desired configuration, exactly as the user has written it in the project folder.

    `edits` are made in the text of `haop.toml` before its keys are checked, and never saved.
    """
    root = location.require_trusted(location.find(start))
    try:
        return _load_desired(root, *edits)
    except BadConfiguration as error:
        if not error.hint and APPLIED_CONFIGURATION.path(identity.records_of(root)).is_dir():
            error.hint = "correct the file; or move it away, and get the applied one: haop join"
        raise


def load_for_guard(start: Path) -> Project:
    """Open the project with the applied configuration, if any, for a process that may outlive the project folder.

    `start` may be a cluster's state directory.
    """
    root = start if start.parent == directory.ROOT else location.require_trusted(location.find(start))
    return _load_applied(root, uses_folder=False) or _load_desired(root)


def peek(root: Path) -> Project | None:
    """Open the project in exactly this folder without checking who controls its files; None if there is none.

    The project has the applied configuration, if any. Use it only for comparisons: it is not trusted.

    Raises:
        BadConfiguration: its `haop.toml` is not valid.
        OSError: the folder cannot be read.
    """
    if not location.is_project(root):
        return None
    project = _load_applied(root, uses_folder=False) or _read_project(root, identity.state_directory_of(root), root)
    return project.whole


def with_edits(project: Project, *edits: Edit) -> Project:
    """Return the project with haop's edits made in its `haop.toml` and `.env`, in memory.

    The edits reach the project folder when the project is applied.

    Raises:
        BadConfiguration: the result is not valid.
    """
    texts = {name: project.text(name) for name in (CONFIG, ENV)}
    for edit in edits:
        texts[edit.file] = edit.change(texts[edit.file])
    return with_rebuilt_spec(replace(project, config=texts[CONFIG], env=texts[ENV], edits=(*project.edits, *edits)))


def with_rebuilt_spec(project: Project) -> Project:
    """Return the project with its `spec` parsed again from its text of `haop.toml`.

    The result also reflects `project.placement` (where the records and the guard are on this machine), and whether the
    cluster is recorded as the follower of another machine.
    """
    path = project.source / CONFIG
    document = _parse_toml(path, project.config)
    spec = _build_spec(path, document, project.placement)
    if project.is_applied and project.uses_folder:
        with suppress(BadConfiguration):  # a finding reports a broken folder
            if (desired := _read_text(project.root / CONFIG)) != project.config:
                spec = _build_spec(
                    path, command_only_keys.merge_into_applied(document, _parse_toml(path, desired)), project.placement
                )
    if spec.container:
        spec = replace(spec, container=present_name(spec.container, RENAME.read_if_intact(project)))
    stage = pairing.stage_of(project.records)
    if stage and stage.has_one_node:
        spec = spec.as_follower()
    return replace(project, spec=spec)


def former_name(former: str, name: str) -> Refused:
    """Return the error that refuses a cluster whose name was changed from `former` to `name`."""
    return Refused(
        f"the volumes of this cluster have its former name {former}; as {name} it would start empty",
        hint=f'set name = "{former}" in {CONFIG}; for a new cluster, run haop init in another folder',
    )


def _load_if_started(root: Path) -> Project | None:
    """Open the project with the applied configuration; None unless that cluster has run here and is this folder's."""
    try:
        project = _load_applied(root, uses_folder=True)
    except BadConfiguration:  # `haop up` must be able to replace a damaged applied configuration
        return None
    if not (project and placement.has_run(project.records)):
        return None
    has_other_name = identity.read_cluster_name(root) not in {None, project.spec.name}
    if has_other_name and project.spec.deployment.in_containers:
        is_own = identity.project_folder_of(project.records) == root or identity.is_peer(
            project.records, identity.read_cluster_id(root)
        )
        if not is_own:  # a copied folder that is meant to become another cluster must not act on the original
            return None
    return project


def _load_applied(root: Path, *, uses_folder: bool) -> Project | None:
    state_directory = identity.state_directory_of(root)
    current = APPLIED_CONFIGURATION.path(identity.choose_records_folder(root, state_directory))
    while True:
        version = current.resolve()
        try:
            project = _read_project(root, state_directory, version)
            project = replace(project, env=_read_text(version / ENV), placement=placement.read(version))
        except BadConfiguration:
            if (version / CONFIG).exists() and current.resolve() == version:
                raise
            project = None
        if current.resolve() == version:  # else another version was applied meanwhile
            break
    if not project:
        return None
    if project.state_directory and not project.placement.no_home and project.records == project.dot_haop:
        return None  # `.haop` has a link to another cluster's state directory, or a backup of one
    return with_rebuilt_spec(replace(project, is_applied=True, applied_version=version.name, uses_folder=uses_folder))


def _with_etcd_configuration(project: Project) -> Project:
    """Return the project with the applied configuration from etcd, or unchanged if etcd has no usable one.

    Another operator may have applied a newer configuration than this folder knows.
    """
    from haop.core.project import shared_configuration  # noqa: PLC0415 - only a cluster over hosts needs etcd's client

    if not (shared := shared_configuration.read(project)):
        return project
    with suppress(BadConfiguration):  # it is of a newer haop, or needs keys that only `haop join` can fetch
        project.secrets()
        env = shared.env_in(project)
        newer = replace(project, config=shared.config, env=env or project.text(ENV), lacks_applied_env=not env)
        newer = with_rebuilt_spec(replace(newer, is_applied=True))
        newer.secrets()
        return newer
    return project


def _load_desired(root: Path, *edits: Edit) -> Project:
    project = _read_project(root, identity.state_directory_of(root), root, *edits)
    if not project.state_directory:  # else `haop join` finds the cluster's own files
        private_folder.require_present(root)
    _require_recorded_name(project)
    if project.spec.hosts and placement.has_run(project.records):
        former = identity.read_cluster_name(project.applied)
        if former and former != project.spec.name:
            raise former_name(former, project.spec.name)
    if project.spec.deployment.has_service_network:
        project = replace(
            project, placement=placement.read(layouts.folder_with(PLACEMENT.name, project.dot_haop, project.records))
        )
    return with_rebuilt_spec(project)


def _require_recorded_name(project: Project) -> None:
    """Refuse another name than the state directory has: the cluster was renamed, or the folder is a copy."""
    recorded = directory.cluster_name(project.state_directory) if project.state_directory else None
    if recorded is None or recorded == project.spec.name:
        return
    if not re.fullmatch(r"[\w.-]+", recorded):
        hint = f"write the cluster's name into it: {project.spec.name}"
        raise Damaged(f"the record {CLUSTER_NAME.path(project)} is damaged", hint=hint)
    raise former_name(recorded, project.spec.name)


def _read_project(root: Path, state_directory: Path | None, source: Path, *edits: Edit) -> Project:
    path = source / CONFIG
    text = _read_text(path)
    for edit in edits:
        text = edit.change(text)
    spec = _build_spec(path, _parse_toml(path, text), Placement())
    return Project(root, spec, state_directory if spec.deployment.has_service_network else None, config=text)


def _read_text(path: Path) -> str:
    try:
        return reading.read_as_saved(path)
    except FileNotFoundError as error:
        raise BadConfiguration(f"{path} is missing", hint="write the applied one again: haop join") from error
    except (OSError, UnicodeError, reading.LimitError) as error:
        raise BadConfiguration(f"{path} cannot be read: {error}") from error


def _parse_toml(path: Path, text: str) -> Mapping[str, Any]:
    try:
        return reading.parse(reading.normalise_text(text))
    except reading.LimitError as error:
        raise BadConfiguration(f"{path} cannot be read: {error}") from error
    except ValueError as error:
        twice = re.match(r"Cannot overwrite a value \(at line (\d+)", str(error))
        hint = reading.stray_key_hint(path, line=int(twice[1])) if twice else None
        if str(error).startswith(("Invalid value", "Expected newline", "Unclosed array")):
            hint = 'all values but numbers, true and false need quotes, as in keep = "30 days"'
        raise BadConfiguration(f"{path} is not valid TOML: {error}", hint=hint) from error


def _build_spec(path: Path, document: Mapping[str, Any], cluster_placement: Placement) -> ClusterSpec:
    kinds = [kind for kind in sidecar_kinds() if not (issubclass(kind, RunsGuard) and cluster_placement.no_service)]
    left_off = [] if cluster_placement.reports_stops else [defaults.STOP_WITH_STACK]
    if cluster_placement.has_former_defaults:  # The guard that runs, and what starts it at boot, rely on them.
        left_off = [defaults.GUARD_SERVICE, defaults.STOP_WITH_STACK]
    try:
        return ClusterSpec.from_toml(document, kinds, left_off)
    except SpecError as error:
        hint = reading.stray_key_hint(path, key=error.key.rpartition(".")[2])
        raise BadConfiguration(f"{path}: {error}", hint=hint or f"the comments in {CONFIG} explain each key") from error
