"""Reads files of running and stopped containers as streams, and copies them into other containers."""

import tarfile
from collections.abc import Generator, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from http import HTTPStatus
from pathlib import PurePosixPath
from typing import IO, cast

from urllib3.exceptions import HTTPError

from haop.docker.contents import Contents
from haop.docker.engine import translated
from haop.docker.host_volume import OutOfReachError
from haop.errors import HaopError

_CHUNK = 2**17


def pieces(containers: Contents, service: str, path: PurePosixPath, offset: int) -> Generator[bytes, None, None]:
    """The bytes of a file from an offset on; nothing if the file does not exist. Docker sends only what is read."""
    if volume := containers.host_volume(service, path):
        with suppress(OutOfReachError):
            yield from volume.pieces(path, offset)
            return
    with _archive(containers, service, path) as archive:
        if not archive:
            return
        with tarfile.open(fileobj=archive, mode="r|", bufsize=_CHUNK) as unpacked:
            member = unpacked.next()
            file = unpacked.extractfile(member) if member and member.isfile() else None
            while file and offset and (skipped := file.read(min(offset, _CHUNK))):
                offset -= len(skipped)
            while file and (piece := file.read(_CHUNK)):
                yield piece


def copy(containers: Contents, service: str, paths: Sequence[PurePosixPath], to: str, folder: PurePosixPath) -> None:
    """Copy files into a folder of another container; creates the folder, and skips files that do not exist.

    The files keep their owner. They are streamed from one request to the other, so no file is fully in memory.
    """
    source, target = containers.host_volume(service, paths[0]), containers.host_volume(to, folder)
    if source and target:
        with suppress(OutOfReachError):
            for path in paths:
                source.copy(path, target, folder)
            return
    with translated(f"copy files from {service} to {to}"):
        containers.require_no_link(to, folder)
        stream = _packed(containers, service, paths, folder.name)
        containers.client.put_archive(containers.id(to), str(folder.parent), stream)


def _packed(
    containers: Contents, service: str, paths: Sequence[PurePosixPath], folder: str
) -> Generator[bytes, None, None]:
    """A tar stream of a folder with these files, created while they are read. The folder gets their owner."""
    for path in paths:
        with _archive(containers, service, path) as archive:
            if archive:
                with tarfile.open(fileobj=archive, mode="r|", bufsize=_CHUNK) as unpacked:
                    yield from _repacked(unpacked, folder)
    yield bytes(tarfile.RECORDSIZE)


def _repacked(unpacked: tarfile.TarFile, folder: str) -> Generator[bytes, None, None]:
    member = unpacked.next()
    file = unpacked.extractfile(member) if member and member.isfile() else None
    if member and file:
        place, entry = tarfile.TarInfo(folder), tarfile.TarInfo(f"{folder}/{PurePosixPath(member.name).name}")
        place.type, place.mode, entry.size, entry.mode = tarfile.DIRTYPE, 0o700, member.size, member.mode
        for each in (place, entry):
            each.uid, each.gid = member.uid, member.gid
            yield each.tobuf()
        while piece := file.read(_CHUNK):
            yield piece
        yield bytes(-member.size % tarfile.BLOCKSIZE)


@contextmanager
def _archive(containers: Contents, service: str, path: PurePosixPath) -> Iterator[IO[bytes] | None]:
    client = containers.client
    url = f"{client.base_url}/v{client.api_version}/containers/{containers.id(service)}/archive"
    with translated(f"read {path} in {service}"):
        # Compression would cost more time than it saves: both ends are on this machine.
        answer = client.get(
            url,
            params={"path": str(path)},
            headers={"Accept-Encoding": "identity"},
            stream=True,
            timeout=client.timeout,
        )
        with closing(answer):
            if answer.status_code == HTTPStatus.NOT_FOUND:
                yield None
                return
            answer.raise_for_status()
            try:
                yield cast("IO[bytes]", answer.raw)
            except (HTTPError, tarfile.TarError) as error:
                hint = "check Docker: docker info"
                raise HaopError(f"cannot read {path} in {service}: {error}", hint=hint) from error
