"""Tells whether a path in Compose's output was written relative to the project's folder, to the home, or to neither.

Compose prints each path as an absolute one; `--no-path-resolution` still expands `${PWD}` and `${HOME}`. So Compose
gets the folder and the home through two temporary symbolic links, and the beginning of a path shows its origin.
"""

import os
import re
from pathlib import Path

_SPARE_LEVELS = 16  # above the links, for a path with more ".." than it needs to reach the root


class PathOrigins:
    """The two links, in a temporary directory. They lead to `/`, because Compose may read files above the folder."""

    def __init__(self, temporary: Path, folder: str) -> None:
        parent = temporary.joinpath(*["haop-up"] * _SPARE_LEVELS)
        parent.mkdir(parents=True)
        self._folder_link, self._home_link = parent / "haop-folder", parent / "haop-home"
        self._folder_link.symlink_to("/")
        self._home_link.symlink_to("/")
        self._prefix = re.compile(f"{re.escape(str(temporary))}(/haop-(up|folder|home))+/?")
        self.folder, self.home = self.linked(folder), f"{self._home_link}{Path.home()}"

    def linked(self, path: str) -> str:
        """Return an absolute path behind the temporary symbolic link that marks the project's folder for Compose."""
        return f"{self._folder_link}{path}"

    def portable(self, path: str) -> str:
        """Return a path of Compose's output as "./data", "~/data" or "/data", according to how the user wrote it."""
        found = Path(os.path.normpath(Path(self.folder, path)))
        if found.is_relative_to(self._folder_link):
            return relative(str(found), self.folder)
        if found.is_relative_to(self._home_link):
            return f"~/{os.path.relpath(found, self.home)}".removesuffix("/.")
        return self.absolute(str(found))

    def absolute(self, path: str) -> str:
        """Return a path of Compose's output as an absolute path without haop's temporary symbolic links."""
        return os.path.normpath(self._prefix.sub("/", path))


def relative(path: str, folder: str) -> str:
    """Return a path as a Compose file in the folder names it.

    >>> [relative(each, "/srv/shop") for each in ("/srv/shop", "/srv/shop/.data", "/srv/media")]
    ['.', './.data', '../media']
    """
    found = os.path.relpath(path, folder)
    return found if found.partition("/")[0] in {".", ".."} else f"./{found}"
