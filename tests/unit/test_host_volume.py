"""Access to volume files from the host, perhaps as root, where a hostile server may have created the files."""

import os
from datetime import UTC, datetime
from pathlib import Path, PurePosixPath

import pytest

from haop.clients.docker.host_volume import DirectAccessError, HostVolume

DATA = PurePosixPath("/var/lib/postgresql/data")


@pytest.fixture
def volume(tmp_path: Path) -> Path:
    made = tmp_path / "volume"
    (made / "pgdata" / "pg_wal").mkdir(parents=True)
    (made / "pgdata" / "PG_VERSION").write_text("18\n")
    (made / "pgdata" / "pg_wal" / "1").write_bytes(b"0123456789" * 100_000)
    (tmp_path / "secret").write_text("of the machine")
    return made


@pytest.fixture
def host_volume(volume: Path) -> HostVolume:
    mounts = [{"Source": str(volume), "Destination": str(DATA), "Name": "v"}, {"Source": "/", "Destination": "/var"}]
    found = HostVolume.of({"Mounts": mounts}, DATA / "pgdata" / "PG_VERSION")
    assert found == HostVolume(str(volume), DATA, "v")
    return found


def test_read_whole_file_from_offset_and_missing_file(host_volume: HostVolume) -> None:
    assert host_volume.read(DATA / "pgdata/PG_VERSION") == b"18\n"
    assert host_volume.size(DATA / "pgdata/PG_VERSION") == 3
    pieces = host_volume.read_chunks(DATA / "pgdata/pg_wal/1", 999_995)
    assert b"".join(pieces) == b"56789"
    for missing in ("pgdata/none", "none/none"):
        assert host_volume.read(DATA / missing) is None
        assert host_volume.size(DATA / missing) is None
        assert list(host_volume.read_chunks(DATA / missing, 0)) == []


@pytest.mark.parametrize("path", ["link", "pgdata/folder/secret", "pgdata/../../secret", "pgdata/pipe", "pgdata"])
def test_read_refuses_symlinks_and_special_files(host_volume: HostVolume, volume: Path, path: str) -> None:
    (volume / "link").symlink_to(volume.parent / "secret")
    (volume / "pgdata" / "folder").symlink_to(volume.parent)
    os.mkfifo(volume / "pgdata" / "pipe")
    with pytest.raises(DirectAccessError):
        host_volume.read(DATA / path)
    with pytest.raises(DirectAccessError):
        list(host_volume.read_chunks(DATA / path, 0))


def test_write_reuses_the_reserved_space(host_volume: HostVolume, volume: Path) -> None:
    room = volume / "pgdata.room"
    room.write_bytes(bytes(4096))
    inode = room.stat().st_ino
    host_volume.write(DATA / "pgdata.fence", "fenced\n", DATA / room.name)
    written = volume / "pgdata.fence"
    assert (written.read_text(), written.stat().st_ino, room.exists()) == ("fenced\n", inode, False)
    host_volume.write(DATA / "pgdata.fence", "rejoin\n", DATA / room.name)  # without such room as well
    assert written.read_text() == "rejoin\n"


@pytest.mark.parametrize("name", ["pgdata.room", "pgdata.fence", "pgdata.fence.new"])
def test_write_follows_no_symlink(host_volume: HostVolume, volume: Path, name: str) -> None:
    secret = volume.parent / "secret"
    (volume / name).symlink_to(secret)
    if name == "pgdata.room":
        with pytest.raises(DirectAccessError):
            host_volume.write(DATA / "pgdata.fence", "fenced\n", DATA / "pgdata.room")
    else:
        host_volume.write(DATA / "pgdata.fence", "fenced\n", DATA / "pgdata.room")
        assert (volume / "pgdata.fence").read_text() == "fenced\n"
    assert secret.read_text() == "of the machine"


def test_a_file_is_copied_into_a_folder_of_another_volume(host_volume: HostVolume, tmp_path: Path) -> None:
    other = HostVolume(str(tmp_path / "other"), DATA)
    Path(other.source).mkdir()
    host_volume.copy(DATA / "pgdata/pg_wal/1", other, DATA / "pgdata.lent")
    host_volume.copy(DATA / "pgdata/pg_wal/none", other, DATA / "pgdata.lent")
    lent = Path(other.source) / "pgdata.lent"
    assert [path.name for path in lent.iterdir()] == ["1"]
    assert (lent / "1").stat().st_size == 1_000_000
    assert lent.stat().st_mode & 0o777 == 0o700


def test_volume_is_identified_by_its_modification_time(host_volume: HostVolume, volume: Path) -> None:
    changed = datetime.fromtimestamp(volume.stat().st_mtime, UTC)
    assert host_volume.is_at(changed.isoformat())
    assert host_volume.is_at(f"{changed:%Y-%m-%dT%H:%M:%S.%f}999Z")
    assert not host_volume.is_at("2026-01-01T00:00:00Z")


def test_remote_volume_has_no_host_access(tmp_path: Path) -> None:
    mounts = [{"Source": str(tmp_path / "none"), "Destination": str(DATA)}]
    assert HostVolume.of({"Mounts": mounts}, DATA / "x") is None
    assert HostVolume.of({"Mounts": []}, DATA / "x") is None
