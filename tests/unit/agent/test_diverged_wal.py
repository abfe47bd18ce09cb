"""Which WAL of a node is outside the primary's history, and whether its commits were acknowledged."""

import json
import sys

import pytest

from haop.agent import diverged_wal, last_primary, wal_saver
from haop.agent.diverged_wal import Span, history, outside

SIZE = 64  # of a segment: it is taken from the files
FIRST = history(1, "")
SECOND = history(2, "1\t0/90\tno recovery target specified\n")
THIRD = history(3, "1\t0/90\tno recovery target specified\n\n2\t0/A0\tno recovery target specified\n")


@pytest.mark.parametrize(
    ("own", "primary", "expected"),
    [
        pytest.param(SECOND, SECOND, [], id="the same timeline"),
        pytest.param(FIRST, THIRD, [Span(1, 0x90, None)], id="a former primary"),
        pytest.param(SECOND, THIRD, [Span(2, 0xA0, None)], id="the primary before the last"),
        pytest.param(SECOND, FIRST, [Span(2, 0x90, None)], id="a later timeline than the primary's"),
        pytest.param(SECOND, history(3, "1\t0/90\t\n"), [Span(2, 0x90, None)], id="two timelines from one point"),
        pytest.param(
            SECOND, history(2, "1\t0/80\t\n"), [Span(1, 0x80, 0x90), Span(2, 0x90, None)], id="one number, forked later"
        ),
        pytest.param(SECOND, history(2, "1\t0/98\t\n"), [Span(2, 0x90, None)], id="one number, forked earlier"),
    ],
)
def test_the_part_of_a_history_that_the_primary_lacks(own, primary, expected):
    assert outside(own, primary) == expected


def find(folder, numbers, output, code=1):
    """A node on timeline 1 with these segments and a recycled one, after the primary has forked in segment 2."""
    for number, address in (*((each, each * SIZE) for each in numbers), (9, SIZE)):
        header = bytes(8) + address.to_bytes(8, sys.byteorder)
        (folder / f"00000001{0:08X}{number:08X}").write_bytes(header.ljust(SIZE, b"\0"))
    (folder / "pg_waldump").write_text(f"#!/bin/sh\nprintf '{output}'; exit {code}\n")
    (folder / "pg_waldump").chmod(0o755)
    found = diverged_wal.find(folder, diverged_wal.written_segments(folder), SECOND)
    return found and (found.end, found.may_have_commits, [int(path.name[16:]) for path in found.segments])


READ = "WAL statistics between 0/90 and 0/D0:\\n"


@pytest.mark.parametrize(
    ("numbers", "output", "code", "expected"),
    [
        pytest.param([1], "", 1, None, id="behind by a segment"),
        pytest.param([1, 2], "", 1, None, id="no record after the fork"),
        pytest.param([1, 2, 3], f"{READ}Transaction/ABORT   2 (", 1, (0xD0, False, [2, 3]), id="no commit"),
        pytest.param([2, 3], f"{READ}Transaction/COMMIT   2 (", 1, (0xD0, True, [2, 3]), id="commits"),
        pytest.param([3], READ, 1, (0x100, True, [3]), id="the first segment is gone"),
        pytest.param([2, 4], READ, 0, (0x140, True, [2, 4]), id="a gap"),
        pytest.param([2], "", 139, (0xC0, True, [2]), id="pg_waldump crashes"),
    ],
)
def test_wal_that_cannot_be_read_may_have_commits(tmp_path, numbers, output, code, expected):
    assert find(tmp_path, numbers, output, code) == expected


@pytest.mark.parametrize(
    ("mode", "since", "expected"),
    [
        pytest.param(False, None, False, id="async"),
        pytest.param("quorum", None, True, id="sync from the start"),
        pytest.param("quorum", {"system": "7", "timeline": 2}, True, id="sync since that timeline"),
        pytest.param("quorum", {"system": "7", "timeline": 3}, False, id="sync only since the failover"),
        pytest.param("quorum", {"system": "6", "timeline": 3}, True, id="the timelines before an upgrade"),
    ],
)
def test_whether_the_commits_of_timeline_2_waited(mode, since, expected):
    state = {"config": json.dumps({"synchronous_mode": mode}), "initialize": "7"}
    assert wal_saver.commits_waited(state | ({"sync-since": json.dumps(since)} if since else {}), 2) is expected


@pytest.mark.parametrize(
    ("primary", "marked", "expected"),
    [(THIRD, 1, 0x90), (THIRD, 2, 0xA0), (THIRD, 3, 0xA0), (history(3, "1\t0/80\t\n"), 2, 0x80), (FIRST, 1, None)],
)
def test_where_the_primary_left_a_former_primary_that_has_no_data(primary, marked, expected):
    span = last_primary.last_shared(primary, marked)
    assert (span and span.end) == expected
