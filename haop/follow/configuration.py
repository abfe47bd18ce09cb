"""Takes the source's changes of `haop.toml` and `.env` into a follower's files. What differs here on purpose stays."""

import json
import re
import stat
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, TypeAlias

from haop.errors import Refused
from haop.follow import stored
from haop.follow.config import TABLE
from haop.project import CONFIG, ENV, Project, config_file, env_file
from haop.system import state_file

_Key: TypeAlias = tuple[str, str]  # a table and a key; the key "" stands for the table itself

# The version and the image belong to the data that are here: `haop follow` changes them together.
_OWN = {("cluster", "name"), ("cluster", "postgres"), ("compose", "image"), ("", "nodes")}
_ARRAY = r"(?ms)^[ \t]*\[\[{}\]\].*?(?=^[ \t]*\[|^[ \t]*$|\Z)"


def changes(project: Project) -> list[str]:
    """The names of the keys that the source has changed since they were last taken."""
    return _changes(project, *(stored.read(project.records, name) for name in (stored.BASE, stored.THEIRS)))


def note_agreement(project: Project) -> None:
    """Once both machines have a value, it no longer counts as this one's own change."""
    base, theirs = (stored.read(project.records, name) for name in (stored.BASE, stored.THEIRS))
    if theirs and base != theirs and not _changes(project, base, theirs):
        stored.write(project.records, stored.BASE, theirs)


def _changes(project: Project, base: Mapping[str, str], theirs: Mapping[str, str]) -> list[str]:
    if not (base and theirs) or base == theirs:
        return []
    own = _files(project)
    keys, wanted = _keys(own[CONFIG]), _wanted(base[CONFIG], own[CONFIG], theirs[CONFIG])
    names = [".".join(filter(None, key)) for key in keys | wanted if keys.get(key) != wanted.get(key)]
    return [*names, *_changed_variables(base[ENV], own[ENV], theirs[ENV])]


def take(project: Project) -> list[str]:
    """Write these changes; returns their names. Safe to repeat.

    Raises:
        Refused: `haop.toml` has a form that haop cannot change; `.env` is written nevertheless.
    """
    base, theirs = (stored.read(project.records, name) for name in (stored.BASE, stored.THEIRS))
    if names := changes(project):
        own = _files(project)
        _write(project, ENV, merged_variables(base[ENV], own[ENV], theirs[ENV]))
        _write(project, CONFIG, merged(base[CONFIG], own[CONFIG], theirs[CONFIG]))
    if theirs:
        stored.write(project.records, stored.BASE, theirs)
    return names


def merged(base: str, own: str, theirs: str) -> str:
    """This machine's `haop.toml`, with what the other one has changed since `base`.

    Raises:
        Refused: names the keys to change by hand.
    """
    wanted, keys, text = _wanted(base, own, theirs), _keys(own), own
    differing = [key for key in keys | wanted if keys.get(key) != wanted.get(key)]
    for table, key in differing:
        value = wanted.get((table, key))
        if not table:
            blocks = re.findall(pattern := _ARRAY.format(key), theirs)
            text = "\n".join([re.sub(pattern, "", text), *blocks])
        elif (table, "") not in wanted:
            text = config_file.without_table(text, table)
        elif not key:
            text = config_file.with_table(text, table, {})
        else:
            written = key if re.fullmatch(r"[\w-]+", key) else json.dumps(key)
            text = config_file.with_key(text, table, written, value)
    with suppress(tomllib.TOMLDecodeError):
        if _keys(text) == wanted:
            return text
    names = ", ".join(".".join(filter(None, key)) for key in differing)
    hint = f"copy them by hand from the other machine's {CONFIG}; then: haop up"
    raise Refused(f"haop cannot change these keys in {CONFIG}: {names}", hint=hint)


def merged_variables(base: str, own: str, theirs: str) -> str:
    """Likewise for `.env`."""
    lines, new = env_file.assignments(own), env_file.assignments(theirs)
    for key in _changed_variables(base, own, theirs):
        if key in lines:
            own = re.sub(f"(?m)^{re.escape(lines[key])}", new.get(key, "").replace("\\", r"\\"), own)
        else:
            own = f"{own.removesuffix(chr(10))}\n{new[key]}\n"
    return own


def _changed_variables(*texts: str) -> list[str]:
    base, own, theirs = (env_file.assignments(text.removeprefix("\ufeff")) for text in texts)
    return [key for key in base | theirs if key != "CLUSTER_ID" and base.get(key) == own.get(key) != theirs.get(key)]


def _wanted(*texts: str) -> dict[_Key, Any]:
    base, own, theirs = map(_keys, texts)

    def value(key: _Key) -> Any:
        is_own = key in _OWN or key[0] == TABLE or own.get(key) != base.get(key)
        return (own if is_own else theirs).get(key)

    found = {key: each for key in own | theirs if (each := value(key)) is not None}
    kept = {table for table, _ in _OWN} | {table for table, key in found if not key}
    found = {key: each for key, each in found.items() if key[0] in kept}  # a table that was removed there goes whole
    return {(table, ""): True for table, _ in found if table} | found


def _keys(text: str) -> dict[_Key, Any]:
    return dict(_flattened(tomllib.loads(text.removeprefix("\ufeff")), ""))


def _flattened(table: Mapping[str, Any], name: str) -> Iterator[tuple[_Key, Any]]:
    if name and not (table and all(isinstance(value, dict) for value in table.values())):
        yield (name, ""), True
    for key, value in table.items():
        if isinstance(value, dict):
            yield from _flattened(value, f"{name}.{key}" if name else key)
        else:
            yield (name, key), value


def _files(project: Project) -> dict[str, str]:
    return {name: (project.source / name).read_bytes().decode() for name in (CONFIG, ENV)}


def _write(project: Project, name: str, text: str) -> None:
    path = (project.root / name).resolve()
    if path.read_bytes().decode() != text:
        state_file.replace(path, text, mode=stat.S_IMODE(path.stat().st_mode))
