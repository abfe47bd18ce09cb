"""The recovery file: the one file that a user keeps elsewhere, with the address and the secrets of the store."""

import re
from collections.abc import Mapping
from pathlib import Path

from haop.backup.config import Offsite
from haop.backup.records import FORMER_RECOVERY_FILES, RECOVERY_FILE
from haop.backup.store.access import PASSWORD, STORE, VARIABLES, is_same_store, normalised_url, project_variables
from haop.core.project import ENV, Project, env_file
from haop.errors import Refused
from haop.model import saved_text
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK

_MOST_BYTES = 2**20
_ASSIGNMENT = re.compile(r"""OFFSITE_[A-Z_]+=(?:'[^']*'|"(?:\\.|[^"\\])*"|\S*)""")
_FLAT_PRIVATE_KEY = re.compile(r"(-----BEGIN [A-Z ]+-----)([A-Za-z0-9+/=\s]+)(-----END [A-Z ]+-----)(\s*)")
_HEADER = """# The recovery file of {name}, written by haop.
# Keep it secret, and not only on the database's machine. After the loss of that
# machine, put this file into the application's folder or an empty one, and run:
#
#   haop restore machine {file}
#
"""


def path_of(project: Project) -> Path:
    """Return the path of a project's recovery file."""
    return RECOVERY_FILE.named(project.spec.name).path(project)


def variables(project: Project) -> dict[str, str]:
    """Return the store's variables that a project's configuration has."""
    return project_variables(project.config, project.text(ENV))


def stored(project: Project) -> dict[str, str]:
    """Return the variables of a project's recovery file; none if it is missing or cannot be read."""
    return read_if_intact(path_of(project))


def is_outdated(project: Project) -> bool:
    """Return whether a project's recovery file exists, and has other values than those that the cluster runs with."""
    if Offsite.name not in project.spec.sidecars or not project.uses_folder or project.lacks_applied_env:
        return False
    return bool(present := stored(project)) and present != variables(project)


def is_of_another_store(project: Project) -> bool:
    """Return whether a project's recovery file opens other backups than those that the cluster writes."""
    return is_outdated(project) and not opens_same_backups(stored(project), variables(project))


def former_paths(project: Project) -> list[Path]:
    """Return the files that were set aside, the oldest first."""
    return sorted(FORMER_RECOVERY_FILES.path(project).glob("*"))


def update(project: Project) -> None:
    """Write the recovery file of a project whose values have just opened its store.

    The file of another store or password is set aside: nothing else may open those backups.
    """
    if Offsite.name not in project.spec.sidecars:
        return
    path, present, wanted = path_of(project), stored(project), variables(project)
    if present == wanted:
        return
    state_file.make_folder(path.parent, mode=0o755)
    if path.exists() and not opens_same_backups(present, wanted):
        _write_former(project, path.read_bytes())
    state_file.replace(path, render(project.spec.name, wanted), mode=0o600)


def save_untested(project: Project) -> None:
    """Save a project's values among the former files, unless a file has their store and password already.

    They never become the recovery file: haop takes that file as proof that its values have opened the store.
    """
    values, known = variables(project), map(read_if_intact, (path_of(project), *former_paths(project)))
    if STORE in values and not any(opens_same_backups(values, each) for each in known):
        state_file.make_folder(path_of(project).parent, mode=0o755)
        _write_former(project, render(project.spec.name, values).encode())


def opens_same_backups(first: Mapping[str, str], second: Mapping[str, str]) -> bool:
    """Return whether the variables of two recovery files have the same store and the same password."""
    return is_same_store(first, second) and first.get(PASSWORD) == second.get(PASSWORD)


def render(name: str, values: Mapping[str, str], header: str = _HEADER) -> str:
    """Return the text of the recovery file of the cluster or the machine with this name."""
    lines = (f"{variable}={_quoted(value)}\n" for variable, value in values.items())
    return header.format(name=name, file=RECOVERY_FILE.named(name).name) + "".join(lines)


def read(path: Path) -> dict[str, str]:
    """Return the variables of a recovery file that have a value. Refuses a file that cannot be read."""
    try:
        with path.open("rb") as file:
            content = file.read(_MOST_BYTES)
    except OSError as error:
        raise Refused(f"{path}: cannot be read ({error.strerror})") from error
    try:
        return _parse(saved_text.decode(content))
    except UnicodeError as error:
        raise Refused(f"{path}: cannot be read ({error})") from None


def find(folder: Path, url: str) -> dict[str, str]:
    """Return the variables of the folder's recovery file for this store; none if it has no such file.

    Raises:
        Refused: several files for the store differ, or a file cannot be read.
    """
    files = {path.name: read(path) for path in sorted(folder.glob("*recovery*.env")) if path.is_file()}
    found = {name: values for name, values in files.items() if normalised_url(values.get(STORE, "")) == url}
    first = next(iter(found.values()), {})
    if any(values != first for values in found.values()):
        raise Refused(f"{' and '.join(found)} differ for {url}", hint="name the right file in place of the URL")
    return first


def read_if_intact(path: Path) -> dict[str, str]:
    """Return the variables of a recovery file; none if it is missing or cannot be read."""
    try:
        return read(path)
    except Refused:
        return {}


def _write_former(project: Project, content: bytes) -> None:
    state_file.make_folder(folder := FORMER_RECOVERY_FILES.path(project), mode=0o700)
    state_file.replace(folder / f"{SYSTEM_CLOCK.now():%Y%m%dT%H%M%S.%f}-{path_of(project).name}", content, mode=0o600)


def _quoted(value: str) -> str:
    """Quote a value for both a shell and dotenv, which takes a backslash for an escape even within single quotes."""
    if not re.search(r"['\\]", value):
        return f"'{value}'"
    return '"' + re.sub(r'[\\"$`]', r"\\\g<0>", value) + '"'


def _with_line_breaks(text: str) -> str:
    """Return the assignments of a file that a password manager has made into one line; any other file as it is."""
    if re.search(r"[\r\n]", text.strip()):
        return text
    lines = "\n".join(_ASSIGNMENT.findall(text))
    # OpenSSH refuses a key with a space after its last line.
    return _FLAT_PRIVATE_KEY.sub(lambda key: "\n".join((key[1], *key[2].split(), key[3])) + "\n" * bool(key[4]), lines)


def _parse(text: str) -> dict[str, str]:
    values: dict[str, str] = {}
    for name, raw in env_file.raw_values(_with_line_breaks(text)).items():
        # Within double quotes a shell needs a backslash before $ and `, which dotenv would keep.
        plain = re.sub(r"(\\\\)|\\([$`])", r"\1\2", raw) if raw.startswith('"') else raw
        values |= env_file.values(f"{name}={plain}")
    return {name: values[name] for name in VARIABLES if values.get(name)}
