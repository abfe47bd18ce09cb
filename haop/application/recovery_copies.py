"""Finds the owner's copies of the recovery file and of `.env` by their content, and moves them out of sight."""

import logging
import os
import stat
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from haop.application import exposure
from haop.application.exposure import VisibleFolder
from haop.core.project import CONFIG, ENV, private_folder
from haop.errors import HaopError

_LOG = logging.getLogger(__name__)

PASSWORD = "OFFSITE_PASSWORD"  # noqa: S105 - the variable's name
_OF_HAOP = ("REPLICATION_PASSWORD", PASSWORD)  # only haop's own files have these
_MOST_BYTES = 2**16  # a recovery file with an RSA key has a tenth of that


def beside(root: Path, visible: Sequence[VisibleFolder], env: Mapping[str, str]) -> list[Path]:
    """Return the visible copies of both files in the project folder `root` and the one around it.

    Every `haop status` asks, so subfolders are not searched. `env` has the values of `.env`.
    """
    folders = [each for each in (root, root.parent) if any(each.is_relative_to(seen.path) for seen in visible)]
    in_use = {CONFIG, ENV, f"{ENV}.example"}  # also the application's `.env`, for which a link may not do
    files = [path for each in folders for path in each.glob("*") if path.name not in in_use]
    of_env = (each for each in files if each.parent == root and each.name.startswith(ENV))
    secrets = [value.encode() for name, value in env.items() if name in _OF_HAOP and value]
    copies = {each for each in of_env if any(secret in _content(each) for secret in secrets)}
    return sorted({*copies, *_copies(files, visible, env.get(PASSWORD))})


def anywhere(root: Path, visible: Sequence[VisibleFolder], password: str | None) -> list[Path]:
    """Return the copies with any name: in the build contexts, and in what a mount shows of the application's folder."""
    tops = {each.path for each in visible if each.is_built or each.path.is_relative_to(root.parent)}
    tops |= {root.parent for each in visible if root.parent.is_relative_to(each.path)}
    named = (path for each in visible for path in each.path.glob("*recovery*"))
    files = {*named, *(path for top in tops if not tops & {*top.parents} for path in _files(top, root))}
    return _copies(files, visible, password)


def directly_in(visible: Sequence[VisibleFolder], password: str | None) -> list[Path]:
    """Return the copies of the recovery file in these folders, without their subfolders and a `.env` that is in use."""
    return _copies((path for each in visible for path in each.path.glob("*") if path.name != ENV), visible, password)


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
                f"{path} has secrets of haop, is in {cause.name}, and cannot be moved: {error.strerror}",
                hint=f"move it out of {cause.path}; then repeat this command",
            ) from error
        _LOG.warning(
            "%s has secrets of haop, and was in %s; it is now a link to %s", path, cause.name, folder / path.name
        )


def _files(top: Path, root: Path) -> Iterator[Path]:
    for folder, folders, files in os.walk(top):
        folders[:] = [name for name in folders if Path(folder, name) != root / ".haop"]  # `exposure` moves that
        yield from (Path(folder, name) for name in files)


def _copies(paths: Iterable[Path], visible: Sequence[VisibleFolder], password: str | None) -> list[Path]:
    return sorted(each for each in paths if password and _is_copy(each, password) and exposure.showing(visible, [each]))


def _is_copy(path: Path, password: str) -> bool:
    content = _content(path)
    return b"OFFSITE_STORE" in content and password.encode().replace(b"\\", b"") in content


def _content(path: Path) -> bytes:
    with suppress(OSError):  # what this user cannot read, no build of this user can
        status = path.lstat()
        if stat.S_ISREG(status.st_mode) and status.st_size <= _MOST_BYTES:
            return path.read_bytes().translate(None, b"\0\\")  # of UTF-16, and of quoting
    return b""
