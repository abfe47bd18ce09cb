"""The end of WAL as haop reads it, compared with pg_waldump, on intact and on damaged segments."""

import random
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from haop.clients.postgres.wal import UnreadableWalError, Wal, WalLayout
from haop.model.lsn import Lsn
from tests import support
from tests.core.postgres.wal_server import PAGE, SEGMENT, Server, reader


@pytest.fixture(scope="module", params=(15, 18))
def killed(request: pytest.FixtureRequest) -> Iterator[tuple[Server, list[Lsn]]]:
    """A server that has crashed, recovered and crashed again."""
    if request.param not in support.installed_majors():
        pytest.skip(f"PostgreSQL {request.param} is not on this machine")
    with support.folder() as folder:
        server = Server(folder, request.param)
        positions = [*server.crashes_after(20), *server.crashes_after(20)]  # the second time after a recovery
        yield server, positions


def is_written(wal: Path, layout: WalLayout, at: Lsn) -> bool:
    """Whether the page was written. After a switch, a crash may leave the segment's rest unwritten and unsent."""
    page = at.position // PAGE * PAGE
    content = (wal / layout.name(at.position // SEGMENT)).read_bytes()
    return int.from_bytes(content[page % SEGMENT + 8 : page % SEGMENT + 16], "little") == page


def test_wal_end_matches_pg_waldump_from_any_start(killed: tuple[Server, list[Lsn]]) -> None:
    server, positions = killed
    wal = server.data / "pg_wal"
    found = Wal(reader(wal), server.layout())
    last = server.waldump_ends(wal, positions[0])
    assert last >= positions[-1]
    anywhere = (Lsn(random.randrange(positions[0].position, last.position)) for _ in range(30))
    for start in [last, *positions, *(at for at in anywhere if is_written(wal, server.layout(), at))]:
        assert found.end(start) == last, f"from {start}"
    assert not found.has_record_at(last)
    assert all(found.has_record_at(at) for at in positions if at < last)


def test_wal_end_matches_pg_waldump_after_truncation(killed: tuple[Server, list[Lsn]], tmp_path: Path) -> None:
    """Truncate within a header, a record or a page; the rest is zeros or old contents of a recycled segment."""
    server, positions = killed
    layout = server.layout()
    with support.folder() as folder:
        for turn in range(6):
            first, last = positions[0], positions[-1]
            cut = random.randrange(first.position + 1, last.position)
            wal = folder / f"wal{turn}"
            shutil.copytree(server.data / "pg_wal", wal)
            wal.chmod(0o755)
            number = cut // SEGMENT
            recycled = (wal / layout.name(first.position // SEGMENT)).read_bytes()
            for name in [path.name for path in wal.iterdir() if len(path.name) == 24]:
                (wal / name).chmod(0o644)
                if name > layout.name(number):
                    (wal / name).write_bytes(recycled)
            path = wal / layout.name(number)
            content = path.read_bytes()[: cut % SEGMENT]
            rest = bytes(SEGMENT) if turn % 2 else recycled
            path.write_bytes(content + rest[cut % SEGMENT :])
            end = server.waldump_ends(wal, max(at for at in positions if at.position <= cut))
            known = [at for at in positions if at <= end]
            anywhere = Lsn(random.randrange(first.position, end.position + 1))
            for start in (random.choice(known), anywhere if is_written(wal, layout, anywhere) else end, end):
                assert Wal(reader(wal), layout).end(start) == end, f"cut at {Lsn(cut)}, from {start}"


@pytest.mark.parametrize("where", ["behind a torn record", "behind a switch"])
def test_old_record_in_recycled_segment_is_ignored(killed: tuple[Server, list[Lsn]], where: str) -> None:
    """The old record is valid, and lies exactly where a new record would start."""
    server, positions = killed
    layout = server.layout()
    with support.folder() as folder:
        wal = folder / "wal"
        shutil.copytree(server.data / "pg_wal", wal)
        for path in (wal, *wal.iterdir()):
            path.chmod(0o755)
        recycled = (wal / layout.name(positions[0].position // SEGMENT)).read_bytes()
        old = recycled[positions[0].position % SEGMENT :]
        old = old[: -(-int.from_bytes(old[:4], "little") // 8) * 8]
        assert Wal(reader(wal), layout).has_record_at(positions[0]), "it is a whole record"
        at = next(first_record_positions(wal, layout, positions, torn=where == "behind a torn record"))
        path = wal / layout.name(at // SEGMENT)
        content = path.read_bytes()[: at % SEGMENT]
        content = flipped(content, len(content) - 16) if where == "behind a torn record" else content
        path.write_bytes((content + old).ljust(SEGMENT, b"\0"))
        for later in wal.iterdir():
            if len(later.name) == 24 and later.name > path.name:
                later.write_bytes(recycled)
        start = max(each for each in positions if each.position < at - SEGMENT)
        end = server.waldump_ends(wal, start)
        assert end.position < at
        assert Wal(reader(wal), layout).end(start) == end


def first_record_positions(wal: Path, layout: WalLayout, positions: list[Lsn], *, torn: bool) -> Iterator[int]:
    """Positions of the first record on a page: after a continued record, or after a segment header."""
    for number in range(positions[0].position // SEGMENT + 2, positions[-1].position // SEGMENT):
        content = (wal / layout.name(number)).read_bytes()
        for page in range(PAGE, SEGMENT, PAGE) if torn else (0,):
            flags, address, left = (int.from_bytes(content[page + a : page + b], "little") for a, b in HEAD)
            if address == number * SEGMENT + page and flags & 1 == torn and left <= PAGE - 2000:
                begin = page + 24 + -(-left // 8) * 8 if torn else 40
                if not torn or left > 100:
                    yield number * SEGMENT + begin


HEAD = ((2, 4), (8, 16), (16, 20))  # page header: xlp_info, xlp_pageaddr, xlp_rem_len


def flipped(content: bytes, at: int) -> bytes:
    return content[:at] + bytes(byte ^ 0xFF for byte in content[at : at + 16]) + content[at + 16 :]


DAMAGE: dict[str, Callable[[bytes, int], bytes]] = {
    "bytes within a page": lambda content, at: flipped(content, at + 4000),
    "the head of a page": flipped,
    "a page of zeros": lambda content, at: content[:at] + bytes(PAGE) + content[at + PAGE :],
    "the rest of the segment": lambda content, at: content[:at] + bytes(SEGMENT - at),
    "the whole segment": lambda _, __: b"",
}


@pytest.mark.parametrize("damage", DAMAGE.values(), ids=DAMAGE)
def test_wal_beyond_damage_is_found(killed: tuple[Server, list[Lsn]], damage: Callable[[bytes, int], bytes]) -> None:
    """Valid WAL after the damage is not left over from a recycled segment: the server wrote it later."""
    server, positions = killed
    layout = server.layout()
    last = server.waldump_ends(server.data / "pg_wal", positions[0])
    newest = last.position // SEGMENT * SEGMENT  # damage in the last segment may leave no valid WAL after it
    with support.folder() as folder:
        wal = folder / "wal"
        shutil.copytree(server.data / "pg_wal", wal)
        for path in (wal, *wal.iterdir()):
            path.chmod(0o755)
        for _ in range(1 if damage is DAMAGE["the whole segment"] else 2):  # pg_waldump waits 5 s for a missing one
            start = random.choice([at for at in positions[:-12] if at.position < newest])
            where = random.randrange(start.position, newest) // PAGE * PAGE
            path = wal / layout.name(where // SEGMENT)
            content = path.read_bytes()
            path.unlink()
            if left := damage(content, where % SEGMENT):
                path.write_bytes(left)
            found, end = Wal(reader(wal), layout), server.waldump_ends(wal, start)
            assert found.end(start) == last, f"damaged at {Lsn(where)}, from {start}"
            assert end == last or not found.has_record_at(end)  # or the damage hit the padding after a segment switch
            path.write_bytes(content)


def test_damage_is_found_when_next_segment_starts_within_long_record() -> None:
    with support.folder() as folder:
        server = Server(folder, max(support.installed_majors()))
        server.start()
        wal = server.data / "pg_wal"
        with server.connect() as link:
            before, left = 0, 0
            while left < 20 * PAGE:  # bytes of that record at the start of the newest segment
                row = link.execute("SELECT pg_logical_emit_message(true, 'x', repeat('y', 290000))::text").fetchone()
                assert row
                if (number := Lsn.parse(str(row[0])).position // SEGMENT) > before:
                    before = number
                    head = (wal / server.layout().name(number)).read_bytes()[:PAGE]
                    left = int.from_bytes(head[slice(*HEAD[2])], "little")
            link.execute("SELECT pg_logical_emit_message(true, 'x', 'the last one')")
        server.kill()
        layout = server.layout()
        start = Lsn((before - 1) * SEGMENT)
        last = server.waldump_ends(wal, start)
        path = wal / layout.name(before - 1)
        path.write_bytes(path.read_bytes()[: SEGMENT // 2].ljust(SEGMENT, b"\0"))
        assert Wal(reader(wal), layout).end(start) == last


def test_missing_wal_raises_error(killed: tuple[Server, list[Lsn]]) -> None:
    server, positions = killed
    with pytest.raises(UnreadableWalError, match="is missing or damaged"):
        Wal(reader(server.data / "nowhere"), server.layout()).end(positions[0])
    with pytest.raises(UnreadableWalError):
        Wal(reader(server.data / "pg_wal"), server.layout()).end(Lsn(positions[-1].position + 40 * SEGMENT))


@pytest.mark.quick
def test_segment_names_follow_timeline_history() -> None:
    from haop.model.server import Fork

    forks = (Fork(timeline=1, at=Lsn(5 * SEGMENT + 40)), Fork(timeline=2, at=Lsn(7 * SEGMENT)))
    layout = WalLayout(system=1, segment=SEGMENT, page=PAGE, timeline=3, forks=forks)
    names = [name[:8] + name[-2:] for name in layout.names(Lsn(4 * SEGMENT), Lsn(8 * SEGMENT + 1))]
    assert names == ["0000000104", "0000000205", "0000000206", "0000000307", "0000000308"]
