"""Reads durations, sizes and times of day as people write them, for `haop.toml` and for options.

`haop/model/moments.py` reads moments, and `haop/model/text.py` prints. Every function raises `ValueError` with a
message for the user, and nothing else.
"""

import math
import re
from datetime import time
from itertools import pairwise

_DAY = 86400.0
# Months and years have their greatest length, so that a retention never expires early.
_SECONDS = {
    name: length
    for names, length in (
        ("ms msec msecs millisecond milliseconds", 0.001),
        ("s sec secs second seconds", 1.0),
        ("m min mins minute minutes", 60.0),
        ("h hr hrs hour hours", 3600.0),
        ("d day days", _DAY),
        ("w wk wks week weeks", 7 * _DAY),
        ("mo mon mons month months", 31 * _DAY),
        ("y yr yrs year years", 366 * _DAY),
    )
    for name in names.split()
}
_BYTES: dict[str, int] = {
    name: 1024**power
    for power, names in enumerate((
        "b byte bytes",
        "k kb ki kib kilobyte kilobytes",
        "m mb mi mib megabyte megabytes",
        "g gb gi gib gigabyte gigabytes",
        "t tb ti tib terabyte terabytes",
        "p pb pi pib petabyte petabytes",
    ))
    for name in names.split()
}  # fmt: skip

_NUMBER = r"\d+(?:\.\d+)?|\.\d+"
_AMOUNT = re.compile(rf"({_NUMBER}|an?(?= )) ?([A-Za-z]+)(?:,? and |, | )?")
_SIZE = re.compile(rf"({_NUMBER}) ?([A-Za-z]+)")
_UNITLESS = re.compile(rf"(?:.*[A-Za-z] ?)?({_NUMBER})")
_COMMA = re.compile(r"\d,\d")
CLOCK = re.compile(
    r"(?P<hour>\d\d?)(?=:| ?[ap]\.?m)(?::(?P<minute>\d\d)(?::(?P<second>\d\d)(?:[.,](?P<fraction>\d+))?)?)?"
    r"(?: ?(?P<half>[ap])\.?m\b\.?)?|(?P<word>noon|midnight)",
    re.IGNORECASE | re.ASCII,
)


def parse_duration(text: str) -> float:
    """Parse a duration, and return seconds.

    >>> parse_duration("250ms"), parse_duration("1h30m"), parse_duration("2 Days")
    (0.25, 5400.0, 172800.0)
    """
    amounts = _amounts(text)
    if not amounts:
        cause = "; with a colon it can mean hours or minutes" if re.fullmatch(r"\d+:\d\d", text) else _cause(text)
        raise ValueError(f"expected a duration such as 500ms, 5s, 10min, 1h30m or 30 days, not {text!r}{cause}")
    lengths = [_SECONDS[unit.lower()] for _, unit in amounts]
    for before, (number, unit) in zip([None, *lengths], amounts, strict=False):
        if (unit == "M" and before is None) or (unit.lower() == "m" and before == _SECONDS["y"]):
            raise ValueError(f"{number}{unit} in {text!r} can mean minutes or months; write {number}min or {number}mo")
    if any(first <= second for first, second in pairwise(lengths)):
        raise ValueError(f"expected a duration with each unit once and the largest first, as 1h30min, not {text!r}")
    seconds = sum(float(number) * length for (number, _), length in zip(amounts, lengths, strict=True))
    if not math.isfinite(seconds):
        raise ValueError(f"{text!r} is too long")
    return seconds


def is_duration(text: str) -> bool:
    """Return whether the text consists of numbers with units of time; it may still be ambiguous."""
    return bool(_amounts(text))


def minutes_or_months(text: str) -> str | None:
    """Return the number of a duration whose only unit is `m`; None for any other text.

    That unit is minutes, but for the age at which data is deleted, users often mean months.

    >>> minutes_or_months("6m"), minutes_or_months("6min"), minutes_or_months("1h30m")
    ('6', None, None)
    """
    amounts = _amounts(text)
    return amounts[0][0] if [unit for _, unit in amounts] == ["m"] else None


def parse_size(text: str) -> int:
    """Parse a size, and return bytes. As in PostgreSQL and Docker, each unit is 1024 of the one before.

    >>> parse_size("10MB"), parse_size("1.5 kb")
    (10485760, 1536)
    """
    match = _SIZE.fullmatch(" ".join(text.split()))
    if not match or match[2].lower() not in _BYTES:
        raise ValueError(f"expected a size such as 512kB, 10MB or 1GB, not {text!r}{_cause(text)}")
    size = float(match[1]) * _BYTES[match[2].lower()]
    if not math.isfinite(size):
        raise ValueError(f"{text!r} is too large")
    return round(size)


def parse_time_of_day(text: str) -> time:
    """Parse a time of day without a zone, such as 03:00 or 3pm.

    >>> str(parse_time_of_day("3:00")), str(parse_time_of_day("2:30 pm"))
    ('03:00:00', '14:30:00')
    """
    if not (match := CLOCK.fullmatch(text.strip())):
        raise ValueError(f"expected a time of day such as 03:00 or 3pm, not {text!r}")
    if match["word"]:
        return time(12 if match["word"].lower() == "noon" else 0)
    hour, minute, second = (int(match[part] or 0) for part in ("hour", "minute", "second"))
    if hour not in (range(1, 13) if match["half"] else range(24)) or minute > 59 or second > 59:
        raise ValueError(f"no day has the time {text!r}")
    if match["half"]:
        hour = hour % 12 + (12 if match["half"].lower() == "p" else 0)
    return time(hour, minute, second, int(f"{match['fraction'] or ''}000000"[:6]))


def _amounts(text: str) -> list[tuple[str, str]]:
    """Return the numbers and units of a duration; none if the text is something else."""
    text, at, amounts = " ".join(text.split()), 0, []
    while at < len(text):
        if not (match := _AMOUNT.match(text, at)) or match[2].lower() not in _SECONDS:
            return []
        amounts.append(("1" if match[1].isalpha() else match[1], match[2]))
        at = match.end()
    return amounts


def _cause(text: str) -> str:
    """Return an error message's suffix that explains the mistake, if the text is nearly a number with a unit."""
    if _COMMA.search(text):
        return "; a comma can mark decimals or thousands: write 1.5 or 1500"
    return f"; {match[1]} has no unit" if (match := _UNITLESS.fullmatch(text.strip())) else ""
