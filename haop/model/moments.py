"""Reads a moment as people write it, and as haop, PostgreSQL, Docker and `date` print it.

A time without a zone is this machine's. A text with two meanings is refused, never guessed: it may be the target of a
restore.
"""

import re
from contextlib import suppress
from datetime import MAXYEAR, UTC, date, datetime, time, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo

from haop.model.values import CLOCK, is_duration, parse_duration, parse_time_of_day

_EXAMPLES = '"2026-01-31 12:00", "yesterday 14:00" or "10 minutes ago"'
_YEARS = range(2, MAXYEAR)  # those that Python can convert between zones
_EARLIEST = datetime(1970, 1, 2, tzinfo=UTC)  # Docker takes only times after 1970

# Hours east of UTC. The abbreviations of this machine's zone come first, also where this table has another meaning.
_ABBREVIATIONS = {
    "Z": 0, "UTC": 0, "GMT": 0, "WET": 0, "WEST": 1, "BST": 1, "CET": 1, "CEST": 2, "EET": 2, "EEST": 3, "MSK": 3,
    "WAT": 1, "CAT": 2, "SAST": 2, "EAT": 3, "IDT": 3, "PKT": 5, "WIB": 7, "WITA": 8, "WIT": 9, "HKT": 8, "SGT": 8,
    "JST": 9, "KST": 9, "AWST": 8, "ACST": 9.5, "ACDT": 10.5, "AEST": 10, "AEDT": 11, "NZST": 12, "NZDT": 13,
    "NST": -3.5, "NDT": -2.5, "AST": -4, "ADT": -3, "EST": -5, "EDT": -4, "CDT": -5, "MST": -7, "MDT": -6, "PST": -8,
    "PDT": -7, "AKST": -9, "AKDT": -8, "HST": -10, "HDT": -9, "BRT": -3, "ART": -3,
}  # fmt: skip
_SHARED_ABBREVIATIONS = {
    "CST": "America (-06:00), China (+08:00) and Cuba (-05:00)",
    "IST": "India (+05:30), Ireland (+01:00) and Israel (+02:00)",
}
_MONTHS = (
    "january", "february", "march", "april", "may", "june", "july", "august", "september", "october", "november",
    "december",
)  # fmt: skip

_FLAGS = re.IGNORECASE | re.ASCII
_LOG_TEXT = re.compile(r" \[\d+\].*")  # of a line of PostgreSQL's log: all from the process id
_UNIX = re.compile(r"@?(\d{10}(?:\.\d+)?)")
# The names of backups, drills, salvaged WAL and restored schemas contain their time in UTC.
_NAME = re.compile(r"(?:[\w.-]+[-_])?(\d{8})[T_](\d{6})Z?(?:-[\w-]+)?", re.ASCII)
_CLOCK = re.compile(rf"(?<![\d:+/.-])(?:{CLOCK.pattern})(?![\d:])", _FLAGS)
_OFFSET = re.compile(r"([+-])(\d\d?)(?::?([0-5]\d))?(?: \(?[\w+-]+\)?)?", _FLAGS)  # a name after it adds nothing
_WEEKDAY = re.compile(r"^(?:mon|tues?|wed(?:nes)?|thu(?:rs)?|fri|sat(?:ur)?|sun)(?:day)?,? (?=.*\d{4})", _FLAGS)
_MONTH = rf"(?P<month>{'|'.join(f'{name[:3]}(?:{name[3:]})?' for name in _MONTHS)}|sept)\b\.?"
_DAY = r"(?P<day>\d\d?)(?:st|nd|rd|th)?"
_DATES = tuple(
    re.compile(pattern, _FLAGS)
    for pattern in (
        r"(?P<year>\d{4})[-/.](?P<month>\d\d?)[-/.](?P<day>\d\d?)(?!\d)",
        r"(?P<first>\d\d?)[-/.](?P<second>\d\d?)[-/.](?P<year>\d{4})(?!\d)",
        rf"\b{_DAY} {_MONTH}(?:,? (?P<year>\d{{4}}))?",
        rf"\b{_MONTH} {_DAY}\b(?:,?(?P<zone> [A-Z]+| [+-]\d+)? (?P<year>\d{{4}}))?",
        r"\b(?P<word>today|yesterday)\b",
    )
)


def parse_moment(text: str, now: datetime, *, ages: bool = False) -> datetime:
    """Parse a point in time as people or programs write it, and return it in UTC.

    >>> str(parse_moment("2026-01-31 12:00:00.123 CET", datetime.now(UTC)))
    '2026-01-31 11:00:00.123000+00:00'

    Args:
        text: what the user wrote.
        now: the present.
        ages: a duration needs no "ago".

    Raises:
        ValueError: the text is no moment, or can mean two; the message is for the user.
    """
    try:
        moment = _read(_LOG_TEXT.sub("", " ".join(text.split())), now, ages=ages).astimezone(UTC)
    except OverflowError, OSError:
        moment = None
    if not moment or moment.year not in _YEARS:
        raise ValueError(f"{text!r} is too far from today")
    return max(moment, _EARLIEST)


def format_moment(moment: datetime) -> str:
    """Format a point in time in this machine's zone, with the zone's offset and name."""
    local = moment.astimezone()
    return f"{local.isoformat(' ')} ({local.tzname()})"


