"""Adapts the override and the adoption's record to an application's folder that was copied to the follower."""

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
    """An application's folder on the follower, with the adoption's record for this machine."""

    original: Override
    record: AdoptionRecord
    declared_image: str | None
    other_volumes: tuple[str, ...] = ()  # and the folders that its services may write to
    has_files: bool = False  # else they arrive later, and get the override then

    @property
    def override(self) -> Override:
        """The override with this machine's paths."""
        assert self.record.override
        return self.record.override

    def relocated(self, text: str, networks: tuple[str, ...]) -> str:
        """Return the original's `haop.toml`, with this machine's paths and the name of its Compose project."""
        return relocation.relocated_config(text, self.original.project, self.override.project, networks)

    def write(self, root: Path, spec: ClusterSpec) -> None:
        """Write the adoption's record, and the override for the cluster in `root`. Safe to repeat."""
        text = override_text.for_cluster(
            self.override.text, spec, database_image.image_for_override(spec, self.declared_image)
        )
        override = relocation.with_project_folder(
            replace(self.override, text=override_text.with_project(text, self.override.project.name)), root
        )
        if override_file.is_written(override) or self.has_files:
            override_file.write(override)
        replace(self.record, override=override).save(root)


def plan(original: AdoptionRecord, folder: Path, project_folder: str) -> CopiedFolder:
    """Examine this machine's copy of the source's application folder, and describe how haop will use it.

    `project_folder` will be haop's sub-folder. Changes nothing.

    Raises:
        Refused: it lacks a Compose file of the original, or Compose cannot read them.
    """
    assert original.override
    override = relocation.with_paths_in(folder, original.override, project_folder)
    _require_files(override, original.override)
    config = _configuration(override, original.override)
    volume = _volume_at(config, override.service, original.taken.mount)
    declared = compose_project.image_of(config["services"][override.service])
    copied = predict(original, folder / project_folder, config["name"], volume, declared)
    return replace(copied, other_volumes=_other_volumes(config, override.service), has_files=True)


def predict(
    original: AdoptionRecord, root: Path, name: str, volume: str | None, declared_image: str | None
) -> CopiedFolder:
    """Describe the copied folder around the project folder `root`, without reading its files.

    The files will have this project name, data volume and image.
    """
    assert original.override
    override = relocation.with_paths_in(root.parent, original.override, root.name)
    override = replace(override, project=replace(override.project, name=name))
    taken = replace(original.taken, volume=volume or original.taken.volume)
    record = replace(original, override=override, taken=taken, is_marked=False)
    return CopiedFolder(original=original.override, record=record, declared_image=declared_image)


def missing_files(override: Override) -> list[str]:
    """Return the user's Compose and environment files that do not exist on this machine."""
    needed = (
        file
        for file in (*override.project.files, *override.project.env_files)
        if override.copy or file != override.file
    )
    return [file for file in needed if not os.path.isfile(file)]  # noqa: PTH113 - it never raises


def _require_files(override: Override, original: Override) -> None:
    if missing := missing_files(override):
        hint = f"let haop copy the application: --files; or copy {original.project.folder} here yourself, and repeat"
        raise Refused(f"the source belongs to an application, and there is no {missing[0]}", hint=hint)


def _configuration(override: Override, original: Override) -> Mapping[str, Any]:
    """Return Compose's resolved configuration of the copied folder, without the override."""
    folder = override.project.folder
    if compose_project.has_default_name(original.project):  # then Compose names the copy after its folder, too
        override = replace(override, project=replace(override.project, name=""))
    try:
        with tempfile.TemporaryDirectory() as private:
            config = without_override.configuration(override, Path(private))
    except HaopError as error:
        hint = "copy the application's .env, too; or set the variables that `docker compose config` needs in this shell"
        raise Refused(f"Compose cannot read the files in {folder}: {error.message}", hint=hint) from error
    if override.service not in config["services"]:
        hint = f"copy those of {original.project.folder}"
        raise Refused(f"the Compose files in {folder} have no service {override.service}", hint=hint)
    return config


def _volume_at(config: Mapping[str, Any], service: str, target: str) -> str | None:
    for mount in compose_project.mounts(config, service):
        if mount["target"] == target:
            return mount.get("source")
    return None


def _other_volumes(config: Mapping[str, Any], database_service: str) -> tuple[str, ...]:
    """Return the volumes and folders that the other services may write to."""
    sources = []
    for service in config["services"]:
        if service != database_service:
            mounts = compose_project.mounts(config, service)
            sources += [mount["source"] for mount in mounts if mount.get("source") and not mount.get("read_only")]
    return tuple(dict.fromkeys(sources))
