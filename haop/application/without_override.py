"""Reads the Compose project as the user has written it, without haop's override."""

import os
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from haop.application import compose_project, declared, override_file
from haop.application.compose_project import ComposeProject
from haop.application.declared import DeclaredProject
from haop.application.override import Override
from haop.application.records import FILE_WITHOUT_OVERRIDE
from haop.model import saved_text


def service(override: Override, private: Path) -> Mapping[str, Any]:
    """Return the configuration of the database's service as the user's own files declare it."""
    merged = configuration(override, private, override.service)
    return {**merged["services"][override.service], "volumes": compose_project.mounts(merged, override.service)}


def configuration(override: Override, private: Path, *services: str) -> dict[str, Any]:
    """Return the merged configuration of the user's own files; `private` is a folder for a file with their secrets."""
    with user_project(override, private) as project:
        return compose_project.configuration(project, *services)


def declarations(
    override: Override, *other_databases: str, variables: Mapping[str, str] | None = None
) -> DeclaredProject:
    """Return the services and mounts of the user's own files. Raises `CommandFailed` if Compose cannot read them."""
    with tempfile.TemporaryDirectory() as private, user_project(override, Path(private)) as project:
        return declared.read(project, override.service, *other_databases, variables=variables)


@contextmanager
def user_project(override: Override, private: Path) -> Iterator[ComposeProject]:
    """Yield a Compose project whose files lack the override. One of them is a temporary file below `private`."""
    file, stripped = Path(override.file), FILE_WITHOUT_OVERRIDE.named(str(os.getpid())).path(private)
    text = override_file.user_text(file)
    files = [str(stripped) if each == override.file else each for each in override_file.compose_files(override)]
    with compose_project.private_file(stripped, saved_text.decode(text, "replace") if text.strip() else "services: {}"):
        yield replace(override.project, files=files)
