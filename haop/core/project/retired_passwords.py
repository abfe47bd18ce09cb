"""Passwords that `.env` still had at a promotion, although the other machine had replaced them. haop sets none."""

from collections.abc import Mapping

from haop.core.project import Project
from haop.core.state.records.passwords import RETIRED_PASSWORDS


def read(project: Project) -> dict[str, str]:
    """Return the recorded passwords, by role, that `.env` had at a promotion but the other machine had replaced."""
    return RETIRED_PASSWORDS.read(project) or {}


def write(project: Project, passwords: Mapping[str, str]) -> None:
    """Replace the record of the passwords, by role, that the other machine had replaced and haop must not set again."""
    if passwords != read(project):
        RETIRED_PASSWORDS.write(project, dict(passwords))


def without_retired(project: Project, passwords: Mapping[str, str]) -> dict[str, str]:
    """Return `passwords` without those recorded as replaced on the other machine, which haop must not set again."""
    retired = read(project)
    return {role: password for role, password in passwords.items() if retired.get(role) != password}
