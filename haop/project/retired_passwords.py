"""Passwords that `.env` still had at a promotion, although the other machine had replaced them. haop sets none."""

from collections.abc import Mapping

from haop.project import Project
from haop.state.core.passwords import RETIRED_PASSWORDS


def read(project: Project) -> dict[str, str]:
    """Return the retired passwords by role."""
    return RETIRED_PASSWORDS.read(project) or {}


def write(project: Project, passwords: Mapping[str, str]) -> None:
    if passwords != read(project):
        RETIRED_PASSWORDS.write(project, dict(passwords))


def without_retired(project: Project, passwords: Mapping[str, str]) -> dict[str, str]:
    """Return the given passwords by role without the retired passwords, which must not be set."""
    retired = read(project)
    return {role: password for role, password in passwords.items() if retired.get(role) != password}
