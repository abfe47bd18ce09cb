"""Gives a copy of an adopted application's folder, on another machine, the service that leads to a cluster there."""

import os
import re
import tempfile
from dataclasses import dataclass, replace
from pathlib import Path, PurePosixPath

from haop.adoption import application, override, renamed
from haop.adoption.record import Override, Record
from haop.errors import HaopError, Refused


@dataclass(frozen=True, slots=True, kw_only=True)
class Copy:
    """The adoption's record for this machine, and what else the application has."""

    original: Override
    record: Record
    other_volumes: tuple[str, ...]  # and the folders that its services may write to

    @property
    def lines(self) -> Override:
        assert self.record.override
        return self.record.override

    def relocated(self, text: str, networks: tuple[str, ...]) -> str:
        """The original's `haop.toml`, with this machine's paths and the name of its Compose project."""
        return renamed.relocated(text, self.original.project, self.lines.project, networks)

    def write(self, root: Path, cluster: str) -> None:
        """Write the record, and the lines for that cluster. Safe to repeat."""
        lines = self.lines
        lines = replace(lines, text=re.sub(r"(?<=haop-cluster: \{ name: )[^,]+", cluster, lines.text))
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
    old = there.project.folder

    def here(path: str) -> str:
        return renamed.moved(path, old, str(folder))

    project = replace(
        there.project,
        folder=str(folder),
        files=[*map(here, there.project.files)],
        env_files=[*map(here, there.project.env_files)],
    )
    saved = there.copy and str(folder / project_folder / PurePosixPath(*PurePosixPath(there.copy).parts[-2:]))
    lines = replace(there, project=project, file=here(there.file), copy=saved)
    needed = [file for file in (*project.files, *project.env_files) if there.copy or file != lines.file]
    if missing := [file for file in needed if not os.path.isfile(file)]:  # noqa: PTH113 - it never raises
        hint = f"copy the application's folder {old} to this machine, and repeat the command in it"
        raise Refused(f"the source belongs to an application, and there is no {missing[0]}", hint=hint)
    if renamed.has_default_name(there.project):
        lines = replace(lines, project=replace(project, name=""))
    try:
        with tempfile.TemporaryDirectory() as private:
            config = override.configuration_without_lines(lines, Path(private))
    except HaopError as error:
        hint = "copy the application's .env, too; or set the variables that `docker compose config` needs in this shell"
        raise Refused(f"Compose cannot read the files in {folder}: {error.message}", hint=hint) from error
    if there.service not in config["services"]:
        raise Refused(f"the Compose files in {folder} have no service {there.service}", hint=f"copy those of {old}")
    mounts = {name: application.mounts(config, name) for name in config["services"]}
    own = (each.get("source") for each in mounts.pop(there.service) if each["target"] == original.taken.mount)
    others = (each for found in mounts.values() for each in found if each.get("source") and not each.get("read_only"))
    record = replace(
        original,
        override=replace(lines, project=replace(project, name=config["name"])),
        taken=replace(original.taken, volume=next(own, None) or original.taken.volume),
        is_marked=False,
    )
    return Copy(original=there, record=record, other_volumes=tuple(dict.fromkeys(each["source"] for each in others)))
