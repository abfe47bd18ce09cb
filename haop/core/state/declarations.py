"""Finds the declarations of all stored state: those of `records/`, and those in the `records.py` of each feature."""

import pkgutil
import re
from collections.abc import Callable, Iterable
from functools import cache
from importlib import import_module

from haop import features
from haop.core.state import records
from haop.core.state.record import Deleted, Entry, Kind, Where


@cache
def entries() -> tuple[Entry, ...]:
    """Return the declarations of all files, folders, locks and sockets that haop stores, sorted by path."""
    modules = [import_module(each.name) for each in pkgutil.iter_modules(records.__path__, f"{records.__name__}.")]
    values = (value for module in (*modules, *features.feature_modules("records")) for value in vars(module).values())
    return tuple(sorted({value for value in values if isinstance(value, Entry)}, key=lambda entry: entry.name))


def matcher(chosen: Iterable[Entry]) -> Callable[[str], bool]:
    """Return a test whether a relative path is one of these entries, or is inside a tree among them.

    >>> matches = matcher([Entry("drills/*.json", about=""), Entry("local", about="", kind=Kind.TREE)])
    >>> [matches(name) for name in ("drills/1.json", "drills/a/1.json", "local/db1/log", "locals")]
    [True, False, True, False]
    """
    patterns = (re.escape(each.name).replace(r"\*", "[^/]+") + "(/.*)?" * (each.kind is Kind.TREE) for each in chosen)
    pattern = re.compile("|".join(patterns))
    return lambda name: pattern.fullmatch(name) is not None


def delete(where: Where, occasion: Deleted) -> None:
    """Delete the stored files and folders whose declarations have `deleted=occasion`."""
    for entry in entries():
        if entry.deleted is occasion:
            entry.remove(where)
