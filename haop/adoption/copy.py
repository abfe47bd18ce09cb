"""Gives a copy of an adopted application's folder, on another machine, the service that leads to a cluster there."""

import os
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from haop.adoption import application, image, override, override_text, renamed
from haop.adoption.record import Override, Record
from haop.errors import HaopError, Refused
from haop.model.config.spec import ClusterSpec
from haop.project import STATE


@dataclass(frozen=True, slots=True, kw_only=True)
class Copy:
    """The adoption's record for this machine, and what else the application has."""

    original: Override
    record: Record
    declared_image: str | None
    other_volumes: tuple[str, ...]  # and the folders that its services may write to

    @property
    def lines(self) -> Override:
        assert self.record.override
        return self.record.override

    def relocated(self, text: str, networks: tuple[str, ...]) -> str:
        """The original's `haop.toml`, with this machine's paths and the name of its Compose project."""
        return renamed.relocated(text, self.original.project, self.lines.project, networks)

    def write(self, root: Path, spec: ClusterSpec) -> None:
        """Write the record, and the lines for that cluster. Safe to repeat."""
        text = override_text.for_cluster(self.lines.text, spec, image.for_lines(spec, self.declared_image))
        lines = replace(self.lines, text=text)
        if override.is_written(lines):
            override.put(lines, lines.text)
        else:
            override.append(lines)
        replace(self.record, override=override.rewrite(lines, root)).save(root)


def plan(original: Record, folder: Path, project_folder: str) -> Copy:
    """Examine the copy in `folder`; haop's project will be its sub-folder of that name. Changes nothing.

    Raises:
        Refused: it lacks a Compose file of the original, or Compose cannot read them.
    """
    assert original.override
    there = original.override
    lines = with_paths_in(folder, there, project_folder)
    _require_files(lines, there)
    config = _configuration(lines, there)
    lines = replace(lines, project=replace(lines.project, name=config["name"]))
    volume = _volume_at(config, lines.service, original.taken.mount) or original.taken.volume
    record = replace(original, override=lines, taken=replace(original.taken, volume=volume), is_marked=False)
    return Copy(
        original=there,
        record=record,
        declared_image=image.of_service(config["services"][lines.service]),
        other_volumes=_other_volumes(config, lines.service),
    )


def with_paths_in(folder: Path, there: Override, project_folder: str) -> Override:
    """The lines in a copy of the application's folder."""

    def here(path: str) -> str:
        return renamed.moved(path, there.project.folder, str(folder))

    project = replace(
        there.project,
        folder=str(folder),
        files=[here(file) for file in there.project.files],
        env_files=[here(file) for file in there.project.env_files],
    )
    saved = None
    if there.copy:
        saved = str(folder / project_folder / STATE / Path(there.copy).name)
    return replace(there, project=project, file=here(there.file), copy=saved)


def _require_files(lines: Override, there: Override) -> None:
    for file in (*lines.project.files, *lines.project.env_files):
        is_created_by_haop = file == lines.file and not lines.copy
        if not is_created_by_haop and not os.path.isfile(file):  # noqa: PTH113 - it never raises
            hint = f"copy the application's folder {there.project.folder} to this machine, and repeat the command in it"
            raise Refused(f"the source belongs to an application, and there is no {file}", hint=hint)


def _configuration(lines: Override, there: Override) -> Mapping[str, Any]:
    """What Compose makes of the user's own files in the copy."""
    folder = lines.project.folder
    if renamed.has_default_name(there.project):  # then Compose names the copy after its folder, too
        lines = replace(lines, project=replace(lines.project, name=""))
    try:
        with tempfile.TemporaryDirectory() as private:
            config = override.configuration_without_lines(lines, Path(private))
    except HaopError as error:
        hint = "copy the application's .env, too; or set the variables that `docker compose config` needs in this shell"
        raise Refused(f"Compose cannot read the files in {folder}: {error.message}", hint=hint) from error
    if lines.service not in config["services"]:
        hint = f"copy those of {there.project.folder}"
        raise Refused(f"the Compose files in {folder} have no service {lines.service}", hint=hint)
    return config


def _volume_at(config: Mapping[str, Any], service: str, target: str) -> str | None:
    for mount in application.mounts(config, service):
        if mount["target"] == target:
            return mount.get("source")
    return None


def _other_volumes(config: Mapping[str, Any], database_service: str) -> tuple[str, ...]:
    """The volumes and folders that the other services may write to."""
    sources = []
    for service in config["services"]:
        if service != database_service:
            mounts = application.mounts(config, service)
            sources += [mount["source"] for mount in mounts if mount.get("source") and not mount.get("read_only")]
    return tuple(dict.fromkeys(sources))
