"""Opens a project, with the applied configuration or with that of its folder. Nothing here writes."""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from haop.errors import BadConfiguration, Refused
from haop.features import sidecar_kinds
from haop.model.config import reading
from haop.model.config.deployment import COMPOSE
from haop.model.config.spec import ClusterSpec
from haop.model.config.table import SpecError
from haop.project import command_only_keys, identity, location
from haop.project import placement as placements
from haop.project.base import Edit, Project
from haop.project.names import CONFIG, ENV
from haop.state import directory, legacy
from haop.state.core import pairing
from haop.state.core.configuration import APPLIED_CONFIGURATION, PLACEMENT, Placement


def load(start: Path) -> Project:
    """The project around `start`, with the applied configuration; with the folder's if the cluster has never run.

    Raises:
        BadConfiguration: the folder's file is needed, and is not valid.
        Refused: there is no project, other users can change its files, or it is a copy with another name.
    """
    root = location.trusted(location.find(start))
    project = _running(root) or _of_folder(root)
    if project.spec.hosts:
        project = _as_hosts_have_it(project)
    return project


def load_folder(start: Path, *edits: Edit) -> Project:
    """Open the project with the configuration of its folder, exactly as the user has written it.

    `edits` are made in the text of `haop.toml` before its keys are checked, and never saved.
    """
    root = location.trusted(location.find(start))
    try:
        return _of_folder(root, *edits)
    except BadConfiguration as error:
        if not error.hint and APPLIED_CONFIGURATION.path(identity.records_of(root)).is_dir():
            error.hint = "correct the file; or move it away, and get the applied one: haop join"
        raise


def load_for_guard(start: Path) -> Project:
    """As `load`, for a process that goes on without the folder. `start` may be a cluster's home."""
    root = start if start.parent == directory.ROOT else location.trusted(location.find(start))
    return _applied(root, uses_folder=False) or _of_folder(root)


def peek(root: Path) -> Project | None:
    """The project in exactly this folder, with what it runs; None if there is none. Only to compare: it is not trusted.

    Raises:
        BadConfiguration: its `haop.toml` is not valid.
        OSError: the folder cannot be read.
    """
    if not location.is_project(root):
        return None
    project = _applied(root, uses_folder=False) or _parsed(root, identity.state_directory_of(root), root)
    return project.whole


def edited(project: Project, *edits: Edit) -> Project:
    """The project with haop's own changes of its files. They reach the folder when the project is applied.

    Raises:
        BadConfiguration: the result is not valid.
    """
    texts = {name: project.text(name) for name in (CONFIG, ENV)}
    for edit in edits:
        texts[edit.file] = edit.change(texts[edit.file])
    return evaluated(replace(project, config=texts[CONFIG], env=texts[ENV], edits=(*project.edits, *edits)))


def evaluated(project: Project) -> Project:
    """The project with the specification that its text, its placement and its role as a follower result in."""
    path = project.source / CONFIG
    document = _document(path, project.config)
    spec = _spec(path, document, project.placement)
    if project.is_applied and project.uses_folder:
        with suppress(BadConfiguration):  # a finding reports a broken folder
            if (written := _text(project.root / CONFIG)) != project.config:
                spec = _spec(path, command_only_keys.taken(document, _document(path, written)), project.placement)
    stage = pairing.stage_of(project.records)
    if stage and stage.has_one_node:
        spec = spec.as_follower()
    return replace(project, spec=spec)


def former_name(former: str, name: str) -> Refused:
    """The refusal of a cluster whose name was changed."""
    return Refused(
        f"the volumes of this cluster have its former name {former}; as {name} it would start empty",
        hint=f'set name = "{former}" in {CONFIG}; for a new cluster, run haop init in another folder',
    )


def _running(root: Path) -> Project | None:
    """None unless the applied copy is that of a cluster which has run here, and which this folder stands for."""
    try:
        project = _applied(root, uses_folder=True)
    except BadConfiguration:  # `haop up` must be able to replace a damaged copy
        return None
    if not (project and placements.has_run(project.records)):
        return None
    has_other_name = identity.name_in(root) not in {None, project.spec.name}
    if has_other_name and project.spec.deployment.in_containers:
        is_own = identity.project_folder_of(project.records) == root or identity.is_peer(
            project.records, identity.id_in(root)
        )
        if not is_own:  # a copy that is meant to become another cluster must not act on the original
            return None
    return project


