"""The node script, the backup scan and haop's WAL reader find the same end and the same damage in real WAL."""

import random
import struct
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from haop.clients.postgres.wal import Wal, WalLayout
from haop.model.lsn import Lsn
from tests import support
from tests.core.postgres.wal_server import PAGE, SEGMENT, Server, reader
from tests.shell import BACKUP, NODE, call


@dataclass(frozen=True)
class Written:
    """Three segments: short records and a switch; short records and a long one; its rest and short records."""

    layout: WalLayout
    programs: Path
    content: bytes  # from `base` on
    base: int
    start: int
    long: int  # the start of the long record
    end: int

    @property
    def second(self) -> int:
        return self.base + SEGMENT

    @property
    def third(self) -> int:
        return self.base + 2 * SEGMENT

    def cut(self, at: int, *, recycled: bool = False) -> bytes:
        """The WAL up to a position, followed by zeros or by the pages of an older segment."""
        rest = self.content[:SEGMENT] * 3 if recycled else bytes(3 * SEGMENT)
        return self.content[: at - self.base] + rest[at - self.base :]

    def zeroed(self, page: int) -> bytes:
        return self.content[: page - self.base] + bytes(PAGE) + self.content[page - self.base + PAGE :]

    def store(self, folder: Path, content: bytes) -> Wal:
        folder.mkdir()
        for offset in range(0, len(content), SEGMENT):
            (folder / self.layout.name((self.base + offset) // SEGMENT)).write_bytes(content[offset : offset + SEGMENT])
        return Wal(reader(folder), self.layout)


@pytest.fixture(scope="module", params=(15, 18))
def written(request: pytest.FixtureRequest) -> Iterator[Written]:
    if request.param not in support.installed_majors():
        pytest.skip(f"PostgreSQL {request.param} is not on this machine")
    with support.folder() as folder:
        server = Server(folder, request.param)
        server.start()
        try:
            with server.connect() as link:

                def emit(length: int, count: int = 1) -> int:
                    message = "SELECT max(pg_logical_emit_message(true, 'x', repeat('y', %s)))::text"
                    (row,) = link.execute(f"{message} FROM generate_series(1, %s)", [length, count])
                    return Lsn.parse(str(row[0])).position

                link.execute("SELECT pg_switch_wal()")
                start = emit(100)
                emit(100, 1000)
                link.execute("SELECT pg_switch_wal()")
                emit(100, 1000)
                ((long,),) = link.execute("SELECT pg_current_wal_insert_lsn()::text")
                emit(SEGMENT)
                emit(100, 1000)
        finally:
            server.kill()
        wal, layout, base = server.data / "pg_wal", server.layout(), start // SEGMENT * SEGMENT
        content = b"".join((wal / layout.name(base // SEGMENT + number)).read_bytes() for number in range(3))
        end = server.waldump_ends(wal, Lsn(start)).position
        yield Written(layout, server.programs, content, base, start, Lsn.parse(str(long)).position, end)


def page_of(at: int) -> int:
    return at // PAGE * PAGE


ENDS: dict[str, Callable[[Written], bytes]] = {
    "complete record": lambda w: w.content,
    "recycled pages after the end": lambda w: w.cut(page_of(w.end) + PAGE, recycled=True),
    "switch, then zeros": lambda w: w.cut(w.second),
    "switch, then a recycled segment": lambda w: w.cut(w.second, recycled=True),
    "switch, then no segment": lambda w: w.content[:SEGMENT],
    "torn short record": lambda w: w.cut(w.long - 12),
    "torn long record, then zeros": lambda w: w.cut(page_of(w.long) + 9 * PAGE),
    "torn long record, then recycled pages": lambda w: w.cut(page_of(w.long) + 9 * PAGE, recycled=True),
    "torn long record, then a recycled segment": lambda w: w.cut(w.third, recycled=True),
    "torn long record in its second segment": lambda w: w.cut(w.third + 2 * PAGE),
    "no record after the start": lambda w: w.cut(w.start),
}
# The page that is lost, while valid records follow.
HOLES: dict[str, Callable[[Written], int]] = {
    "between short records": lambda w: w.second + 3 * PAGE,
    "in a long record": lambda w: page_of(w.long) + 9 * PAGE,
    "in the second segment of a long record": lambda w: w.third + 9 * PAGE,
}


def segment_header(written: Written) -> int:
    return written.third


def find_end(written: Written, data: Path) -> list[Lsn]:
    """The node script's end of WAL, and the start of the damage if there is any."""
    commands = f'control_value() {{ echo {SEGMENT}; }}; list_segments; find_end; echo "$to $damaged"'
    found = call(NODE, commands, PGDATA=data, bin=f"{written.programs}/", own=" 1 ", fork=Lsn(written.start))
    return [Lsn.parse(text) for text in found.split()]


def scan(written: Written, work: Path, last: int) -> list[str]:
    """The backup scan's end of WAL, and the damaged segment if there is one. The last segment is partial."""
    (work / "list").write_text("".join(f"1 {number}\n" for number in range(written.base // SEGMENT, last + 1)))
    commands = f"from={Lsn(written.start)} finder='echo - -' damaged=; read_records; echo $end $damaged"
    return call(
        BACKUP, commands, HAOP_BINDIR=written.programs, work=work, last=last, size=SEGMENT, kind="partial"
    ).split()


@pytest.mark.parametrize("content", ENDS.values(), ids=ENDS)
def test_node_script_finds_the_end(written: Written, tmp_path: Path, content: Callable[[Written], bytes]) -> None:
    wal = written.store(tmp_path / "pg_wal", content(written))
    assert find_end(written, tmp_path) == [wal.end(Lsn(written.start))]


@pytest.mark.parametrize(
    ("content", "is_kept"),
    [
        (lambda w: w.cut(page_of(w.start) + PAGE, recycled=True)[: w.start - w.base + 8] + b"\1" * PAGE, False),
        (lambda w: w.content, True),
        (lambda w: w.content[: w.start - w.base] + bytes(64) + w.content[w.start - w.base + 64 :], True),
    ],
    ids=["torn record", "records", "records behind damage"],
)
def test_only_records_after_a_fork_are_kept(
    written: Written, tmp_path: Path, content: Callable[[Written], bytes], is_kept: bool
) -> None:
    written.store(tmp_path / "pg_wal", content(written).ljust(SEGMENT, b"\0"))
    commands = f"control_value() {{ echo {SEGMENT}; }}; log_line() {{ :; }}; truncate_at_forks"
    variables = {"PGDATA": tmp_path, "bin": f"{written.programs}/", "HAOP_NODE": "db1", "discarded": tmp_path / "kept"}
    call((*NODE, "node/discarded_wal.sh"), commands, history=f"1 {Lsn(written.start)}", **variables)
    ranges = [path.name.split("-")[1:3] for path in tmp_path.glob("kept/*")]
    assert [begin != end for begin, end in ranges] == [True] * is_kept
    segment = (tmp_path / "pg_wal" / written.layout.name(written.base // SEGMENT)).read_bytes()
    assert segment == written.cut(written.start)[:SEGMENT]


def test_commits_up_to_a_limit_are_found_although_later_segments_exist(written: Written, tmp_path: Path) -> None:
    """A superseded machine counts its own commits so, and usually has recycled segments after their end."""
    written.store(tmp_path / "pg_wal", written.content)
    count = f"wal_limit=$limit waldump 1 {written.start} -r Transaction | grep -c 'desc: COMMIT'"
    variables = {"PGDATA": tmp_path, "bin": f"{written.programs}/", "size": SEGMENT}
    limits = (written.second, written.long, written.end, written.end + 9 * SEGMENT)
    assert [call(NODE, count, limit=Lsn(limit), **variables) for limit in limits] == ["2", "3", "5", "5"]


@pytest.mark.parametrize("programs", ["", "command() { false; };"], ids=["coreutils", "without basenc"])
def test_valid_pages_of_a_recycled_segment(tmp_path: Path, programs: str) -> None:
    begin, content = 0xA_0A00_0000, bytearray(random.Random(1).randbytes(SEGMENT))
    offsets = [0, PAGE, 80 * PAGE, SEGMENT - PAGE]
    for offset in offsets:
        struct.pack_into("=Q", content, offset + 8, begin + offset)
    (tmp_path / "segment").write_bytes(content)
    found = call(NODE, f'{programs} valid_pages_of_segment "$file" {begin}', file=tmp_path / "segment", size=SEGMENT)
    assert found.split() == [str(begin + offset) for offset in offsets]


@pytest.mark.parametrize("hole", [*HOLES.values(), segment_header], ids=[*HOLES, None])
def test_node_script_finds_damage(written: Written, tmp_path: Path, hole: Callable[[Written], int]) -> None:
    before = written.store(tmp_path / "before", written.cut(hole(written)))
    wal = written.store(tmp_path / "pg_wal", written.zeroed(hole(written)))
    to, damaged = find_end(written, tmp_path)
    assert damaged == before.end(Lsn(written.start))
    assert 0 <= to - wal.end(Lsn(written.start)) < PAGE, "the end of the last page"


@pytest.mark.parametrize("offset", [0, 34], ids=["magic number", "segment size"])
def test_node_script_finds_a_wrong_byte_in_a_segment_header(written: Written, tmp_path: Path, offset: int) -> None:
    before = written.store(tmp_path / "before", written.cut(written.third))
    content = bytearray(written.content)
    content[written.third - written.base + offset] ^= 0x55
    written.store(tmp_path / "pg_wal", bytes(content))
    assert find_end(written, tmp_path)[1:] == [before.end(Lsn(written.start))]


@pytest.mark.parametrize("fault", ["missing segment", "missing pg_waldump"])
def test_unknown_end_is_the_limit(written: Written, tmp_path: Path, fault: str) -> None:
    written.store(tmp_path / "pg_wal", written.content)
    programs = tmp_path if fault == "missing pg_waldump" else written.programs
    if fault == "missing segment":
        (tmp_path / "pg_wal" / written.layout.name(written.second // SEGMENT)).unlink()
    commands = f"end_of_wal 1 {Lsn(written.start)} 7/0"
    assert call(NODE, commands, PGDATA=tmp_path, bin=f"{programs}/", size=SEGMENT) == "7/0"


@pytest.mark.parametrize("hole", HOLES.values(), ids=HOLES)
def test_scan_accepts_a_partial_segment(written: Written, tmp_path: Path, hole: Callable[[Written], int]) -> None:
    wal = written.store(tmp_path / "work", written.cut(hole(written)))
    assert scan(written, tmp_path / "work", hole(written) // SEGMENT) == [str(wal.end(Lsn(written.start)))]


@pytest.mark.parametrize("hole", [*HOLES.values(), segment_header], ids=[*HOLES, None])
def test_scan_names_the_damaged_segment(written: Written, tmp_path: Path, hole: Callable[[Written], int]) -> None:
    before = written.store(tmp_path / "before", written.cut(hole(written)))
    written.store(tmp_path / "work", written.zeroed(hole(written)))
    expected = [str(before.end(Lsn(written.start))), written.layout.name(hole(written) // SEGMENT)]
    assert scan(written, tmp_path / "work", written.third // SEGMENT) == expected
