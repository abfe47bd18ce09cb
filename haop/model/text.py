"""Times, sizes, counts and names as text. They are rounded here and nowhere else."""

import re
from collections.abc import Sequence
from datetime import datetime

_MOST_NAMES = 5

# Control characters, invisible characters, and those that change the direction of text; except tab and newline.
_CONTROLS = re.compile(
    "[\x00-\x08\x0b-\x1f\x7f-\x9f\xad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb]"
)


def seconds(value: float | None) -> str:
    """Format a duration in seconds, with its unit.

    >>> seconds(0.034), seconds(0), seconds(4.26), seconds(None)
    ('0.03 s', '0 s', '4.3 s', '–')
    """
    if value is None:
        return "–"
    if value == 0:
        return "0 s"
    return f"{value:.2f} s" if value < 1 else f"{value:.1f} s"


def elapsed(then: datetime, now: datetime) -> str:
    """Format the time between two moments in its two largest units."""
    return elapsed_seconds((now - then).total_seconds())


def elapsed_seconds(length: float) -> str:
    """Format a number of seconds in its two largest units, from days to seconds.

    >>> elapsed_seconds(93900)
    '1 d 2 h'
    """
    left, parts = int(length), []
    for unit, size in (("d", 86400), ("h", 3600), ("min", 60), ("s", 1)):
        amount, left = divmod(max(left, 0), size)
        if amount:
            parts.append(f"{amount} {unit}")
    return " ".join(parts[:2]) or "0 s"


def sparkline(counts: tuple[int, ...]) -> str:
    """Draw counts as bars; an empty bucket is a dot, so that an outage is visible.

    >>> sparkline((0, 1, 4, 8))
    '·▁▄█'
    """
    top = max(counts, default=0)
    return "".join("·" if not count else "▁▂▃▄▅▆▇█"[max(0, round(count / top * 8) - 1)] for count in counts)


def escape_controls(text: str) -> str:
    r"""Escape control characters in untrusted text, so that the terminal does not interpret them.

    >>> escape_controls("a\x1b[2Jb\u202ec")
    'a\\x1b[2Jb\\u202ec'
    """
    return text if text.isprintable() else _CONTROLS.sub(_escape, text)


def shortened(text: str, most: int = 300) -> str:
    """Truncate untrusted text, and escape its control characters.

    >>> shortened("a" * 500, 3)
    'aaa…'
    """
    return escape_controls(text if len(text) <= most else f"{text[:most]}…")


def one_line(text: str) -> str:
    r"""Escape control characters, including newlines and tabs, for text that must stay on one line.

    >>> one_line("orders\nerror: no primary")
    'orders\\nerror: no primary'
    """
    return escape_controls(text).replace("\n", "\\n").replace("\t", "\\t")


def _escape(match: re.Match[str]) -> str:
    number = ord(match[0])
    return f"\\x{number:02x}" if number < 256 else f"\\u{number:04x}"


def size(count: int | None) -> str:
    """Format a number of bytes with a fitting unit.

    >>> size(1536), size(12), size(None)
    ('1.5 KiB', '12 B', '–')
    """
    from humanize import naturalsize  # noqa: PLC0415 - the Django kit imports this module, and lacks the library

    return "–" if count is None else re.sub("Bytes?", "B", naturalsize(count, binary=True))  # Tables are narrow.


def plural(count: int, one: str, several: str | None = None) -> str:
    """Return the words that agree with a count; by default, the plural adds an s.

    >>> plural(1, "file"), plural(0, "file"), plural(2, "it is", "they are")
    ('file', 'files', 'they are')
    """
    return one if count == 1 else several or f"{one}s"


def counted(count: int, one: str, several: str | None = None) -> str:
    """Return a count with its noun.

    >>> counted(1, "row"), counted(1200, "index", "indexes")
    ('1 row', '1,200 indexes')
    """
    return f"{count:,} {plural(count, one, several)}"


def abridged_list(names: Sequence[str], count: int) -> str:
    """Join the first few names for display, and say how many more of `count` there are."""
    shown = names[:_MOST_NAMES]
    text = ", ".join(map(printable, shown))
    return f"{text} and {count - len(shown)} more" if count > len(shown) else text


def printable(text: str) -> str:
    """Make a file's name safe for a terminal: users choose it, and it need not even be UTF-8."""
    return one_line(shortened(text.encode(errors="backslashreplace").decode()))
