"""Keys and values of a few rows of each table, for the plan. Pure."""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from haop.model.text import counted, one_line, shortened
from haop.restore.rows.chosen import primary
from haop.restore.rows.chosen.journal import Version
from haop.restore.rows.chosen.pairs import Pair
from haop.restore.rows.chosen.selection import Entry
from haop.restore.rows.chosen.state import EarlierTable, State
from haop.restore.rows.migration import EarlierColumn, without_modifier

_ROWS = 3
_COLUMNS = 4  # of a row that returns
_CHARACTERS = 40
_NUMBERS = {"smallint", "integer", "bigint", "numeric", "real", "double precision", "oid"}
_MOST_KEYS = 20  # in a condition
_SECRET_COLUMN = re.compile(
    r"pass(?!port|enger)|pwd|secret|token|salt|credential|otp|(?<![a-z])pin(?![a-z])|.key", re.IGNORECASE
)
_SECRET_TABLE = re.compile(r"secret|token|credential|session|keys?\"?$", re.IGNORECASE)
_LONG_WORD = re.compile(r"[\w+=-]{20,}", re.ASCII)
# Unlike a slug, random text has a long part in which letters and digits are mixed, or a very long one.
_RANDOM = re.compile(r"(?=[a-z]*\d)(?=\d*[a-z])[a-z\d]{12}|[a-z]{28}", re.IGNORECASE)
_NO_SECRETS = ("boolean", "date", "time", "interval")  # the beginnings of types
_LONG_SECRET, _SHOWN = 16, 4  # of a long secret, the beginning tells it from others


def keys(pairs: Iterable[Pair]) -> str:
    """Return how many rows each table has, and the first keys."""
    by_table = defaultdict[str, list[Pair]](list)
    for pair in pairs:
        by_table[pair.shape.then.root_name].append(pair)
    return ", ".join(
        f"{len(rows):,} of {name} ({'; '.join([*map(_key, rows[:_ROWS]), *['...'] * (len(rows) > _ROWS)])})"
        for name, rows in sorted(by_table.items())
    )


def lines(entries: Iterable[Entry]) -> Iterator[str]:
    """Yield the first rows of each table, with their earlier values beside today's."""
    by_table = defaultdict[str, list[Entry]](list)
    for entry in entries:
        by_table[entry.pair.shape.then.root_name].append(entry)
    for name, rows in by_table.items():
        yield one_line(f"{name}, {counted(len(rows), 'row')}:")
        rows.sort(key=lambda each: not _is_taken(each))
        for entry in rows[:_ROWS]:
            yield from (f"  {one_line(line)}" for line in _row(entry))
        if len(rows) > _ROWS:
            yield f"  and {len(rows) - _ROWS:,} more"


def named(table: EarlierTable, values: Mapping[int, bytes]) -> str:
    """Return the names and values of the columns with these numbers."""
    columns = {column.number: column for column in table.columns}
    return ", ".join(f"{columns[number].name} = {value(table, columns[number], raw)}" for number, raw in values.items())


def value(table: EarlierTable, column: EarlierColumn, raw: bytes) -> str:
    """Return the beginning of a value, without what may be a password or a token: a plan ends up in logs and chats."""
    if (text := primary.text(raw[: 8 * _CHARACTERS], table.encoding)) is None:
        return "NULL"
    if without_modifier(column.type) in _NUMBERS:
        return shortened(text, _CHARACTERS)
    return f"'{shortened(_without_secrets(table, column, text), _CHARACTERS)}'"


def condition(state: State, rows: Collection[Version]) -> str | None:
    """Return the condition that names a few rows by their keys; None if a command line should not have them."""
    names, keys = set[str](), []
    for row in sorted(rows) if len(rows) <= _MOST_KEYS else ():
        table = state.tables[row.file]
        pairs = zip(table.columns, state.rows[row].split(b"\t"), strict=True)
        key = {column: primary.text(raw, table.encoding) or "" for column, raw in pairs if column.number in table.key}
        if not key or any(
            _without_secrets(table, *part) != part[1]
            or not part[1].isprintable()
            or "\N{REPLACEMENT CHARACTER}" in part[1]
            for part in key.items()
        ):
            return None
        names.add(_row_of([column.name for column in key]))
        keys.append(_row_of([_constant(*part) for part in key.items()]))
    if len(names) != 1:
        return None
    return f"{names.pop()} = {keys[0]}" if len(keys) == 1 else f"{names.pop()} IN ({', '.join(keys)})"


def _row_of(parts: Sequence[str]) -> str:
    return parts[0] if len(parts) == 1 else f"({', '.join(parts)})"


def _constant(column: EarlierColumn, text: str) -> str:
    return text if column.type in _NUMBERS and text.isdecimal() else "'" + text.replace("'", "''") + "'"


def _without_secrets(table: EarlierTable, column: EarlierColumn, text: str) -> str:
    if without_modifier(column.type) in _NUMBERS or column.type.startswith(_NO_SECRETS):
        return text
    is_long = len(text) >= _LONG_SECRET
    if _SECRET_COLUMN.search(column.name) or (is_long and _SECRET_TABLE.search(table.root_name)):
        return f"{text[:_SHOWN]}…" if is_long else "…"
    return text if column.type == "uuid" else _LONG_WORD.sub(_unless_random, text)


def _unless_random(word: re.Match[str]) -> str:
    """Return a word, or only its beginning if it looks random.

    >>> _LONG_WORD.sub(_unless_random, "/my-review-of-2024-in-short?k=ghp_16C7e42F292c6912E7710c")
    '/my-review-of-2024-in-short?k=gh…'
    """
    return f"{word[0][:_SHOWN]}…" if _RANDOM.search(word[0]) else word[0]


def _is_taken(entry: Entry) -> bool:
    return bool(entry.pair.live and not entry.after)


def _row(entry: Entry) -> Iterator[str]:
    pair, shape = entry.pair, entry.pair.shape
    if not pair.live:
        places = [place for place in shape.writable if place not in shape.key]
        more = ", ..." * (len(places) > _COLUMNS)
        yield f"{_key(pair)}: now deleted" + (f"; was {_values(pair, places[:_COLUMNS])}{more}" if places else "")
        return
    yield f"{_key(pair)}: another row has this key, which is a conflict" if _is_taken(entry) else f"{_key(pair)}:"
    after = entry.after or pair.live
    for place in (each for each in shape.writable if pair.old[each] != after[each]):
        column = shape.then.columns[place]
        old, live = (value(shape.then, column, row[place]) for row in (pair.old, pair.live))
        yield f"  {column.name}: was {old}, is {live}"


def _key(pair: Pair) -> str:
    return _values(pair, pair.shape.key)


def _values(pair: Pair, places: Sequence[int]) -> str:
    table = pair.shape.then
    return named(table, {table.columns[place].number: pair.old[place] for place in places})
