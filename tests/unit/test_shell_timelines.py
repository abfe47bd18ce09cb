"""The shell scripts and Python give the same results for LSNs, segment names and timeline histories."""

from pathlib import Path

import pytest

from haop.backup.repository import History
from haop.clients.postgres.observe import parse_timeline_history
from haop.clients.postgres.wal import WalLayout
from haop.model.lsn import Lsn
from tests.shell import BACKUP, NODE, call

SEGMENT = 2**24
LSNS = ["0/0", "0/28", "0/03000148", "0/FFFFFF", "0/1000000", "0/FFFFFFFF", "1/0", "1A/B0000028", "1FFFFF/FFFFFFF8"]
NOTE = "haop restore at=1700000000.5 left=1 end=0/9000000"
# The timeline, and the text of its history file.
HISTORIES = {
    "one fork": (2, "1\t0/3000148\tno recovery target specified\n"),
    "blank lines": (3, "1\t0/3000148\tpromoted\n\n2\t0/50000A0\tpromoted\n"),
    "comment": (2, "# 1 0/1000000\n1\t0/3000148\tpromoted\n"),
    "skipped timelines": (12, "1\t0/3000148\tpromoted\n10\t1/A0\tpromoted\n"),
    "fork at a segment boundary": (3, "1\t0/3000000\tpromoted\n2\t0/5000000\tpromoted\n"),
    "two forks in one segment": (3, "1\t0/30000A0\tpromoted\n2\t0/3000148\tpromoted\n"),
    "two forks at one LSN": (3, "1\t0/3000148\tpromoted\n2\t0/3000148\tpromoted\n"),
    "restore": (2, f"1\t0/3000148\t{NOTE} writer=a after=-\n"),
    "failover after a restore": (3, f"1\t0/3000148\t{NOTE} writer=a after=-\n2\t0/50000A0\tpromoted\n"),
    "two restores": (3, f"1\t0/3000148\t{NOTE} writer=a after=-\n2\t0/50000A0\t{NOTE} writer=b after=a\n"),
    "restore to before a fork": (3, "1\t0/5000000\tpromoted\n2\t0/3000148\trestored\n"),
    "restore to before two forks": (4, "1\t0/5000000\tpromoted\n2\t0/7000000\tpromoted\n3\t0/3000148\trestored\n"),
}
each_history = pytest.mark.parametrize(("timeline", "text"), HISTORIES.values(), ids=HISTORIES)


def parsed(timeline: int, text: str) -> History:
    history = History.parse(timeline, text.splitlines())
    assert history
    return history


@pytest.mark.parametrize("text", LSNS)
def test_lsn_is_parsed_and_formatted(text: str) -> None:
    lsn = Lsn.parse(text)
    assert call(NODE, f"position {text}") == str(lsn.position)
    assert call(NODE, f"lsn_of {lsn.position}") == str(lsn)
    in_awk = f"""awk "$position_of"' BEGIN {{ printf "%.0f", position("{text}") }}'"""
    assert call(BACKUP, in_awk) == str(lsn.position)


@pytest.mark.parametrize("size", [2**20, 2**24, 2**30])
@pytest.mark.parametrize("text", LSNS)
def test_segment_name(text: str, size: int) -> None:
    lsn = Lsn.parse(text)
    name = call(NODE, f"segment_name 26 {lsn.position}", size=size)
    assert name == lsn.segment(26, size)
    assert name == WalLayout(system=1, segment=size, page=8192, timeline=26).name(lsn.position // size)


@pytest.mark.parametrize("text", [text for _, text in HISTORIES.values()], ids=HISTORIES)
def test_fork_of_each_timeline(text: str) -> None:
    found = call(NODE, 'for each in $(seq 13); do echo "$each $(fork_of "$each")"; done', history=text)
    ends = {int(row[0]): row[1] for line in found.splitlines() if (row := line.split())[1:]}
    assert ends == {fork.timeline: str(fork.at) for fork in parse_timeline_history(text)}


def test_fork_of_a_restored_node_is_not_an_end_that_it_never_reached(tmp_path: Path) -> None:
    """This node was restored to 0/3000148; the primary left timeline 1 later."""
    (tmp_path / "pg_wal").mkdir()
    (tmp_path / "pg_wal/00000003.history").write_text(HISTORIES["restore to before a fork"][1])
    primary = {"history": "1\t0/4000000\tpromoted\n", "primary_timeline": 4}
    assert call(NODE, 'find_fork 3; echo "$fork"', PGDATA=tmp_path, **primary) == "0/3000148"


@each_history
def test_timeline_chain(timeline: int, text: str) -> None:
    chain = call(BACKUP, f'timeline_chain {timeline} "$text"', text=text).splitlines()
    assert chain == [*(f"{fork.timeline} {fork.at}" for fork in parsed(timeline, text).forks), f"{timeline} -"]


@each_history
def test_writer(timeline: int, text: str) -> None:
    assert call(BACKUP, 'printf %s "$text" | writer_of', text=text).split()[0] == parsed(timeline, text).writer


@each_history
def test_segments_in_a_history(timeline: int, text: str) -> None:
    history = parsed(timeline, text)
    starts = [(each, Lsn(number * SEGMENT)) for each in range(1, 14) for number in (2, 3, 4, 5, 6, 256, 257)]
    has = {f"/{at.segment(each, SEGMENT)}": history.has(each, Lsn(at.position + 1)) for each, at in starts}
    for side in ("in", "outside"):
        select = f'echo "$paths" | select_segments {side} "$(timeline_chain {timeline} "$text")"'
        selected = call(BACKUP, select, paths="\n".join(has), text=text, size=SEGMENT).split()
        assert selected == [path for path in has if has[path] == (side == "in")]


@each_history
def test_backups_outside_a_history(tmp_path: Path, timeline: int, text: str) -> None:
    history = parsed(timeline, text)
    near_forks = [Lsn(fork.at.position + offset) for fork in parse_timeline_history(text) for offset in (-8, 0, 8)]
    backups = {f"{each}-{end.position}": (each, end) for each in (1, 2, 3, timeline) for end in near_forks}
    (tmp_path / "backups").mkdir()
    for name, (each, end) in backups.items():
        (tmp_path / "backups" / f"{name}.info").write_text(f"{name} - {each} 0/28 {end} 9 1\n")
    found = call(BACKUP, f'backups_outside "$(timeline_chain {timeline} "$text")"', text=text, HAOP_REPOSITORY=tmp_path)
    assert {Path(path).name for path in found.split()} == {name for name, at in backups.items() if not history.has(*at)}
