"""The source tree that is tested. It may be a shallow clone or an unpacked archive, and git may be missing."""

import os
import subprocess
from collections.abc import Iterator
from fnmatch import fnmatch
from pathlib import Path

ROOT = Path(__file__).parent.parent


def git(*arguments: str, root: Path = ROOT) -> bytes | None:
    """The output of git in the tree's own repository; None if there is none, or git is missing or fails."""
    if not (root / ".git").exists():  # git would answer for a repository above the tree
        return None
    try:
        return subprocess.run(("git", *arguments), cwd=root, capture_output=True, check=True).stdout
    except OSError, subprocess.CalledProcessError:
        return None


def git_text(*arguments: str, root: Path = ROOT) -> str:
    """Like `git`, as text; empty without an answer."""
    return (git(*arguments, root=root) or b"").decode(errors="replace")


def files(root: Path = ROOT) -> list[Path]:
    """The source files, also those that are not committed yet."""
    listed = git_text("ls-files", "-z", "--cached", "--others", "--exclude-standard", root=root)
    found = (root / name for name in listed.split("\0")) if listed else _not_ignored(root)
    return sorted(path for path in found if path.is_file())


def _not_ignored(root: Path) -> Iterator[Path]:
    """Of the syntax of .gitignore this knows what ours uses: patterns for the name of a file or folder."""
    patterns = [".git", *(line.rstrip("/") for line in (root / ".gitignore").read_text().splitlines())]

    def kept(names: list[str]) -> list[str]:
        return [name for name in names if not any(fnmatch(name, pattern) for pattern in patterns)]

    for folder, folders, names in os.walk(root):
        folders[:] = kept(folders)
        yield from (Path(folder, name) for name in kept(names))
