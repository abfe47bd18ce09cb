"""Examines one container for `haop list` with the checks of `haop protect`, in a process of its own."""

import os
import shlex
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from haop.clients.docker.daemon import Docker
from haop.clients.docker.listing import Entry
from haop.core.operations.init import name_from
from haop.core.project import location
from haop.diagnostics.inventory.problem import NO_ANSWER, Problem
from haop.errors import HaopError, Refused
from haop.model.settings import ARCHIVE
from haop.steps.protect import plan
from haop.steps.protect.client import ContainerClient
from haop.steps.protect.detection import is_server
from haop.steps.protect.setup import ServerFacts
from haop.system import privileges


@dataclass(frozen=True, slots=True, kw_only=True)
class UnprotectedContainer:
    """A PostgreSQL container, with either the command that protects it or the reason why none does."""

    name: str
    image: str
    folder: str | None  # of its Compose project
    command: str | None = None
    obstacle: Problem | None = NO_ANSWER


def unexamined(entry: Entry) -> UnprotectedContainer:
    """Return what Docker's list says of a container."""
    folder = entry["Labels"].get("com.docker.compose.project.working_dir")
    return UnprotectedContainer(name=entry["Names"][0].lstrip("/"), image=entry["Image"], folder=folder)


def examine(entry: Entry) -> Iterator[UnprotectedContainer | None]:
    """Yield the container with its command or obstacle; None if it is no server, or another user protects it."""
    found = unexamined(entry)
    try:
        is_unprotected = is_server(entry) and not _is_archived(entry)
        yield replace(found, command=_command(found), obstacle=None) if is_unprotected else None
    except (HaopError, OSError) as error:
        yield replace(found, obstacle=Problem.of(error))


def _command(listed: UnprotectedContainer) -> str:
    """Return the command that protects the container from any folder, or raise what that command would."""
    has_folder = bool(listed.folder and os.path.isdir(listed.folder))  # noqa: PTH112 - it never raises
    base = Path(listed.folder if listed.folder and has_folder else Path.home()).resolve()
    privileges.become_owner(base)
    if not os.access(base, os.W_OK):
        raise Refused(f"you may not write to {base}", hint="protect it as the owner of that folder")
    found = plan.find_container(listed.name, base)
    root, words = plan.project_folder(found, base, None, None), ["haop", "-C", str(base), "protect", found.name]
    if location.is_project(root) and not plan.protects(root, found):  # the stack's second database
        root = base / f"{name_from(Path(found.name))[:28].rstrip('-')}-ha"
        words += ["--name", root.name]
    location.require_trusted_destination(root)
    if not location.is_project(root):  # else the command starts the services of that project again
        plan.examine(found, root, None)
    return shlex.join(words)


def _is_archived(entry: Entry) -> bool:
    """Return whether a backup service of haop receives the container's WAL."""
    with suppress(HaopError):  # the checks of `haop protect` say why
        if entry["State"] == "running":
            return ARCHIVE in ServerFacts.read(ContainerClient(Docker(), entry["Id"])).senders
    return False
