"""Keys and values of a few rows of each table, for the plan. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from haop.model.text import one_line, shortened
from haop.restore.rows.chosen import primary
from haop.restore.rows.chosen.pairs import Pair
from haop.restore.rows.chosen.selection import Entry
from haop.restore.rows.migration import EarlierColumn, without_modifier

_ROWS = 3
_COLUMNS = 4  # of a row that returns
_CHARACTERS = 40
_NUMBERS = {"smallint", "integer", "bigint", "numeric", "real", "double precision", "oid"}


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
        yield one_line(f"{name}, {len(rows):,} row{'s' * (len(rows) > 1)}:")
        rows.sort(key=lambda each: not _is_taken(each))
        for entry in rows[:_ROWS]:
            yield from (f"  {one_line(line)}" for line in _row(entry))
        if len(rows) > _ROWS:
            yield f"  and {len(rows) - _ROWS:,} more"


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
        yield f"  {column.name}: was {_value(column, pair.old[place])}, is {_value(column, pair.live[place])}"


def _key(pair: Pair) -> str:
    return _values(pair, pair.shape.key)


def _values(pair: Pair, places: Sequence[int]) -> str:
    columns = pair.shape.then.columns
    return ", ".join(f"{columns[place].name} = {_value(columns[place], pair.old[place])}" for place in places)


def _value(column: EarlierColumn, value: bytes) -> str:
    if (text := primary.text(value[: 8 * _CHARACTERS])) is None:
        return "NULL"
    text = shortened(text, _CHARACTERS)
    return text if without_modifier(column.type) in _NUMBERS else f"'{text}'"
