"""Chooses the Compose file that gets the override, from the ways in which the application is started. Changes nothing.

A container's labels name its files, but not whether `-f` has named them. With `-f`, Compose reads no override file.
"""

import json
import os
import shlex
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from haop.application import compose_project, override_file, override_text, start_command, start_scripts
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.errors import CommandFailed, Refused
from haop.model.hint import Hint
from haop.steps.adoption.facts import OverridePlacement, Remark

_MOST_CALLS = 12  # each costs some runs of Compose
_PROBE = {"entrypoint": ["haop"], "command": ["haop"], "user": "haop"}  # the endpoint needs its own values of these


def choose_file(
    override: Override, started: ComposeProject, volume: str, root: Path, *, may_create: bool
) -> OverridePlacement:
    """Choose the Compose file of `started` that is to contain haop's override, without installing the override.

    The file wins with which the most other `docker compose` commands of this application work, too.

    Args:
        override: the present or former override; it stays in its file if no other one is better.
        started: the project with the files of the start that must work.
        volume: the adopted volume.
        root: the project folder.
        may_create: nothing says that this start has used `-f`.

    Raises:
        Refused: Compose cannot read these files, or they lack the service.
    """
    if not (files := compose_project.existing_files(started)):
        hint: str = Hint(f"name the files of your stack: haop adopt {override.service} -f FILE", "adopt")
        raise Refused(f"there is no {started.files[0]} any more", hint=hint)
    if may_create and (new := _new_override_file(Path(started.folder), files)):
        files.append(new)
    probe = _ComposeProbe(started, override.service, volume)
    try:
        required = probe.invocation(files)
    except CommandFailed as error:
        hint = "name the files of your stack with -f; set the variables that `docker compose config` needs"
        raise Refused(
            f"Compose cannot read {override.service} in {started.folder}: {error.message}", hint=hint
        ) from error
    others = [*_other_invocations(probe, required, override)]
    candidates = files[::-1]  # of two that are equally good, the first wins
    if override.file in files and override_file.is_written(override):
        candidates.sort(key=lambda file: file != override.file)
    of_database, served = [invocation for invocation in others if invocation.is_same_database], {}
    for candidate in candidates:
        if probe.works(required, candidate):
            served[candidate] = [invocation for invocation in of_database if probe.works(invocation, candidate)]
            if served[candidate] == of_database:  # no file can be better, and each costs a run of Compose
                break
    file = max(served, key=lambda each: len(served[each]))
    override_file.require_utf8(Path(file))
    project = replace(started, files=[each for each in files if each == file or _is_user_file(each, override)])
    backup = override_file.backup_path(file, root) if _is_user_file(file, override) else None
    if file == override.file and override_file.is_written(override):
        backup = override.copy
    text = override_text.with_networks(
        override.text, on_default=any(invocation.on_default for invocation in (required, *served[file]))
    )
    if required.mounts:  # a new version of the user's file may have another mount point
        text = override_text.with_mounts(text, required.mounts)
    if backup:
        text = override_text.as_further_document(text)
    placed = replace(override, project=project, file=file, copy=backup, text=text)
    remarks = _remarks(placed, [invocation for invocation in others if invocation not in served[file]])
    up = start_command.command_for(placed, has_default_name=required.name == project.name)
    return OverridePlacement(override=placed, command=up, remarks=tuple(remarks))


@dataclass(frozen=True, slots=True, kw_only=True)
class _Invocation:
    """A list of Compose files with which the service is started, and the configuration that results."""

    files: tuple[str, ...]
    name: str  # that Compose gives the project without --project-name
    mounts: tuple[str, ...]  # of the adopted volume
    on_default: bool  # the service names no network
    source: str = ""  # who starts it so
    is_same_database: bool = True


