"""The reader of durations, sizes and moments: what people type, what is ambiguous, and what haop prints."""

import os
import re
import time
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from haop.backup.repository import local_time
from haop.model import text
from haop.model.moments import format_moment, parse_moment
from haop.model.values import parse_duration, parse_size, parse_time_of_day

pytestmark = pytest.mark.quick
seeded = settings(derandomize=True, database=None, deadline=None, max_examples=100)

NOW = datetime(2026, 2, 10, 9, 30, tzinfo=UTC)
MADRID = "Europe/Madrid"
ZONES = ("UTC", MADRID, "Europe/Dublin", "America/Chicago", "America/Sao_Paulo", "Asia/Kolkata", "Australia/Lord_Howe")


@contextmanager
def machine_in(zone):
    before = os.environ.get("TZ")
    os.environ["TZ"] = zone
    time.tzset()
    try:
        yield
    finally:
        del os.environ["TZ"]
        os.environ.update({} if before is None else {"TZ": before})
        time.tzset()


@pytest.mark.parametrize(
    ("parse", "meant", "texts"),
    [
        (parse_duration, 30 * 86400, ("30d", "30 days", " 30 Days ", "4w2d", "4 weeks and 2 days")),
        (parse_duration, 5400, ("1h30m", "1H30M", "1h 30min", "1.5h", "90m", "1 hour, 30 minutes", "an hour 30 mins")),
        (parse_duration, 186 * 86400, ("6mo", "6 months")),
        (parse_size, 10 * 2**20, ("10MB", "10 MB", "10mb", "10M", "10m", "10 MiB", "10240kB", "10 megabytes")),
        (lambda each: str(parse_time_of_day(each)), "03:00:00", ("3:00", "03:00", "3am", "3:00 A.M.", "03:00:00")),
        (lambda each: str(parse_time_of_day(each)), "00:00:00", ("0:00", "12am", "midnight")),
    ],
)
def test_spellings_of_an_amount_are_equal(parse, meant, texts):
    assert {each: parse(each) for each in texts} == dict.fromkeys(texts, meant)


@pytest.mark.parametrize(
    ("meant", "texts"),
    [
        ("2026-02-10 09:20", ("10 minutes ago", "10m ago", "10:20", "today 10:20", "9:20 UTC", "10:20:00.000")),
        ("2026-02-09 13:00", ("yesterday 14:00", "Yesterday at 2pm", "14:00 yesterday", "14:00", "Feb 9 14:00")),
        ("2026-02-08 23:00", ("yesterday", "2026-02-09", "9 February 2026", "2026/2/9")),
        ("2025-12-24 17:00", ("Dec 24 18:00", "24/12/2025 18:00", "12/24/2025 6:00 PM", "24.12.2025, 18:00")),
        (
            "2026-01-31 11:00",
            (
                "2026-01-31 12:00",
                "2026-01-31T11:00:00Z",
                "2026-01-31 11:00:00.000 UTC [71] LOG:  statement: DROP TABLE orders; -- 10:00",
                "2026-01-31 12:00:00 CET",
                "2026-01-31 06:00:00 est",
                "2026-01-31 08:00:00.000 -03",
                "2026-01-31 16:45:00 +0545",
                "2026-01-31 11:00:00 +0000 UTC",
                "2026-01-31T06:00 America/New_York",
                "Sat Jan 31 12:00:00 CET 2026",
                "Sat Jan 31 08:00:00 -03 2026",
                "Sat Jan 31 12:00:00 2026 CET",
                "Sat, 31 Jan 2026 12:00:00 +0100",
                "1769857200.000",
                "20260131T110000Z",
                "20260131T110000-kill",
                "restored_20260131_110000",
                "db1-1-0_3000148-0_3012A60-20260131T110000Z",
            ),
        ),
        ("2025-10-26 00:30", ("2025-10-26 02:30 CEST", "2025-10-26 02:30+02:00")),
        ("2025-10-26 01:30", ("2025-10-26 02:30 CET", "2025-10-26 02:30+01:00")),
    ],
)
def test_spellings_of_a_moment_are_equal(meant, texts):
    with machine_in(MADRID):
        read = {each: parse_moment(each, NOW) for each in texts}
    assert read == dict.fromkeys(texts, datetime.fromisoformat(f"{meant}Z"))


def moment(written):
    return parse_moment(written, NOW)