def _read(text: str, now: datetime, *, ages: bool) -> datetime:
    if text.lower() == "now":
        return now
    if (has_ago := text.lower().endswith(" ago")) or is_duration(text):
        age = timedelta(seconds=parse_duration(text[:-4] if has_ago else text))
        if not (has_ago or ages):  # 14h is also a time of day
            raise ValueError(f'{text!r} is a duration; write "{text} ago", or a time such as 14:00')
        return now - age
    if match := _UNIX.fullmatch(text):
        return datetime.fromtimestamp(float(match[1]), UTC)
    if iso := _iso(text):
        return iso if iso.tzinfo else _on_clock(iso, None)
    if (match := _NAME.fullmatch(text)) and (named := _iso(f"{match[1]}T{match[2]}Z")):
        return named
    return _from_parts(text, now)


def _iso(text: str) -> datetime | None:
    # Python would read "2026-01-31+01" as 01:00, and "2026-01-31 14.30" as 0.3 seconds after 14:00.
    with suppress(ValueError):
        return None if re.match(r"\d{4}-\d\d-\d\d([+-]|.\d\d[.,])", text) else datetime.fromisoformat(text)
    return None


def _from_parts(text: str, now: datetime) -> datetime:
    """Parse a day, a time of day and a zone, in any order; the day or the time may be missing."""
    rest = _WEEKDAY.sub("", text)
    if clock := _CLOCK.search(rest):
        before = re.sub(r"(?:(?<=\d)T|\bat |, )$", "", rest[: clock.start()], flags=_FLAGS)
        rest = " ".join(f"{before} {rest[clock.end() :]}".split())
    if day := next(filter(None, (pattern.search(rest) for pattern in _DATES)), None):
        rest = f"{rest[: day.start()]}{day.groupdict().get('zone') or ''}{rest[day.end() :]}".strip(" ,")
    if not (clock or day) or not re.fullmatch(r"|[+-]\d.*|\(?[A-Za-z][\w/+:-]*\)?", rest):
        raise ValueError(f"expected a moment such as {_EXAMPLES}, not {text!r}")
    of_day = parse_time_of_day(clock[0]) if clock else time()
    name = rest.strip("()") if rest.startswith("(") else rest
    # An abbreviation of this machine's zone tells the two halves of a repeated hour apart.
    if name.isalpha():
        for fold in (0, 1):
            local = _wall_time(day, of_day, now.astimezone()).replace(fold=fold)
            if (
                local.year in _YEARS
                and (found := local.astimezone()).tzname() == name.upper()
                and found.replace(tzinfo=None) == local
            ):
                return found
    zone = _zone(name, text) if name else None
    return _on_clock(_wall_time(day, of_day, now.astimezone(zone)), zone)


def _wall_time(day: re.Match[str] | None, of_day: time, now: datetime) -> datetime:
    """Combine a day and a time of day into a time without a zone.

    Without a day or a year it is the last such time, since the moments of haop are past.
    """
    today, parts = now.date(), day.groupdict() if day else {}
    if not day or parts.get("word"):
        is_yesterday = parts["word"].lower() == "yesterday" if day else of_day > now.time()
        return datetime.combine(today - timedelta(days=is_yesterday), of_day)
    if "first" in parts:
        first, second, year = int(parts["first"]), int(parts["second"]), parts["year"]
        if first != second and 0 < first <= 12 and 0 < second <= 12:
            raise ValueError(
                f"{day[0]!r} can have the day or the month first; "
                f"write {year}-{second:02}-{first:02} or {year}-{first:02}-{second:02}"
            )
        month, number = sorted((first, second))
    else:
        written, number = parts["month"].lower(), int(parts["day"])
        month = int(written) if written.isdecimal() else [name[:3] for name in _MONTHS].index(written[:3]) + 1
    in_year = int(parts["year"] or today.year - ((month, number) > (today.month, today.day)))
    try:
        return datetime.combine(date(in_year, month, number), of_day)
    except ValueError as error:
        raise ValueError(f"there is no day {day[0]!r}") from error


def _zone(name: str, text: str) -> tzinfo:
    if (match := _OFFSET.fullmatch(name)) and int(match[2]) <= 14:
        return timezone(int(f"{match[1]}1") * timedelta(hours=int(match[2]), minutes=int(match[3] or 0)))
    if name.upper() in _ABBREVIATIONS:
        return timezone(timedelta(hours=_ABBREVIATIONS[name.upper()]))
    if places := _SHARED_ABBREVIATIONS.get(name.upper()):
        raise ValueError(f"{name} is a zone in {places}; write the offset instead")
    if re.fullmatch(r"(?:UTC|GMT)[+-][\d:]+", name, _FLAGS):
        raise ValueError(
            f"{name} is east of Greenwich for some programs and west for others, such as PostgreSQL; "
            "write only the offset: +01:00 is east, -05:00 is west"
        )
    if "/" in name:
        with suppress(KeyError, ValueError, OSError):
            return ZoneInfo(name)
    raise ValueError(f"{name!r} in {text!r} is no known time zone; write UTC, an offset as +01:00, or Europe/Madrid")


def _on_clock(wall: datetime, zone: tzinfo | None) -> datetime:
    """Return the moment at which the clocks of `zone` show the time `wall`; None is this machine's zone."""
    if wall.year not in _YEARS:
        raise OverflowError
    stamps = sorted({wall.replace(tzinfo=zone, fold=fold, microsecond=0).timestamp() for fold in (0, 1)})
    shown = (datetime.fromtimestamp(stamp, UTC).astimezone(zone) for stamp in stamps)
    moments = [each.replace(microsecond=wall.microsecond) for each in shown]
    if len(moments) == 1:
        return moments[0]
    if moments[0].replace(tzinfo=None) != wall:
        raise ValueError(f"{wall} does not exist: the clocks were put forward over it; write the time with its zone")
    first, second = (each.isoformat(" ") for each in moments)
    raise ValueError(f'{wall} occurs twice, because the clocks were put back; write "{first}" or, later, "{second}"')