@dataclass(frozen=True, slots=True)
class _ComposeProbe:
    """Asks Compose for the service's configuration in the user's files, without the override."""

    project: ComposeProject
    service: str
    volume: str

    def invocation(self, files: Sequence[str]) -> _Invocation:
        config = self._configuration(files, "")
        name = config["name"]
        if name != self.project.name:
            config = self._configuration(files, self.project.name)
        mounts = compose_project.mounts(config, self.service)
        return _Invocation(
            files=tuple(files),
            name=name,
            mounts=tuple(mount["target"] for mount in mounts if mount.get("source") == self.volume),
            on_default=config["services"][self.service].get("networks") == {"default": None},
        )

    def works(self, invocation: _Invocation, file: str) -> bool:
        """Return whether the invocation reads the file, and no later file would cancel an override in it."""
        if file not in invocation.files:
            return False
        if file == invocation.files[-1]:
            return True
        mounts = [{"type": "bind", "source": "/haop-probe", "target": target} for target in invocation.mounts]
        probe = {"services": {self.service: {**_PROBE, "volumes": mounts}}}
        config = self._configuration(invocation.files, self.project.name, {file: json.dumps(probe)})
        service = config["services"][self.service]
        has_data = any(mount.get("source") == self.volume for mount in compose_project.mounts(config, self.service))
        return all(service.get(key) == value for key, value in _PROBE.items()) and not has_data

    def _configuration(self, files: Sequence[str], name: str, after: Mapping[str, str] | None = None) -> dict[str, Any]:
        texts = []
        for file in files:
            texts.append(override_file.user_text(Path(file)))
            if after and file in after:
                texts.append(after[file].encode())
        with tempfile.TemporaryDirectory() as private:
            paths = []
            for number, text in enumerate(filter(bytes.strip, texts)):
                (path := Path(private, f"{number}.yaml")).write_bytes(text)
                paths.append(str(path))
            return compose_project.configuration(replace(self.project, name=name, files=paths), self.service)


def _other_invocations(probe: _ComposeProbe, required: _Invocation, override: Override) -> Iterator[_Invocation]:
    """Yield the invocation that has worked so far, and the invocations in the folder's scripts."""
    folder = Path(probe.project.folder)
    sources = {}
    if override_file.is_written(override):
        sources[tuple(override.project.files), ""] = "the former start"
    for call in start_scripts.compose_calls(folder, required.files):
        sources.setdefault((call.files, call.project), os.path.relpath(call.script, folder))
    related_first = sorted(sources, key=lambda each: {*required.files}.isdisjoint(each[0]))
    for files, name in related_first[:_MOST_CALLS]:
        if Path(files[0]).parent not in {folder, Path(required.files[0]).parent}:  # a project of its own
            continue
        with suppress(CommandFailed):  # these files have no such service
            invocation = required if files == required.files else probe.invocation(files)
            is_same_project = (
                name == probe.project.name if name else invocation.name in {required.name, probe.project.name}
            )
            yield replace(
                invocation, source=sources[files, name], is_same_database=is_same_project and bool(invocation.mounts)
            )


def _new_override_file(folder: Path, files: Sequence[str]) -> str | None:
    """Return the path of a new override file that a plain `docker compose` would read; None if it would read none."""
    default = compose_project.default_file(folder)
    if (
        not default
        or files != [str(default)]
        or start_command.sets_compose_file(folder)
        or compose_project.override_files(folder)
    ):
        return None
    return str(default.with_suffix(f".override{default.suffix}"))


def _is_user_file(file: str, override: Override) -> bool:
    """Return whether the file is the user's, rather than one that exists only for the override."""
    if file == override.file and not override.copy:
        return bool(override_file.user_text(Path(file)).strip())
    return Path(file).exists()


def _remarks(override: Override, unserved: Sequence[_Invocation]) -> Iterator[Remark]:
    name = os.path.relpath(override.file, override.project.folder)
    for invocation in unserved:
        options = start_command.path_options("-f", invocation.files, override.project)
        used = f"{invocation.source} uses {shlex.join(options)}"
        if invocation.is_same_database:
            yield Remark(
                code="other-start",
                message=f"{used}: {override.service} would not lead to the cluster",
                hint=f"let its files end with: -f {shlex.quote(name)}",
            )
        elif override.file in invocation.files:
            yield Remark(
                code="other-start",
                message=f"{used} for another database, but reads haop's override in {name} too",
                hint="give it a Compose file of its own",
            )
