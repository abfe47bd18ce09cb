"""How the `haop.toml` and `.env` of one project differ from those of another, or from the applied ones.

The files themselves are compared, so no key can be dropped unnamed, and an operator's edits are included.
"""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

from haop.core.project import ENV, Project, command_only_keys, config_file
from haop.model.config import reading

REMOVED = "removed"
_PARAMETERS = "postgres.parameters"
_SAFE_TO_PRINT = re.compile(r'[\w ",./~\[\]-]*')  # no URL, which may have a password
_DROPPED = "not carried over"


def between(old: Project, new: Project, reasons: Mapping[str, str]) -> list[str]:
    """Return a line for each difference between two projects' configurations, without secrets.

    `reasons` explain them, by key or by table.
    """
    lines = []
    for subject, change in (
        *_table_changes(_comparable_tables(old), _comparable_tables(new)),
        *_array_changes(old, new),
    ):
        reason = reasons.get(subject.strip("[]")) if change != "added" else None
        lines.append(f"{subject}: {change}" + (f" ({reason})" if reason else ""))
    return [*lines, *_secret_changes(old.secrets().values, new.secrets().values)]


def unapplied_changes(applied: Project, desired: Project) -> dict[str, str]:
    """Return how the desired configuration differs from the applied one, by key and without secrets."""
    old, new = (reading.parse(reading.normalise_text(each.config)) for each in (applied, desired))
    changes = dict(_key_changes(command_only_keys.merge_into_applied(old, new), new, ""))
    before, after = (each.secrets(exposed=True).values for each in (applied, desired))
    for key in {**before, **after}:
        if before.get(key) != after.get(key):
            changes[key] = _describe_change(before.get(key), after.get(key), hidden=True) if key in after else REMOVED
    return changes


def changed_keys(old: str, new: str) -> list[str]:
    """Return the keys in which two texts of `haop.toml` differ."""
    before, after = (reading.parse(reading.normalise_text(each)) for each in (old, new))
    return [key for key, _ in _key_changes(before, after, "")]


def _key_changes(old: Mapping[str, Any], new: Mapping[str, Any], prefix: str) -> Iterator[tuple[str, str]]:
    for key in {**old, **new}:
        before, after, name = _by_name(old.get(key)), _by_name(new.get(key)), prefix + key
        if before == after:
            continue
        if isinstance(after, dict) and isinstance(before, dict | None):
            if not (before or after):
                yield name, "added"
            yield from _key_changes(before or {}, after, f"{name}.")
        elif after is None:
            yield name, REMOVED
        else:  # the text of a parameter or a variable may be a secret
            is_text = isinstance(before, str) or isinstance(after, str)
            yield (
                name,
                _describe_change(
                    before, after, hidden=_is_environment_table(prefix) or (name.startswith(_PARAMETERS) and is_text)
                ),
            )


def _is_environment_table(table: str) -> bool:
    return "environment" in table.split(".")


def _by_name(value: Any) -> Any:
    """Convert an array of named tables, such as `[[nodes]]`, to a table by name; return other values unchanged."""
    if value and isinstance(value, list) and all(isinstance(each, dict) and "name" in each for each in value):
        return {each["name"]: {key: each[key] for key in each if key != "name"} for each in value}
    return value


def _comparable_tables(project: Project) -> dict[str, Mapping[str, Any]]:
    """Return the tables of `haop.toml` to compare, by header.

    A table without keys counts only if it turns something on. Redis runs even without its table.
    """
    spec = project.spec
    enabled = [sidecar.table or sidecar.name for sidecar in spec.sidecars.values()]
    enabled += [name for name, is_on in (("notify", spec.notify), ("endpoint", spec.endpoint)) if is_on]
    written = config_file.tables(project).items()
    found = {name: keys for name, keys in written if keys and not name.startswith(_PARAMETERS)}
    return {**found, **{name: {} for name in enabled if name not in found}, _PARAMETERS: spec.parameters}


def _table_changes(
    old: Mapping[str, Mapping[str, Any]], new: Mapping[str, Mapping[str, Any]]
) -> Iterator[tuple[str, str]]:
    for table, before in old.items():
        if table not in new:
            keys = [f"{key} = {value}" if table == "postgres.sizing" else key for key, value in before.items()]
            yield f"[{table}]", _DROPPED + (f"; its keys were {', '.join(keys)}" if keys else "")
            continue
        is_hidden = table == _PARAMETERS or _is_environment_table(table)
        for key in {**before, **new[table]}:
            if before.get(key) != new[table].get(key):
                yield f"{table}.{key}", _describe_change(before.get(key), new[table].get(key), hidden=is_hidden)
    yield from ((f"[{table}]", "added") for table in new if table not in old)


def _describe_change(before: object, after: object, *, hidden: bool) -> str:
    if after is None:
        return _DROPPED
    was, now = (json.dumps(value, ensure_ascii=False, default=str) for value in (before, after))
    if hidden or not _SAFE_TO_PRINT.fullmatch(was + now):
        return "added" if before is None else "changed"
    return f"set to {now}" if before is None else f"{was} becomes {now}"


def _array_changes(old: Project, new: Project) -> Iterator[tuple[str, str]]:
    before, after = _describe_arrays(old), _describe_arrays(new)
    for name in before:
        if before[name] != after[name]:
            instead = f" instead of {', '.join(before[name])}" if before[name] else ""
            yield f"[[{name}]]", ", ".join(after[name]) + instead if after[name] else _DROPPED


def _describe_arrays(project: Project) -> dict[str, list[str]]:
    spec = project.spec
    return {
        "hosts": [f"{host.name} at {host.address}" for host in spec.hosts.machines],
        "nodes": [f"{node.name}:{node.port}" + (f" in {node.volume}" if node.volume else "") for node in spec.nodes],
        "databases": [f"{each.name} ({', '.join((each.owner, *each.extensions))})" for each in spec.databases],
        "roles": sorted(spec.roles),
    }


def _secret_changes(old: Mapping[str, str], new: Mapping[str, str]) -> Iterator[str]:
    for change, keys in (
        (_DROPPED, [key for key in old if key not in new]),
        ("changed", [key for key in old if key in new and old[key] != new[key]]),
        ("added", [key for key in new if key not in old]),
    ):
        if keys:
            yield f"{ENV}: {change}: {', '.join(keys)}"
