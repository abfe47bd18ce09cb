"""Files that change while Docker packs them. The broken archives have the shapes that Docker 20.10 sends then."""

import io
import json
import tarfile
from base64 import b64encode
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from types import SimpleNamespace

import pytest
import requests

from haop.clients.docker.files import ContainerFiles, VolumeCache
from haop.clients.docker.host_volume import DirectAccessError
from haop.core.runtimes import kept_wal
from haop.core.runtimes.compose.fence import ContainerFence
from haop.errors import HaopError

PATH = PurePosixPath("/volume/file")
SEGMENT = bytes(2**18)


def tar(contents: dict[str, bytes | str]) -> bytes:
    """Bytes are a file, a text is the target of a link. As Docker's, it ends with two empty blocks."""
    blocks = b""
    for name, content in contents.items():
        entry = tarfile.TarInfo(name)
        if isinstance(content, str):
            entry.type, entry.linkname = tarfile.SYMTYPE, content
            blocks += entry.tobuf()
        else:
            entry.size = len(content)
            blocks += entry.tobuf() + content + bytes(-len(content) % 512)
    return blocks + bytes(1024)


@dataclass
class Version:
    """The size that Docker finds, and the archive that it then sends. After that the file has the next version."""

    size: int
    archive: bytes


def whole(content: bytes) -> Version:
    return Version(len(content), tar({"file": content}))


class Docker:
    """The client and the finder of containers. The last version stays; None: the file is gone."""

    base_url, api_version, timeout = "", "", 1

    def __init__(self, *versions: Version | None) -> None:
        self.versions, self.client, self.received = [*versions], self, b""
        self.files = ContainerFiles(self, VolumeCache())

    def id(self, service):
        return service

    def cached_id(self, service):
        return None

    def inspect(self, service):
        return None

    def require(self, service):
        pass

    def head(self, *_, **__):
        answer, version = requests.Response(), self.versions[0]
        answer.status_code, answer.raw = (200, io.BytesIO(version.archive)) if version else (404, io.BytesIO())
        stat = {"size": version and version.size, "mtime": str(len(self.versions))}
        answer.headers["X-Docker-Container-Path-Stat"] = b64encode(json.dumps(stat).encode()).decode()
        return answer

    def get(self, *_, **__):
        answer = self.head()
        self.versions = self.versions[1:] or self.versions
        return answer

    def put_archive(self, container, folder, stream):
        self.received = b"".join(stream)


SHRUNK = Version(15, tar({"file": b"fenced\n" + bytes(8)})[:519])
CHANGES = {
    "replaced by a shorter one": (SHRUNK, b"fenced\n"),
    "replaced by a longer one": (whole(b"rebuild"), b"rebuild fenced\n"),
    "removed after its header": (Version(15, SHRUNK.archive[:512]), None),
    "removed before its header": (Version(15, tar({})), None),
}


@pytest.mark.parametrize(("first", "content"), CHANGES.values(), ids=CHANGES)
def test_file_that_changes_is_read_again(first: Version, content: bytes | None) -> None:
    then = whole(content) if content else None
    assert Docker(first, then).files.read("db1", PATH) == content
    assert b"".join(Docker(first, then).files.read_chunks("db1", PATH, 2)) == (content or b"")[2:]


def test_marker_that_is_removed_while_it_is_read_does_not_fence() -> None:
    assert ContainerFence(Docker(SHRUNK, None), PurePosixPath("/volume/data"), ["db1"]).read_marker("db1") == ""


def test_file_that_is_rewritten_in_place_all_the_time_is_read() -> None:
    assert Docker(*[whole(b"control")] * 100).files.read("db1", PATH) == b"control"


def test_file_that_is_never_whole_is_an_error() -> None:
    with pytest.raises(HaopError, match="cannot read /volume/file in db1: "):
        Docker(SHRUNK).files.read("db1", PATH)


def test_large_file_that_is_cut_short_is_an_error() -> None:
    with pytest.raises(HaopError, match="cannot read /volume/file in db1: "):
        b"".join(Docker(Version(len(SEGMENT), whole(SEGMENT).archive[:200_000])).files.read_chunks("db1", PATH, 0))


def test_docker_goes_on_where_direct_access_has_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    def first_bytes(*_):
        yield b"fen"
        raise DirectAccessError

    def failing(*_):
        raise DirectAccessError

    volume = SimpleNamespace(read_chunks=first_bytes, size=failing, read=failing)
    monkeypatch.setattr(ContainerFiles, "host_volume", lambda *_: volume)
    assert b"".join(Docker(whole(b"fenced\n")).files.read_chunks("db1", PATH, 0)) == b"fenced\n"


def test_copy_that_is_cut_short_is_repeated() -> None:
    docker = Docker(SHRUNK, whole(b"fenced\n"))
    docker.files.copy("db1", [PATH], "db2", PurePosixPath("/volume/lent"))
    with tarfile.open(fileobj=io.BytesIO(docker.received)) as received:
        assert received.extractfile("lent/file").read() == b"fenced\n"


def test_links_of_a_folder_that_is_cut_short_are_read_again() -> None:
    links = tar({"spaces/1": "/one", "spaces/2": "/two"})
    assert Docker(Version(0, links[:512]), Version(0, links)).files.links("db1", PATH) == {"1": "/one", "2": "/two"}


@pytest.mark.parametrize("length", [1000, 512 + len(SEGMENT)], ids=["in a segment", "between two segments"])
def test_kept_wal_that_is_cut_short_is_read_again(tmp_path: Path, length: int) -> None:
    kept = tar({"discarded/kept/1": SEGMENT, "discarded/kept/2": SEGMENT})
    docker = Docker(Version(0, kept[:length]), Version(0, kept))
    assert kept_wal.collect_from_container(docker, "db1", PATH, tmp_path / "partial") == ["kept"]
    assert {file.name: file.read_bytes() for file in (tmp_path / "partial/kept").iterdir()} == {
        "1": SEGMENT,
        "2": SEGMENT,
    }


def test_full_disk_is_named_although_the_answer_to_head_has_no_reason():
    def failure(body):
        answer = requests.Response()
        answer.status_code, answer.raw = 500, io.BytesIO(body)
        return lambda *_, **__: answer

    docker = Docker()
    docker.head, docker.get = failure(b""), failure(b'{"message": "mkdir merged: no space left on device"}')
    with pytest.raises(HaopError, match="in db1: mkdir merged: no space left on device") as raised:
        docker.files.size("db1", PurePosixPath("/file"))
    assert raised.value.hint.startswith("make room")
