"""The command line that runs the SQL file of an undo, or of the move back of restored tables."""

import re
import shlex
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from haop.core.project import Project, location
from haop.errors import Refused
from haop.system import privileges

# The error with which a file ends that has done its work, and for which `haop psql` exits with 3.
INCOMPLETE = "the undo is done, but something is missing or unknown"


class Rights(Protocol):
    """The role whose code a file runs, and whether the login must be the superuser's."""

    @property
    def owner(self) -> str: ...

    @property
    def needs_superuser(self) -> bool: ...


def psql_command(project: Project, database: str, plan: Rights, file: Path) -> str:
    """Return the `haop psql` command that runs the file of a restore, for a shell in the current folder."""
    words = ["haop"]
    if user := privileges.switched_user():  # `haop psql` refuses root in the project of another user
        words = ["sudo", "-u", user, "haop"]
    words += [*folder_option(project), "psql"]
    role = None
    if plan.needs_superuser:
        words.append("--superuser")
    elif project.spec.database_and_role(database, None) != (database, plan.owner):
        role = plan.owner
        words += ["-U", role]
    if role or database != project.spec.database:
        words += ["-d", _for_psql(database)]
    return shlex.join([*words, "-f", _relative_path(file)])


def folder_option(project: Project) -> list[str]:
    """Return the option -C, unless haop finds this project from the current folder."""
    with suppress(Refused, OSError):
        if location.find(Path.cwd()) == project.root:
            return []
    return ["-C", _relative_path(project.root)]


def _relative_path(path: Path) -> str:
    with suppress(ValueError, OSError):
        return str(path.relative_to(Path.cwd()))
    return str(path)


def _for_psql(database: str) -> str:
    r"""Return a database name as the value of psql's -d, which would take some names for connection strings.

    >>> print(_for_psql("my shop"), _for_psql("host=it's"))
    my shop dbname='host=it\'s'
    """
    if "=" not in database and "://" not in database:
        return database
    escaped = re.sub(r"['\\]", r"\\\g<0>", database)
    return f"dbname='{escaped}'"
