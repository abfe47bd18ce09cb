"""The table of versions, compared with real servers; formats that it does not have are refused."""

import re
import struct
from pathlib import Path

import pytest

from haop.clients.postgres import control
from haop.clients.postgres.wal import Wal, WalLayout
from haop.core.runtimes.local import preflight
from haop.model.lsn import Lsn
from haop.model.versions import POSTGRES_VERSIONS, VERSIONS, UnknownFormat
from haop.system.programs import run
from tests import support
from tests.conftest import require_bindir


@pytest.mark.quick
def test_control_file_of_an_unknown_version_is_refused() -> None:
    with pytest.raises(UnknownFormat, match=r"the control file has a format that haop does not know \(version 2000\)"):
        control.parse(struct.pack("<QI", 7, 2000).ljust(8192, b"\0"))


@pytest.mark.quick
def test_wal_of_an_unknown_version_is_refused() -> None:
    layout = WalLayout(system=7, segment=2**24, page=8192, timeline=1)
    page = struct.pack("<HHIQI4xQII", 0xD1F0, 2, 1, 2**24, 0, 7, 2**24, 8192).ljust(8192, b"\0")

    def source(name, offset):
        if name == layout.name(1):
            yield page[offset:]

    with pytest.raises(UnknownFormat, match=r"the WAL has a format that haop does not know \(magic number D1F0\)"):
        Wal(source, layout).end(Lsn(2**24 + 40))


@pytest.mark.parametrize("number", POSTGRES_VERSIONS)
def test_row_agrees_with_the_programs(number: int, folder: Path) -> None:
    version, user, data = VERSIONS[number], preflight.choose_user(None, Path("/nonexistent")), folder / "own/data"
    is_installed = number in support.installed_majors()
    bindir = support.runnable_bindir(number, user, folder) if is_installed else require_bindir(number)
    data.parent.mkdir()
    data.parent.chmod(0o777)

    def output(program: str, *arguments: str) -> str:
        return run((str(bindir / program), *arguments), run_as=user, cwd=folder).stdout

    output("initdb", "--no-sync", "--locale=C", "-D", str(data))
    assert (
        int(output("postgres", "-C", "max_locks_per_transaction", "-D", str(data))) == version.max_locks_per_transaction
    )
    assert int.from_bytes(min((data / "pg_wal").glob("0*")).read_bytes()[:2], "little") == version.wal_magic
    settings = {line.split("\t")[0] for line in output("postgres", "--describe-config").splitlines()}
    assert ("sync_replication_slots" in settings) == version.failover_slots
    assert ("event_triggers" in settings) == version.login_triggers
    assert ("transaction_timeout" in settings) == version.transaction_timeout

    # A new cluster has no minimum recovery point: write one, and see where pg_controldata finds it.
    content = bytearray((data / control.PATH).read_bytes())
    struct.pack_into("<QI", content, version.min_recovery_offset, 0x112345678, 9)
    (data / control.PATH).write_bytes(content)
    shown = dict(re.findall(r"(?m)^(.*?): +(.*)$", output("pg_controldata", str(data))))
    read = control.parse(bytes(content))
    assert int(shown["pg_control version number"]) == version.control_version
    assert read.checkpoint == Lsn.parse(shown["Latest checkpoint location"])
    assert read.needed == Lsn.parse(shown["Minimum recovery ending location"]) == Lsn(0x112345678)
    assert read.needed_timeline == int(shown["Min recovery ending loc's timeline"]) == 9
    assert (read.system, read.timeline, read.clean) == (shown["Database system identifier"], 1, True)
