"""Describes the user's container, so that a new machine can run its data even without the Compose files."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from pathlib import PurePosixPath

from haop.application.data_directory import DataDirectory
from haop.core.state.records.configuration import PROTECTED_CONTAINER
from haop.steps.protect import client
from haop.steps.protect.records import Definition
from haop.steps.protect.runtime import ContainerRuntime

DEFINITION = PROTECTED_CONTAINER.typed(Definition)
_VARIABLES = ("POSTGRES_USER", "POSTGRES_DB", "PGDATA", "PGPORT", "TZ")
_SETTING = re.compile(r"(?:-c ?|--)?([\w.-]+=.*)", re.DOTALL)
# These name files or programs of the lost machine, or reach out to production.
_OF_MACHINE = re.compile(r"ssl|archive|synchronous.standby|[^=]*(file|director(y|ies)|command|conninfo)=")


def record(runtime: ContainerRuntime) -> None:
    """Record the container's present definition. Without a container, the last one stays."""
    if not ((found := runtime.server.inspect()) and (data := DataDirectory.of_container(found))):
        return
    container, directory = runtime.server.client().container, PurePosixPath(client.variable(found, "PGDATA"))
    settings = [*portable_settings(found["Config"]["Cmd"] or ())]
    keys = {
        "image": container.image,
        "user": container.user,
        "command": ["postgres", *settings] if settings else [],
        "environment": {name: value for name in _VARIABLES if (value := container.own_environment.get(name))},
        "ports": [f"127.0.0.1:{outer}:{inner}" for inner, (_, outer) in container.published.items()],
    }
    mount = max((each.at for each in container.mounts if directory.is_relative_to(each.at)), key=len)
    project = asdict(container.project) if container.project else None
    DEFINITION.write(runtime.stack.project, Definition(project=project, volume=data.volume, mount=mount, keys=keys))


def portable_settings(command: Sequence[str]) -> Iterator[str]:
    """Yield the options of a server's command that work on any machine.

    >>> [*portable_settings(["postgres", "-c", "work_mem=8MB", "--config-file=/etc/pg.conf", "-cssl=on", "-c jit=off"])]
    ['-c', 'work_mem=8MB', '-c', 'jit=off']
    """
    if command and (command[0].startswith("-") or PurePosixPath(command[0]).name == "postgres"):
        for word in command:
            if (setting := _SETTING.fullmatch(word)) and not _OF_MACHINE.match(setting[1]):
                yield from ("-c", setting[1])
