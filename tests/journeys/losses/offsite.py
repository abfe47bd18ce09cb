"""The offsite store of a history, as its provider sees it: an S3 mock or OpenSSH, behind a `Line`."""

import secrets
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from tests.backup import store as s3
from tests.backup.sftp import new_key
from tests.journeys import stores
from tests.journeys.losses.line import Line
from tests.journeys.owner import Shell


class Bucket:
    def __init__(self, server: s3.Store, line: Line) -> None:
        self._server, self.line = server, line
        self.url = f"s3://{s3.BUCKET}/shop"
        self.variables = {
            "OFFSITE_ENDPOINT": f"http://{line.address}",
            "OFFSITE_REGION": "us-east-1",
            "OFFSITE_KEY_ID": s3.KEY_ID,
            "OFFSITE_KEY": s3.KEY,
        }

    def objects(self) -> dict[str, int]:
        """Return the size of each object by its name, the oldest first."""
        listed = sorted(self._server.bucket.objects.all(), key=lambda each: each.last_modified)
        return {each.key: each.size for each in listed}

    def remove(self, names: set[str]) -> None:
        """Remove objects with all their versions."""
        for version in self._server.bucket.object_versions.all():
            if version.key in names:
                version.delete()

    def replace_key(self) -> str:
        """Revoke the key, and return the new one."""
        self._server.key = secrets.token_hex(16)
        return self._server.key

    def restore_point(self) -> Callable[[], None]:
        """Return a function that undoes what is written and deleted from now on."""
        versions = self._server.bucket.object_versions
        before = {each.id for each in versions.all()}

        def take_back() -> None:
            for version in (each for each in versions.all() if each.id not in before):
                version.delete()

        return take_back


class SftpFolder:
    """Has the methods of `Bucket`."""

    def __init__(self, server: stores.Store, line: Line, folder: Path) -> None:
        self.line, self._folder, self._files = line, folder, folder / "store"
        self.url = f"sftp://{urlsplit(server.url).username}@{line.address}{self._files}/shop"
        self.variables = server.variables
        self._files.mkdir()

    def objects(self) -> dict[str, int]:
        """An upload gives a file the time of its source, so the order is by the time of the last status change."""
        listed = Shell(None, self._files).attempt("find", ".", "-type", "f", "-printf", "%C@ %s %P\n").stdout
        return {name: int(size) for _, size, name in sorted(map(str.split, listed.splitlines()))}

    def remove(self, names: set[str]) -> None:
        for name in names:
            (self._files / name).unlink(missing_ok=True)

    def replace_key(self) -> str:
        (key := self._folder / "user").unlink()
        new_key(key)
        return key.read_text()

    def restore_point(self) -> Callable[[], None]:
        before = shutil.copytree(self._files, self._folder / f"before-{secrets.token_hex(4)}")

        def take_back() -> None:
            shutil.rmtree(self._files)
            before.rename(self._files)

        return take_back


Offsite = Bucket | SftpFolder


@contextmanager
def running(kind: str, folder: Path, address: str) -> Iterator[Offsite]:
    """Start a store on loopback, which the hosts reach at `address`."""
    if kind == "s3":
        with s3.Store("127.0.0.1").running() as mock, Line(address, urlsplit(mock.url).port).running() as line:
            yield Bucket(mock, line)
    else:
        with stores.sftp(folder, "127.0.0.1") as server, Line(address, urlsplit(server.url).port).running() as line:
            yield SftpFolder(server, line, folder)
