"""Finds the files that Compose reads for a project. Its merged configuration has only their content."""

import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from haop.application import path_origins, references
from haop.application.compose_project import ComposeProject
from haop.application.declared import ComposeLocation
from haop.core.project import env_file
from haop.model import saved_text

_VARIABLE = re.compile(r"\$\{(\w+)(?::?-([^}]*)|:?\?[^}]*)?\}|\$(\w+)")


def find(project: ComposeProject) -> tuple[list[str], list[str]]:
    """Return the Compose files with their `env_file`, `include` and `extends` files; and the build contexts.

    Each path begins with ".", "~" or "/", like the source of a mount. It need not exist.
    """
    site, variables = ComposeLocation.of(project), dict[str, str]()
    env_files = project.env_files or [f"{project.folder}/.env"]
    for file in env_files:
        with suppress(OSError, UnicodeError):
            variables |= env_file.values(saved_text.decode(Path(file).read_bytes()))
    variables |= {**os.environ, "HOME": "~", "PWD": "."}
    files = [path_origins.relative(each, project.folder) for each in (*project.files, *env_files)]
    pending, contexts = [(each, project.folder) for each in project.files], list[str]()
    while pending:
        file, base = pending.pop()
        for kind, text in references.of(Path(file)):
            source = _interpolated(text, variables)
            if not source.startswith(("/", "~")):
                source = path_origins.relative(f"{base}/{source}", project.folder)
            if source not in (found := contexts if kind == "build" else files):
                found.append(source)
                if kind == "compose":
                    pending.append((site.locate(source), str(Path(site.locate(source)).parent)))
    return files, contexts


def _interpolated(text: str, variables: Mapping[str, str]) -> str:
    return _VARIABLE.sub(lambda found: variables.get(found[1] or found[3]) or found[2] or "", text)
