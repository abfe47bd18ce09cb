"""The table dump of a restored copy is parsed the same, wherever its chunks end."""

import json

import pytest

from haop.errors import HaopError
from haop.restore.tables.manifest import TableDump

KEYS = (
    "objects",
    "needs",
    "loads",
    "sequences",
    "extensions",
    "reused",
    "used_schemas",
    "authors",
    "left_out",
    "homes",
    "steps",
)
TABLES = [b"1\t\\\\.\n\\\\.\n", b"", b"\n\n", b"2\n"]
TEXT = json.dumps({key: [] for key in KEYS}).encode() + b"\n3 2\nab\ncd" + b"".join(t + b"\\.\n" for t in TABLES)


def read(text: bytes, size: int) -> list[bytes]:
    printed = TableDump(text[at : at + size] for at in range(0, len(text), size))
    found = [printed.before, printed.after, *(b"".join(printed.rows()) for _ in TABLES)]
    printed.finish()
    return found


def test_chunk_size_does_not_change_the_tables() -> None:
    for size in range(1, len(TEXT) + 1):
        assert read(TEXT, size) == [b"ab\n", b"cd", *TABLES]


def test_truncated_dump_is_an_error() -> None:
    for end in range(len(TEXT)):
        with pytest.raises(HaopError, match="has ended before"):
            read(TEXT[:end], 7)
