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

from haop.adoption.facts import Placement, Remark
from haop.application import compose_project, override_file, override_text, start_command, start_scripts
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.errors import CommandFailed, Refused
from haop.model.hint import Hint

_MOST_CALLS = 12  # each costs some runs of Compose
_PROBE = {"entrypoint": ["haop"], "command": ["haop"], "user": "haop"}  # the endpoint needs its own values of these


def choose(lines: Override, started: ComposeProject, volume: str, root: Path, *, may_create: bool) -> Placement:
    """Put the lines into a file of this start: the one with which most other starts work, too.

    Args:
        lines: as they are, or were; they stay in their file if no other one is better.
        started: the project with the files of the start that must work.
        volume: the adopted one.
        root: the folder of haop's project.
        may_create: nothing says that this start has used `-f`.

    Raises:
        Refused: Compose cannot read these files, or they lack the service.
    """
    if not (files := compose_project.existing_files(started)):
        hint: str = Hint(f"name the files of your stack: haop adopt {lines.service} -f FILE", "adopt")
        raise Refused(f"there is no {started.files[0]} any more", hint=hint)
    if may_create and (new := _new_file(Path(started.folder), files)):
        files.append(new)
    stack = _Stack(started, lines.service, volume)
    try:
        own = stack.way(files)
    except CommandFailed as error:
        hint = "name the files of your stack with -f; set the variables that `docker compose config` needs"
        raise Refused(f"Compose cannot read {lines.service} in {started.folder}: {error.message}", hint=hint) from error
    others = [*_other_ways(stack, own, lines)]
    candidates = files[::-1]  # of two that are equally good, the first wins
    if lines.file in files and override_file.is_written(lines):
        candidates.sort(key=lambda file: file != lines.file)
    of_database, served = [way for way in others if way.is_same_database], {}
    for candidate in candidates:
        if stack.works(own, candidate):
            served[candidate] = [way for way in of_database if stack.works(way, candidate)]
            if served[candidate] == of_database:  # no file can be better, and each costs a run of Compose
                break
    file = max(served, key=lambda each: len(served[each]))
    project = replace(started, files=[each for each in files if each == file or _is_users(each, lines)])
    copy = override_file.backup_path(file, root) if _is_users(file, lines) else None
    if file == lines.file and override_file.is_written(lines):
        copy = lines.copy
    text = override_text.with_networks(lines.text, on_default=any(way.on_default for way in (own, *served[file])))
    if own.mounts:  # a new version of the user's file may have another mount point
        text = override_text.with_mounts(text, own.mounts)
    if copy:
        text = override_text.as_further_document(text)
    placed = replace(lines, project=project, file=file, copy=copy, text=text)
    remarks = _remarks(placed, [way for way in others if way not in served[file]])
    up = start_command.command_for(placed, has_default_name=own.name == project.name)
    return Placement(lines=placed, command=up, remarks=tuple(remarks))


@dataclass(frozen=True, slots=True, kw_only=True)
class _Way:
    """One way to start the service."""

    files: tuple[str, ...]
    name: str  # that Compose gives the project without --project-name
    mounts: tuple[str, ...]  # of the adopted volume
    on_default: bool  # the service names no network
    source: str = ""  # who starts it so
    is_same_database: bool = True


@dataclass(frozen=True, slots=True)
class _Stack:
    """Asks Compose what it makes of the user's own lines."""

    project: ComposeProject
    service: str
    volume: str

    def way(self, files: Sequence[str]) -> _Way:
        config = self._configuration(files, "")
        name = config["name"]
        if name != self.project.name:
            config = self._configuration(files, self.project.name)
        mounts = compose_project.mounts(config, self.service)
        return _Way(
            files=tuple(files),
            name=name,
            mounts=tuple(mount["target"] for mount in mounts if mount.get("source") == self.volume),
            on_default=config["services"][self.service].get("networks") == {"default": None},
        )

    def works(self, way: _Way, file: str) -> bool:
        """Whether it reads that file, and no later one undoes the lines in it."""
        if file not in way.files:
            return False
        if file == way.files[-1]:
            return True
        mounts = [{"type": "bind", "source": "/haop-probe", "target": target} for target in way.mounts]
        probe = {"services": {self.service: {**_PROBE, "volumes": mounts}}}
        config = self._configuration(way.files, self.project.name, {file: json.dumps(probe)})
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


def _other_ways(stack: _Stack, own: _Way, lines: Override) -> Iterator[_Way]:
    """The start that has worked so far, and those of the scripts."""
    folder = Path(stack.project.folder)
    sources = {}
    if override_file.is_written(lines):
        sources[tuple(lines.project.files), ""] = "the former start"
    for call in start_scripts.calls(folder, own.files):
        sources.setdefault((call.files, call.project), os.path.relpath(call.script, folder))
    related_first = sorted(sources, key=lambda each: {*own.files}.isdisjoint(each[0]))
    for files, name in related_first[:_MOST_CALLS]:
        if Path(files[0]).parent not in {folder, Path(own.files[0]).parent}:  # a project of its own
            continue
        with suppress(CommandFailed):  # these files have no such service
            way = own if files == own.files else stack.way(files)
            is_same_project = name == stack.project.name if name else way.name in {own.name, stack.project.name}
            yield replace(way, source=sources[files, name], is_same_database=is_same_project and bool(way.mounts))


def _new_file(folder: Path, files: Sequence[str]) -> str | None:
    """A new override file that a plain `docker compose` would read; None if Compose would read no new file."""
    default = compose_project.default_file(folder)
    if (
        not default
        or files != [str(default)]
        or start_command.sets_compose_file(folder)
        or compose_project.override_files(folder)
    ):
        return None
    return str(default.with_suffix(f".override{default.suffix}"))


def _is_users(file: str, lines: Override) -> bool:
    """Whether the file exists without haop's lines."""
    if file == lines.file and not lines.copy:
        return bool(override_file.user_text(Path(file)).strip())
    return Path(file).exists()


def _remarks(lines: Override, unserved: Sequence[_Way]) -> Iterator[Remark]:
    name = os.path.relpath(lines.file, lines.project.folder)
    for way in unserved:
        used = f"{way.source} uses {shlex.join(start_command.path_options('-f', way.files, lines.project))}"
        if way.is_same_database:
            yield Remark(
                code="other-start",
                message=f"{used}: {lines.service} would not lead to the cluster",
                hint=f"let its files end with: -f {shlex.quote(name)}",
            )
        elif lines.file in way.files:
            yield Remark(
                code="other-start",
                message=f"{used} for another database, but reads haop's lines in {name} too",
                hint="give it a Compose file of its own",
            )
