"""Tables of `haop.toml` with precise errors: each invalid value is reported with its key."""

import difflib
import os
import re
from collections.abc import Callable, Collection, Mapping
from typing import Any, TypeVar

from haop.model.values import parse_duration, parse_size, parse_time_of_day

T = TypeVar("T")

_QUOTED_NUMBER = re.compile(r"-?[0-9]{1,30}(\.[0-9]+)?")
_FLAGS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}


class SpecError(ValueError):
    """An invalid key of `haop.toml`."""

    def __init__(self, key: str, problem: str) -> None:
        super().__init__(f"{key}: {problem}")
        self.key = key
        self.problem = problem


def did_you_mean(word: str, known: Collection[str]) -> str:
    """Return a "did you mean" suffix with the known word nearest to a mistyped word, or an empty string.

    >>> did_you_mean("durabilty", ["durability", "engine"])
    "; did you mean 'durability'?"
    """
    close = difflib.get_close_matches(word, known, n=1)
    return f"; did you mean '{close[0]}'?" if close else ""


class Table:
    """A TOML table that knows its own key and records which of its keys were read."""

    def __init__(self, path: str, values: Mapping[str, Any], *, over_hosts: bool = False) -> None:
        self.path = path
        self.over_hosts = over_hosts  # the services run on other machines
        self.values = dict(values)
        self._known: list[str] = []

    def key(self, name: str) -> str:
        """Return the full key, such as `cluster.name`."""
        return f"{self.path}.{name}" if self.path else name

    def close(self) -> None:
        """Raise `SpecError` for the first key of the table that nothing has read."""
        for name in self.values:
            if name not in self._known:
                raise SpecError(self.key(name), f"unknown key{did_you_mean(name, self._known)}")

    def table(self, name: str, *, required: bool = True) -> Table:
        """Read the key `name` as a subtable."""
        value = self._take(name, {} if not required else None, "a table")
        if not isinstance(value, dict):
            raise SpecError(self.key(name), "expected a table")
        return Table(self.key(name), value, over_hosts=self.over_hosts)

    def tables(self, name: str, *, required: bool = True) -> list[Table]:
        """Read the key `name` as an array of tables."""
        value = self._take(name, None if required else [], "[[nodes]] tables")
        if not isinstance(value, list) or not all(isinstance(item, dict) for item in value):
            raise SpecError(self.key(name), f"expected [[{name}]] tables")
        return [Table(f"{name}[{index}]", item) for index, item in enumerate(value)]

    def name(self, name: str, shape: re.Pattern[str], expected: str) -> str:
        """Read a key as a name that matches `shape` and that PostgreSQL does not reserve."""
        value = self._take(name, None, "a name")
        if not isinstance(value, str) or not shape.fullmatch(value):
            raise SpecError(self.key(name), f"expected a name ({expected}), not {value!r}")
        taken = {"owner": {"public", "none"}, "name": {"template0", "template1"}}
        if self.path == "database" and (value in taken[name] or (name == "owner" and value.startswith("pg_"))):
            raise SpecError(self.key(name), f"'{value}' is reserved by PostgreSQL; choose another name")
        if value == "haop_maintenance" and self.path.startswith("database"):
            raise SpecError(self.key(name), f"'{value}' is haop's own database; choose another name")
        return value

    def text(self, name: str, default: str | None) -> str | None:
        """Read a key as a non-empty string; `default` if the key is missing."""
        value = self._take(name, default, "a string", optional=True)
        if value is not None and (not isinstance(value, str) or not value):
            raise SpecError(self.key(name), f"expected a non-empty string, not {value!r}")
        return value

    def matching(self, name: str, shape: re.Pattern[str], expected: str) -> str | None:
        """Read a key as a string that matches `shape`; None if the key is missing."""
        value = self.text(name, None)
        if value is not None and not shape.fullmatch(value):
            raise SpecError(self.key(name), f"expected {expected}, not {value!r}")
        return value

    def folder(self, name: str, shape: re.Pattern[str], expected: str, *, on_host: bool = False) -> str | None:
        """Read a key as a path that matches `shape`, with `~` for the home folder; None if the key is missing.

        With `on_host`, the path is on the host that runs the service.
        """
        if (value := self.text(name, None)) is None:
            return None
        if on_host and self.over_hosts and value.startswith("~"):
            raise SpecError(self.key(name), "~ can be the home folder here or on the host; write the absolute path")
        path = value if "\0" in value else os.path.expanduser(value)  # noqa: PTH111 - keeps the rest as it is written
        if not shape.fullmatch(path):
            raise SpecError(self.key(name), f"expected {expected}, not {value!r}")
        return path

    def choice(self, name: str, choices: tuple[Any, ...], default: Any = None) -> Any:
        """Read a key as one of `choices`, in any case, with or without quotes."""
        value = self._take(name, default, "one of " + ", ".join(map(str, choices)))
        for choice in choices:
            if not isinstance(value, bool) and (choice == value or str(choice) == str(value).strip().lower()):
                return choice
        raise SpecError(self.key(name), f"expected {_one_of(choices)}, not {value!r}")

    def integer(self, name: str, *, at_least: int, at_most: int | None = None, default: int | None = None) -> int:
        """Read a key as a whole number within limits."""
        value = _unquoted(self._take(name, default, "a whole number"))
        in_range = type(value) is int and at_least <= value and (at_most is None or value <= at_most)
        if not in_range:
            limits = f"from {at_least}" + (f" to {at_most}" if at_most is not None else "")
            raise SpecError(self.key(name), f"expected a whole number {limits}, not {value!r}")
        return int(value)

    def number(self, name: str) -> float | None:
        """Read a key as a number greater than 0; None if the key is missing."""
        value = _unquoted(self._take(name, None, "a number", optional=True))
        if value is not None and (type(value) not in {int, float} or value <= 0):
            raise SpecError(self.key(name), f"expected a number greater than 0, not {value!r}")
        return None if value is None else float(value)

    def flag(self, name: str, *, default: bool) -> bool:
        """Read a key as a boolean."""
        value = self._take(name, default, "true or false")
        if (flag := _FLAGS.get(str(value).strip().lower())) is None:
            raise SpecError(self.key(name), f"expected true or false, not {value!r}")
        return flag

    def texts(self, name: str) -> tuple[str, ...]:
        """Read a key as a list of strings; empty if the key is missing."""
        value = self._take(name, [], "a list of strings")
        if not isinstance(value, list) or not all(isinstance(item, str) for item in value):
            raise SpecError(self.key(name), 'expected a list of strings such as ["one", "two"]')
        return tuple(value)

    def duration(self, name: str, default: float) -> float:
        """Read a key as a duration such as `5s`, and return seconds."""
        value = self._take(name, default, "a duration")
        return float(value) if value is default else self._read(name, parse_duration, value)

    def size(self, name: str, default: int, *, at_least: int) -> int:
        """Read a key as a size such as `10MB`, and return bytes."""
        value = self._take(name, default, "a size")
        if value is default:
            return int(default)
        size = self._read(name, parse_size, value)
        if size < at_least:
            raise SpecError(self.key(name), f"expected at least {at_least // 2**10}kB, not {value}")
        return size

    def size_text(self, name: str, native: re.Pattern[str], *, per_second: bool = False) -> str | None:
        """Read a key as a size in the notation of Docker or rclone; None if the key is missing.

        The program's `native` form stays as it is: another spelling of it would make the containers outdated.
        """
        value = self._take(name, None, "a size", optional=True)
        if value is None or (isinstance(value, str) and native.fullmatch(value)):
            return value
        size = self._read(name, parse_size, str(value).removesuffix("/s") if per_second else value)
        return f"{-(-size // 1024)}k"

    def times_of_day(self, name: str, default: str) -> tuple[str, ...]:
        """Read a key as one or more times of day in UTC, and return each in the form `03:00`."""
        value = self._take(name, default, "times of day")
        values = value if isinstance(value, list) else [value]
        texts = [str(each) for each in values]
        times = [self._read(name, parse_time_of_day, re.sub(r"(?i) ?(UTC|Z)$", "", text)) for text in texts]
        if exact := next((time for time in times if time.second or time.microsecond), None):
            raise SpecError(self.key(name), f"expected whole minutes, not {exact}")
        return tuple(f"{time:%H:%M}" for time in times)

    def _read(self, name: str, parse: Callable[[str], T], value: object) -> T:
        try:
            return parse(str(value))
        except ValueError as error:
            raise SpecError(self.key(name), str(error)) from error

    def _take(self, name: str, default: Any, expected: str, *, optional: bool = False) -> Any:
        self._known.append(name)
        value = self.values.get(name, default)
        if value is None and not optional:
            raise SpecError(self.key(name), f"missing; expected {expected}")
        return value


def _unquoted(value: Any) -> Any:
    """Convert a quoted number to a number; return any other value unchanged."""
    if isinstance(value, str) and (match := _QUOTED_NUMBER.fullmatch(value.strip())):
        return float(match[0]) if match[1] else int(match[0])
    return value


def _one_of(choices: tuple[Any, ...]) -> str:
    words = [str(choice) for choice in choices]
    return f"{', '.join(words[:-1])} or {words[-1]}" if len(words) > 1 else words[0]
