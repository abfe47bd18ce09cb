"""Reads the paths that a Compose file names, and refuses a file that Compose would take minutes to read."""

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

from haop.application import yaml_nodes
from haop.application.yaml_nodes import Node, PastLimit, YamlError
from haop.core.project import env_file
from haop.errors import Refused
from haop.model import saved_text
from haop.model.config import reading

_VARIABLE = re.compile(r"\$\{(\w+)(?::?-([^}]*)|:?\?[^}]*)?\}|\$(\w+)")


def of(file: Path) -> tuple[tuple[str, str], ...]:
    """Return the kind and the text of each path in a Compose file. Refuses a file that is past a limit."""
    try:
        with suppress(OSError, UnicodeError):  # Compose reports a file that it cannot read.
            return _of_text(reading.read_as_saved(file))
    except (reading.LimitError, PastLimit) as error:
        raise Refused(f"haop cannot read {file}: {error}", hint="make that file smaller and flatter") from None
    return ()


def variables_of(env_files: Iterable[str]) -> dict[str, str]:
    """Return the variables that Compose has for a project with these files."""
    variables = dict[str, str]()
    for file in env_files:
        with suppress(OSError, UnicodeError):
            variables |= env_file.values(saved_text.decode(Path(file).read_bytes()))
    return {**variables, **os.environ}


def interpolated(text: str, variables: Mapping[str, str]) -> str:
    return _VARIABLE.sub(lambda found: variables.get(found[1] or found[3]) or found[2] or "", text)


def require_within_limits(files: Iterable[str], env_files: Sequence[str]) -> None:
    """Refuse Compose files if one is past a limit, or includes or extends such a file."""
    pending, seen = [*map(Path, files)], set[Path]()
    while pending:
        if (file := pending.pop().resolve()) not in seen:
            seen.add(file)
            paths = (interpolated(text, variables_of(env_files)) for kind, text in of(file) if kind == "compose")
            pending += (file.parent / path for path in paths if path.isprintable())


@lru_cache(maxsize=32)
def _of_text(text: str) -> tuple[tuple[str, str], ...]:
    try:
        documents = yaml_nodes.parse(text).children
    except PastLimit:
        raise
    except YamlError:  # Compose has the better message.
        return ()
    return tuple(reference for document in documents for reference in _references(document.entries()))


def _references(top: dict[str | int, Node]) -> Iterator[tuple[str, str]]:
    yield from (("compose", path) for path in _paths(top.get("include"), "path"))
    yield from (("env", path) for path in _paths(top.get("include"), "env_file"))
    for service in top["services"].entries().values() if "services" in top else ():
        keys = service.entries()
        yield from (("env", path) for path in _paths(keys.get("env_file"), "path"))
        yield from (("compose", path) for path in _paths(keys.get("extends"), "file"))
        yield from (("build", path) for path in _paths(keys.get("build"), "context"))


def _paths(node: Node | None, key: str) -> Iterator[str]:
    """Yield the paths of a value that is a path, a mapping with this key, or a list of those."""
    if node and node.text:
        yield node.text
    elif node:
        for name, child in node.entries().items():
            if name == key or isinstance(name, int):
                yield from _paths(child, key)