@pytest.mark.parametrize(
    ("parse", "written", "cause"),
    [
        (parse_duration, "30", "30 has no unit"),
        (parse_duration, "1h30", "30 has no unit"),
        (parse_duration, "1:30", "hours or minutes"),
        (parse_duration, "6M", "minutes or months"),
        (parse_duration, "1y6m", "minutes or months"),
        (parse_duration, "6m 2d", "the largest first"),
        (parse_duration, "1,5h", "decimals or thousands"),
        (parse_size, "1,000 MB", "decimals or thousands"),
        (parse_size, "512", "512 has no unit"),
        (parse_time_of_day, "13pm", "no day has"),
        (moment, "01/02/2026 14:00", "day or the month first; write 2026-02-01 or 2026-01-02"),
        (moment, "2025-10-26 02:30", 'twice, because the clocks were put back; write "2025-10-26 02:30:00+02:00" or'),
        (moment, "2025-11-02 01:30 America/New_York", "occurs twice"),
        (moment, "2025-03-30 02:30", "does not exist: the clocks were put forward"),
        (moment, "2026-01-31 12:00 IST", "India"),
        (moment, "2026-01-31 12:00 UTC+1", "east of Greenwich for some programs"),
        (moment, "2026-01-31 12:00 XYZ", "no known time zone"),
        (moment, "2026-02-30", "there is no day"),
        (moment, "2026-01-31 14.30", "expected a moment"),
        (moment, "14h", 'write "14h ago"'),
        (moment, "9999999 days ago", "too far"),
    ],
)
def test_refusal_names_the_cause(parse, written, cause):
    with machine_in(MADRID), pytest.raises(ValueError, match=re.escape(cause)):
        parse(written)


@seeded
@given(st.integers(0, 10**9))
def test_printed_duration_is_read_back(length):
    printed = text.elapsed_seconds(length)
    assert text.elapsed_seconds(parse_duration(printed)) == printed
    assert parse_duration(text.seconds(length / 1000)) == pytest.approx(length / 1000, abs=0.051)


@seeded
@given(st.integers(0, 2**50))
def test_printed_size_is_read_back(count):
    assert parse_size(text.size(count)) == pytest.approx(count, rel=0.05)


# Half of the moments are near a change of the clocks in Europe.
MOMENTS = st.datetimes(datetime(2000, 1, 1), datetime(2037, 1, 1), timezones=st.just(UTC)) | st.builds(  # noqa: DTZ001
    lambda day, seconds: datetime.fromisoformat(f"{day}T01:00Z") + timedelta(seconds=seconds),
    st.sampled_from(("2025-03-30", "2025-10-26")),
    st.integers(-7200, 7200),
)


@seeded
@given(MOMENTS, st.sampled_from(ZONES))
def test_printed_moment_with_a_zone_is_read_back(at, zone):
    whole = at.replace(microsecond=0)
    with machine_in(zone):
        for printed in (format_moment(at), at.isoformat(), f"{at.astimezone():%Y-%m-%d %H:%M:%S.%f %Z}"):
            assert moment(printed) == at, printed
        for printed in (
            local_time(at),
            f"{at:%Y-%m-%d %H:%M:%S} UTC",
            f"{at:%Y%m%dT%H%M%SZ}",
            f"{at:%Y%m%dT%H%M%S}-kill",
            f"{at.astimezone():%a %b %e %H:%M:%S %Z %Y}",
        ):
            assert moment(printed) == whole, printed


@seeded
@given(MOMENTS, st.sampled_from(ZONES))
def test_printed_local_time_is_read_back_unless_it_occurs_twice(at, zone):
    with machine_in(zone):
        wall = at.astimezone().replace(tzinfo=None)
        others = (at + timedelta(minutes=minutes) for minutes in (-60, -30, 30, 60))
        twice = wall in [other.astimezone().replace(tzinfo=None) for other in others]
        for printed in (f"{wall:%Y-%m-%d %H:%M:%S.%f}", f"{wall:%H:%M:%S.%f}"):
            if twice:
                with pytest.raises(ValueError, match="occurs twice"):
                    parse_moment(printed, at)
            else:
                assert parse_moment(printed, at) == at


PIECES = st.sampled_from([
    *"0123456789 :-+/.,TZ(\0\u0663\u017f", " ", "00", "12", "31", "99", "0000", "0001", "9999",
    "9" * 400, "9" * 5000, "m", "h",
    "y", "MB", "pm", " ago", "yesterday", "Jan ", "sept ", " UTC", " CET", "2026-01-31", "0001-01-01", "9999-12-31",
    " 23:59", "1/1/", " Europe/", "Madrid", "../",
])  # fmt: skip


@settings(seeded, max_examples=600)
@given(st.lists(PIECES, max_size=7).map("".join) | st.text(max_size=20), st.sampled_from(ZONES))
def test_any_text_is_read_or_refused_with_a_message_of_haop(written, zone):
    with machine_in(zone):
        for parse in (parse_duration, parse_size, parse_time_of_day, lambda each: format_moment(moment(each))):
            with suppress(ValueError), own_message():
                assert parse(written) is not None


@contextmanager
def own_message():
    """Fails for a `ValueError` of Python, whose message tells a user nothing."""
    try:
        yield
    except ValueError as error:
        ours = "expected a|too (long|large|far)|write |no day|occurs twice"
        assert re.search(ours, str(error)), error  # noqa: PT017
        raise
