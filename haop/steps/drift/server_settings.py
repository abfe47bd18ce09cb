"""Reads the settings that a service gives PostgreSQL: by its command, and by a configuration file that it mounts."""

import re
import shlex
import stat
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath

from haop.model import saved_text
from haop.model.config import reading
from haop.system.files import file_type

_SHELLS = {"sh", "bash", "ash", "dash"}
_SHORT_OPTIONS = {"-B": "shared_buffers", "-N": "max_connections", "-S": "work_mem", "-p": "port"}
_LINE = re.compile(r"\s*([A-Za-z_][\w.]*)(?:\s*=\s*|\s+)(?:'((?:[^'\\]|\\.|'')*)'|([^\s#']+))\s*(?:#.*)?")
_DEEPEST_INCLUDE = 10  # as in PostgreSQL


@dataclass(slots=True)
class MountedFiles:
    """The files of a service that haop can read on this machine, by their path in the container."""

    folders: Mapping[str, str]  # bind mounts: the source by the mount point
    texts: Mapping[str, str] = field(default_factory=dict)  # of Compose's `configs`
    parsed: set[str] = field(default_factory=set)  # the paths that `file_settings` has read
    has_failed: bool = False  # a mounted file could not be read, which may be different for another user

    def read(self, path: PurePosixPath) -> str:
        """Return a file's text. Raises `OSError` if it is in a volume or in the image, missing, or unreadable."""
        if str(path) in self.texts:
            return self.texts[str(path)]
        source = self.source(path)
        try:
            if not stat.S_ISREG(file_type(source)):  # a pipe would block
                raise FileNotFoundError(path)
            return reading.normalise_text(saved_text.decode(source.read_bytes(), "replace"))
        except PermissionError:
            self.has_failed = True
            raise

    def source(self, path: PurePosixPath) -> Path:
        """Return the path on this machine. Raises `OSError` if no bind mount has it."""
        if not (at := max(filter(path.is_relative_to, self.folders), key=len, default=None)):
            raise FileNotFoundError(path)
        return Path(self.folders[at], path.relative_to(at))


def command_settings(command: Sequence[str]) -> tuple[dict[str, str], list[str]]:
    """Return the settings in a service's command, and the words that haop does not understand.

    >>> command_settings(["postgres", "-c", "Work-Mem=8MB", "--fsync=off", "-N", "50", "-d", "2"])
    ({'work_mem': '8MB', 'fsync': 'off', 'max_connections': '50'}, ['-d', '2'])
    >>> command_settings(["sh", "-c", "exec docker-entrypoint.sh postgres -cjit=off"])
    ({'jit': 'off'}, [])
    """
    if len(command) > 2 and PurePosixPath(command[0]).name in _SHELLS and command[1].endswith("c"):
        with suppress(ValueError):  # an open quote
            command = shlex.split(command[2].replace("\\\n", " "), comments=True)
    settings, others, words = {}, [], iter(command)
    for word in words:
        option, value = word[:2], word[2:]
        if option in {"-c", *_SHORT_OPTIONS}:
            value = value or next(words, "")
        name, has_value, value = (
            (_SHORT_OPTIONS[option], "=", value) if option in _SHORT_OPTIONS else value.partition("=")
        )
        if option in {"-c", "--", *_SHORT_OPTIONS} and has_value and value[:1] != "$":
            settings[name.lower().replace("-", "_")] = value
        elif option in {"-c", *_SHORT_OPTIONS}:
            others.append(f"{option} {name}{has_value}{value}")
        elif PurePosixPath(word).name not in {"exec", "postgres", "docker-entrypoint.sh"}:
            others.append(word)
    return settings, others


def file_settings(path: PurePosixPath, files: MountedFiles, depth: int = 0) -> dict[str, str]:
    """Return the settings of a `postgresql.conf`, and of the files that it includes. Raises `OSError`."""
    if depth > _DEEPEST_INCLUDE:
        raise OSError(f"{path} includes itself")
    settings: dict[str, str] = {}
    for name, value in parse(files.read(path)):
        included = path.parent / value
        if name == "include":
            settings |= file_settings(included, files, depth + 1)
        elif name == "include_if_exists":
            with suppress(FileNotFoundError):
                settings |= file_settings(included, files, depth + 1)
        elif name == "include_dir":
            for each in _files_in(included, files):
                settings |= file_settings(each, files, depth + 1)
        else:
            settings[name] = value
    files.parsed.add(str(path))
    return settings


def parse(text: str) -> Iterator[tuple[str, str]]:
    r"""Yield the name and the value of each setting in the text of a `postgresql.conf`.

    >>> [*parse("# no\nTimeZone = 'UTC' # yes\nwork_mem 8MB\nshop.name='it''s \\'a\\''\n")]
    [('timezone', 'UTC'), ('work_mem', '8MB'), ('shop.name', "it's 'a'")]
    """
    for found in filter(None, map(_LINE.fullmatch, text.splitlines())):
        yield found[1].lower(), found[3] or re.sub(r"\\(.)|'(')", r"\1\2", found[2])


def _files_in(folder: PurePosixPath, files: MountedFiles) -> list[PurePosixPath]:
    names = {path.name for path in map(PurePosixPath, (*files.folders, *files.texts)) if path.parent == folder}
    with suppress(FileNotFoundError):  # only single files are mounted there
        names |= {path.name for path in files.source(folder).iterdir()}
    return [folder / name for name in sorted(names) if name.endswith(".conf") and not name.startswith(".")]
