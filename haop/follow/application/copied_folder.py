"""Gives a copy of an adopted application's folder, on another machine, the service that leads to a cluster there."""

import os
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from haop.application import compose_project, database_image, override_file, override_text, relocation, without_override
from haop.application.adoption_record import AdoptionRecord
from haop.application.override import Override
from haop.errors import HaopError, Refused
from haop.model.config.spec import ClusterSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class CopiedFolder:
    """The adoption's record for this machine, and what else the application has."""

    original: Override
    record: AdoptionRecord
    declared_image: str | None
    other_volumes: tuple[str, ...] = ()  # and the folders that its services may write to
    has_files: bool = False  # else they arrive later, and get the lines then

    @property
    def lines(self) -> Override:
        assert self.record.override
        return self.record.override

    def relocated(self, text: str, networks: tuple[str, ...]) -> str:
        """The original's `haop.toml`, with this machine's paths and the name of its Compose project."""
        return relocation.relocated_config(text, self.original.project, self.lines.project, networks)

    def write(self, root: Path, spec: ClusterSpec) -> None:
        """Write the record, and the lines for that cluster. Safe to repeat."""
        text = override_text.for_cluster(self.lines.text, spec, database_image.for_override(spec, self.declared_image))
        lines = relocation.with_project_folder(
            replace(self.lines, text=override_text.with_project(text, self.lines.project.name)), root
        )
        if override_file.is_written(lines) or self.has_files:
            override_file.write(lines)
        replace(self.record, override=lines).save(root)


def plan(original: AdoptionRecord, folder: Path, project_folder: str) -> CopiedFolder:
    """Examine the copy in `folder`; haop's project will be its sub-folder of that name. Changes nothing.

    Raises:
        Refused: it lacks a Compose file of the original, or Compose cannot read them.
    """
    assert original.override
    there = original.override
    lines = relocation.with_paths_in(folder, there, project_folder)
    _require_files(lines, there)
    config = _configuration(lines, there)
    volume = _volume_at(config, lines.service, original.taken.mount)
    declared = compose_project.image_of(config["services"][lines.service])
    copy = expected(original, folder / project_folder, config["name"], volume, declared)
    return replace(copy, other_volumes=_other_volumes(config, lines.service), has_files=True)


def expected(
    original: AdoptionRecord, root: Path, name: str, volume: str | None, declared_image: str | None
) -> CopiedFolder:
    """A copy beside haop's folder `root` whose files will have this project name, data volume and image."""
    assert original.override
    lines = relocation.with_paths_in(root.parent, original.override, root.name)
    lines = replace(lines, project=replace(lines.project, name=name))
    taken = replace(original.taken, volume=volume or original.taken.volume)
    record = replace(original, override=lines, taken=taken, is_marked=False)
    return CopiedFolder(original=original.override, record=record, declared_image=declared_image)


def missing_files(lines: Override) -> list[str]:
    """The user's files that a start needs, and that are not there."""
    needed = (file for file in (*lines.project.files, *lines.project.env_files) if lines.copy or file != lines.file)
    return [file for file in needed if not os.path.isfile(file)]  # noqa: PTH113 - it never raises


def _require_files(lines: Override, there: Override) -> None:
    if missing := missing_files(lines):
        hint = f"let haop copy the application: add --files; or copy {there.project.folder} here yourself, and repeat"
        raise Refused(f"the source belongs to an application, and there is no {missing[0]}", hint=hint)


def _configuration(lines: Override, there: Override) -> Mapping[str, Any]:
    """What Compose makes of the user's own files in the copy."""
    folder = lines.project.folder
    if compose_project.has_default_name(there.project):  # then Compose names the copy after its folder, too
        lines = replace(lines, project=replace(lines.project, name=""))
    try:
        with tempfile.TemporaryDirectory() as private:
            config = without_override.configuration(lines, Path(private))
    except HaopError as error:
        hint = "copy the application's .env, too; or set the variables that `docker compose config` needs in this shell"
        raise Refused(f"Compose cannot read the files in {folder}: {error.message}", hint=hint) from error
    if lines.service not in config["services"]:
        hint = f"copy those of {there.project.folder}"
        raise Refused(f"the Compose files in {folder} have no service {lines.service}", hint=hint)
    return config


def _volume_at(config: Mapping[str, Any], service: str, target: str) -> str | None:
    for mount in compose_project.mounts(config, service):
        if mount["target"] == target:
            return mount.get("source")
    return None


def _other_volumes(config: Mapping[str, Any], database_service: str) -> tuple[str, ...]:
    """The volumes and folders that the other services may write to."""
    sources = []
    for service in config["services"]:
        if service != database_service:
            mounts = compose_project.mounts(config, service)
            sources += [mount["source"] for mount in mounts if mount.get("source") and not mount.get("read_only")]
    return tuple(dict.fromkeys(sources))