def _applied(root: Path, *, uses_folder: bool) -> Project | None:
    state_directory = identity.state_directory_of(root)
    current = APPLIED_CONFIGURATION.path(identity.records_in(root, state_directory))
    while True:
        version = current.resolve()
        try:
            project = _parsed(root, state_directory, version)
            project = replace(project, env=_text(version / ENV), placement=placements.read(version))
        except BadConfiguration:
            if (version / CONFIG).exists() and current.resolve() == version:
                raise
            project = None
        if current.resolve() == version:  # else another version was applied meanwhile
            break
    if not project:
        return None
    if project.state_directory and not project.placement.no_home and project.records == project.dot_haop:
        return None  # `.haop` has a link to another cluster's home, or a backup of a home
    return evaluated(replace(project, is_applied=True, uses_folder=uses_folder))


def _as_hosts_have_it(project: Project) -> Project:
    """Another operator may have applied a newer configuration than this folder knows."""
    from haop.project import shared_configuration  # noqa: PLC0415 - only a cluster over hosts needs etcd's client

    if not (shared := shared_configuration.read(project)):
        return project
    with suppress(BadConfiguration):  # it is of a newer haop, or needs keys that only `haop join` can fetch
        project.secrets()
        env = shared.env_in(project)
        newer = replace(project, config=shared.config, env=env or project.text(ENV), lacks_applied_env=not env)
        newer = evaluated(replace(newer, is_applied=True))
        newer.secrets()
        return newer
    return project


def _of_folder(root: Path, *edits: Edit) -> Project:
    project = _parsed(root, identity.state_directory_of(root), root, *edits)
    if project.state_directory and (former := directory.cluster_name(project.state_directory)) not in {
        None,
        project.spec.name,
    }:
        raise former_name(str(former), project.spec.name)  # in a copied folder, too: it must not share the home
    if project.spec.hosts and placements.has_run(project.records):
        former = identity.name_in(project.applied)
        if former and former != project.spec.name:
            raise former_name(former, project.spec.name)
    if project.spec.deployment is COMPOSE:
        project = replace(
            project, placement=placements.read(legacy.folder_with(PLACEMENT.name, project.dot_haop, project.records))
        )
    return evaluated(project)


def _parsed(root: Path, state_directory: Path | None, source: Path, *edits: Edit) -> Project:
    path = source / CONFIG
    text = _text(path)
    for edit in edits:
        text = edit.change(text)
    spec = _spec(path, _document(path, text), Placement())
    return Project(root, spec, state_directory if spec.deployment is COMPOSE else None, config=text)


def _text(path: Path) -> str:
    try:
        return reading.read_bytes(path).decode()
    except FileNotFoundError as error:
        raise BadConfiguration(f"{path} is missing", hint="write the applied one again: haop join") from error
    except (OSError, UnicodeDecodeError, reading.LimitError) as error:
        raise BadConfiguration(f"{path} cannot be read: {error}") from error


def _document(path: Path, text: str) -> Mapping[str, Any]:
    try:
        return reading.parse(reading.plain(text))
    except reading.LimitError as error:
        raise BadConfiguration(f"{path} cannot be read: {error}") from error
    except ValueError as error:
        twice = re.match(r"Cannot overwrite a value \(at line (\d+)", str(error))
        hint = reading.stray_key_hint(path, line=int(twice[1])) if twice else None
        if str(error).startswith(("Invalid value", "Expected newline", "Unclosed array")):
            hint = 'all values but numbers, true and false need quotes, as in keep = "30 days"'
        raise BadConfiguration(f"{path} is not valid TOML: {error}", hint=hint) from error


def _spec(path: Path, document: Mapping[str, Any], placement: Placement) -> ClusterSpec:
    kinds = [kind for kind in sidecar_kinds() if not (kind.is_guard and placement.no_service)]
    try:
        return ClusterSpec.from_toml(document, kinds)
    except SpecError as error:
        hint = reading.stray_key_hint(path, key=error.key.rpartition(".")[2])
        raise BadConfiguration(f"{path}: {error}", hint=hint or f"the comments in {CONFIG} explain each key") from error
