"""Passwords that `.env` still had at a promotion, although the other machine had replaced them. haop sets none."""

import json
from collections.abc import Mapping
from contextlib import suppress

from haop.project import Project
from haop.project.records import RETIRED_PASSWORDS
from haop.system import state_file


def read(project: Project) -> dict[str, str]:
    """By role."""
    with suppress(FileNotFoundError, ValueError, TypeError):
        return dict(json.loads((project.records / RETIRED_PASSWORDS).read_bytes()))
    return {}


def write(project: Project, passwords: Mapping[str, str]) -> None:
    if passwords != read(project):
        path = project.records / RETIRED_PASSWORDS
        state_file.make_folder(path.parent, mode=0o700)
        state_file.replace(path, json.dumps(passwords), mode=0o600)


def others(project: Project, passwords: Mapping[str, str]) -> dict[str, str]:
    """Those of these roles' passwords that may be set."""
    retired = read(project)
    return {role: password for role, password in passwords.items() if retired.get(role) != password}
