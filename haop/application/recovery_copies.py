"""Finds the owner's copies of the recovery file by their content, and moves them out of the application's sight."""

import logging
import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from haop.application import exposure
from haop.application.exposure import VisibleFolder
from haop.core.project import private_folder
from haop.errors import HaopError

_LOG = logging.getLogger(__name__)

PASSWORD = "OFFSITE_PASSWORD"  # noqa: S105 - the variable's name
_MOST_BYTES = 2**16  # a recovery file with an RSA key has a tenth of that


def beside(root: Path, visible: Sequence[VisibleFolder], password: str | None) -> list[Path]:
    """Return the visible copies with the usual name, in the folder around the project folder `root`."""
    return _copies(root.parent.glob("*recovery*"), visible, password)


def anywhere(root: Path, visible: Sequence[VisibleFolder], password: str | None) -> list[Path]:
    """Return the copies with any name: in the build contexts, and in what a mount shows of the application's folder."""
    tops = {each.path for each in visible if each.is_built or each.path.is_relative_to(root.parent)}
    tops |= {root.parent for each in visible if root.parent.is_relative_to(each.path)}
    named = (path for each in visible for path in each.path.glob("*recovery*"))
    files = {*named, *(path for top in tops if not tops & {*top.parents} for path in _files(top, root))}
    return _copies(files, visible, password)


def move_out(copies: Sequence[Path], visible: Sequence[VisibleFolder]) -> None:
    """Move each file into a private folder, and leave a symbolic link in its place. Raises `HaopError` on a failure."""
    for path in copies:
        folder = private_folder.create(private_folder.parent_outside([each.path for each in visible]), "recovery")
        cause = exposure.showing(visible, [path])
        assert cause
        try:
            private_folder.move_file(path, folder)
        except OSError as error:
            raise HaopError(
                f"the recovery file {path} is in {cause.name}, and cannot be moved: {error.strerror}",
                hint=f"move it out of {cause.path}; then repeat this command",
            ) from error
        _LOG.warning("the recovery file %s was in %s; it is now a link to %s", path, cause.name, folder / path.name)


def _files(top: Path, root: Path) -> Iterator[Path]:
    for folder, folders, files in os.walk(top):
        folders[:] = [name for name in folders if Path(folder, name) != root / ".haop"]  # `exposure` moves that
        yield from (Path(folder, name) for name in files)


def _copies(paths: Iterable[Path], visible: Sequence[VisibleFolder], password: str | None) -> list[Path]:
    return sorted(each for each in paths if password and _is_copy(each, password) and exposure.showing(visible, [each]))


def _is_copy(path: Path, password: str) -> bool:
    with suppress(OSError):  # what this user cannot read, no build of this user can
        status = path.lstat()
        if stat.S_ISREG(status.st_mode) and status.st_size <= _MOST_BYTES:
            content = path.read_bytes().translate(None, b"\0\\")  # of UTF-16, and of quoting
            return b"OFFSITE_STORE" in content and password.encode().replace(b"\\", b"") in content
    return False
