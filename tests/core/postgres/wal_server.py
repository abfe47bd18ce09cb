"""A server that writes WAL with records of all kinds."""

import random
import re
from collections.abc import Callable, Generator
from pathlib import Path

import psycopg

from haop.clients.postgres import control
from haop.clients.postgres.wal import WalLayout
from haop.core.runtimes.local import preflight
from haop.model.lsn import Lsn
from haop.system.programs import run
from tests import support

SEGMENT, PAGE = 2**20, 8192


class Server:
    """A server with small WAL segments that writes records of all kinds and can be killed."""

    def __init__(self, folder: Path, major: int) -> None:
        self.data = folder / "data"
        self.port = support.free_ports(1)
        self._run_as = preflight.choose_user(None, folder)
        self.programs = support.runnable_bindir(major, self._run_as, folder)
        folder.chmod(0o777)
        self._do("initdb", "-D", str(self.data), "-U", "postgres", "-A", "trust", "-N", "-E", "UTF8", "--wal-segsize=1")
        with (self.data / "postgresql.conf").open("a") as file:
            file.write(
                f"port={self.port}\nunix_socket_directories=''\nfsync=off\nshared_buffers=16MB\n"
                "max_wal_size=16MB\nmin_wal_size=8MB\nwal_level=replica\nwal_keep_size=64MB\n"
            )

    def _do(self, program: str, *arguments: str) -> str:
        done = run((str(self.programs / program), *arguments), run_as=self._run_as, cwd=Path("/"))
        return done.stdout

    def start(self) -> None:
        self._do("pg_ctl", "-D", str(self.data), "-l", str(self.data / "log"), "-w", "start")

    def kill(self) -> None:
        self._do("pg_ctl", "-D", str(self.data), "-m", "immediate", "-w", "stop")

    def crashes_after(self, turns: int) -> list[Lsn]:
        self.start()
        try:
            return write_wal(self, turns)
        finally:
            self.kill()

    def connect(self) -> psycopg.Connection[tuple[object, ...]]:
        return psycopg.connect(host="127.0.0.1", port=self.port, user="postgres", dbname="postgres", autocommit=True)

    def layout(self) -> WalLayout:
        head = (self.data / control.PATH).read_bytes()
        return WalLayout(system=int.from_bytes(head[:8], "little"), segment=SEGMENT, page=PAGE, timeline=1)

    def waldump_ends(self, wal: Path, start: Lsn) -> Lsn:
        """The end of the last record that pg_waldump finds from `start` on; `start` if it finds none."""
        argv = ("sh", "-c", f"'{self.programs}/pg_waldump' -p '{wal}' -t 1 -s {start} 2>/dev/null | tail -n 1")
        output = run(argv, run_as=self._run_as, cwd=Path("/")).stdout
        if start.position % PAGE == (24 if start.position % SEGMENT > PAGE else 40):  # just after a page header
            start = Lsn(start.position - start.position % PAGE)
        if not (record := re.search(r"len \(rec/tot\): +\d+/ *(\d+),.* lsn: (\w+/\w+),.* desc: (\w+)", output)):
            return start
        at = Lsn.parse(record[2]).position
        return Lsn(-(-at // SEGMENT) * SEGMENT if record[3] == "SWITCH" else record_end(at, int(record[1])))


def record_end(at: int, length: int) -> int:
    """The end of a record that starts at `at`: its aligned length plus a header for each further page."""
    left = -(-length // 8) * 8
    while left > PAGE - at % PAGE:
        left -= PAGE - at % PAGE
        at += PAGE - at % PAGE
        at += 24 if at % SEGMENT else 40
    return at + left


def reader(wal: Path) -> Callable[[str, int], Generator[bytes]]:
    def pieces(name: str, offset: int) -> Generator[bytes]:
        if (wal / name).exists():
            with (wal / name).open("rb") as file:
                file.seek(offset)
                while piece := file.read(30000):
                    yield piece

    return pieces


def write_wal(server: Server, turns: int) -> list[Lsn]:
    """Write short records, long records and segment switches; return the LSNs between them."""
    positions = []
    with server.connect() as link:
        link.execute("CREATE TABLE IF NOT EXISTS t (id int, body text)")
        for _ in range(turns):
            kind = random.choice(("rows", "rows", "long", "switch", "pages", "message"))
            if kind == "rows":
                link.execute(
                    "INSERT INTO t SELECT g, repeat('x', (random() * 200)::int) FROM generate_series(1, %s) g",
                    [random.randrange(1, 2000)],
                )
            elif kind == "long":
                link.execute("SELECT pg_logical_emit_message(true, 'x', repeat('y', %s))", [random.randrange(300_000)])
            elif kind == "switch":
                link.execute("SELECT pg_switch_wal()")
            elif kind == "message":
                link.execute("SELECT pg_logical_emit_message(false, 'x', repeat('y', %s))", [random.randrange(9000)])
            else:
                link.execute("CHECKPOINT")
                link.execute("UPDATE t SET id = id + 1 WHERE random() < 0.1")
            row = link.execute("SELECT pg_current_wal_insert_lsn()::text").fetchone()
            assert row
            positions.append(Lsn.parse(str(row[0])))
            link.execute("INSERT INTO t VALUES (0, '')")  # the commit flushes all earlier WAL
    return positions
