"""Files of running and stopped containers: through Docker's archives, or directly in the volume's folder.

Docker packs a file in steps: it takes the size, writes the header, opens the file, and copies that many bytes. If the
file changes in between, Docker reports no error. The archive is empty or cut short, or has only the start of the new
content.
"""

import io
import json
import tarfile
from base64 import b64decode
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from itertools import chain
from pathlib import PurePosixPath
from typing import IO, Any, Protocol, TypeVar, cast

import docker
import requests
from docker.errors import create_api_error_from_http_exception
from requests import Response
from urllib3.exceptions import HTTPError, ReadTimeoutError

from haop.clients.docker import mounts
from haop.clients.docker.engine import run_inside, translate_errors
from haop.clients.docker.host_volume import DirectAccessError, HostVolume
from haop.errors import HaopError
from haop.system import files

# Replaces a file atomically, with the disk blocks of another file in the same folder.
_WRITE = 'umask 077; printf %s "$2" >"$3"; mv "$3" "$1"'

_CHUNK = 2**17
_ATTEMPTS = 8  # not a deadline: a file on a failing disk is cut short, too, and a failover must not wait for it

T = TypeVar("T")


class _ChangedError(HaopError):
    """An archive does not have the whole file or folder."""

    def __init__(self, service: str, path: PurePosixPath, why: object) -> None:
        hint = "try again; if the file does not change meanwhile, check its disk and Docker's log"
        super().__init__(f"cannot read {path} in {service}: {why}", hint=hint)


@dataclass(frozen=True, slots=True)
class _Archive:
    content: tarfile.TarFile  # a stream: it can be read once
    stat: Mapping[str, Any]  # of the path, from before it was packed


class Finder(Protocol):
    """The part of `Containers` that finds a service's container."""

    @property
    def client(self) -> docker.APIClient: ...

    def id(self, service: str) -> str: ...

    def cached_id(self, service: str) -> str | None: ...

    def inspect(self, service: str) -> dict[str, Any] | None: ...

    def require(self, service: str) -> None: ...


@dataclass(frozen=True, slots=True)
class VolumeCache:
    inspected: dict[str, dict[str, Any]] = field(default_factory=dict)  # by container ID: mounts never change
    verified: set[HostVolume] = field(default_factory=set)
    unmountable: dict[str, dict[str, Any]] = field(default_factory=dict)  # likewise; Docker cannot open their files


class ContainerFiles:
    def __init__(self, containers: Finder, cache: VolumeCache) -> None:
        self._containers = containers
        self._inspected, self._verified, self._unmountable = cache.inspected, cache.verified, cache.unmountable

    def read(self, service: str, path: PurePosixPath) -> bytes | None:
        """Return a file of a running or stopped container, including its volumes; None if it does not exist."""
        if volume := self.host_volume(service, path):
            with suppress(DirectAccessError):
                return volume.read(path)
        steady_size: int | None = None

        def attempt() -> bytes | None:
            nonlocal steady_size
            size_before, steady_size = steady_size, None
            with self._archive(service, path) as archive:
                if not archive:
                    return None
                file = archive.content.extractfile(member) if (member := _first(archive.content)).isfile() else None
                if not file:
                    return b""
                content = files.join_limited(iter(lambda: file.read(_CHUNK), b""), path)
            after = self._stat(service, path)
            if after and archive.stat["size"] == len(content) == after["size"]:
                steady_size = len(content)
                # A file that is rewritten in place, as the control file is, may have a new time at each attempt.
                if archive.stat["mtime"] == after["mtime"] or steady_size == size_before:
                    return content
            raise _ChangedError(service, path, "it changes while it is read")

        return _until_whole(attempt)

    def size(self, service: str, path: PurePosixPath) -> int | None:
        """Return the size of a file in bytes; None if it does not exist. Ten times as fast as reading it."""
        if volume := self.host_volume(service, path):
            with suppress(DirectAccessError):
                return volume.size(path)
        found = self._stat(service, path)
        return int(found["size"]) if found else None

    def modified(self, service: str, path: PurePosixPath) -> str | None:
        """Return the time of a file's last change, as Docker writes it; None if it does not exist."""
        found = self._stat(service, path)
        return str(found["mtime"]) if found else None

    def link(self, service: str, path: PurePosixPath) -> str | None:
        """Return the target of a symbolic link in a container; None if the path is no link."""
        found = self._stat(service, path)
        return found["linkTarget"] or None if found else None

    def links(self, service: str, folder: PurePosixPath) -> Mapping[str, str]:
        """Return the symbolic links in a folder of a container, with their targets. The folder must be small."""

        def targets(members: Iterator[tuple[tarfile.TarInfo, IO[bytes] | None]]) -> Mapping[str, str]:
            return {PurePosixPath(member.name).name: member.linkname for member, _ in members if member.issym()}

        return self.read_folder(service, folder, targets)

    def read_folder(
        self,
        service: str,
        folder: PurePosixPath,
        consume: Callable[[Iterator[tuple[tarfile.TarInfo, IO[bytes] | None]]], T],
    ) -> T:
        """Pass the entries below a folder, with the content of each file, to `consume`; none if it does not exist.

        If the archive is cut short, the iteration raises, and `consume` is called again with all entries.
        """

        def attempt() -> T:
            with self._archive(service, folder) as archive:
                return consume(_members(archive.content) if archive else iter(()))

        return _until_whole(attempt) if self._stat(service, folder) else consume(iter(()))

    def write(self, service: str, path: PurePosixPath, text: str, spare_file: PurePosixPath) -> bool:
        """Write a file in a running or stopped container; the user postgres can read it.

        Args:
            service: the name of the service.
            path: the path of the file.
            text: the new content.
            spare_file: a file in the same folder whose disk blocks may be used.

        Returns:
            Whether the file is flushed to disk.
        """
        with translate_errors(f"write {path} in {service}"):
            if volume := self.host_volume(service, path):
                with suppress(DirectAccessError):
                    volume.write(path, text, spare_file)
                    return True
            self._put(service, path, text, spare_file)
        return False

    def put(self, service: str, folder: PurePosixPath, archive: bytes | IO[bytes]) -> None:
        """Unpack a tar archive into a folder of a container. Only root may write there: links would be followed."""
        with translate_errors(f"write {folder} in {service}"):
            self._containers.client.put_archive(self._containers.id(service), str(folder), archive)

    def ensure(self, service: str, path: PurePosixPath, text: str) -> None:
        """Append a text to a file in a running or stopped container, unless the file contains it."""
        with translate_errors(f"write {path} in {service}"):
            if volume := self.host_volume(service, path):
                with suppress(DirectAccessError):
                    volume.ensure(path, text)
                    return
            content = (self.read(service, path) or b"").decode(errors="surrogateescape")
            if text not in content:
                complete = f"{content}\n{text}" if content and not content.endswith("\n") else f"{content}{text}"
                self._put(service, path, complete)

    def _put(self, service: str, path: PurePosixPath, text: str, spare_file: PurePosixPath | None = None) -> None:
        """Write through Docker. In a running container the folder's owner postgres writes, so links are harmless.

        Raises:
            HaopError: the path has a symbolic link, or the disk is full.
        """
        found = self._containers.inspect(service)
        if found and found["State"]["Status"] == "running":
            argv = (
                "sh",
                "-euc",
                _WRITE,
                "write",
                str(path),
                text,
                str(spare_file or path.with_name(f"{path.name}.new")),
            )
            done = run_inside(self._containers.client, self._containers.id(service), argv, user="postgres")
            if done.code:
                raise HaopError(f"cannot write {path} in {service}: {done.err.strip()}")
            return
        self.require_no_link(service, path, *([spare_file] if spare_file else []))
        files = {spare_file: "", path: text} if spare_file else {path: text}
        with self._reaching(service, path) as container:  # the search for links has shown whether Docker can mount
            self._containers.client.put_archive(container, str(path.parent), packed(files))

    def require_no_link(self, service: str, *paths: PurePosixPath) -> None:
        """Refuse symbolic links in a volume: Docker would follow them as the container's root.

        Raises:
            HaopError: one of the paths has a symbolic link.
        """
        found = self._containers.inspect(service)
        targets = [PurePosixPath(each["Destination"]) for each in found["Mounts"]] if found else []
        for part in {*paths, *chain.from_iterable(path.parents for path in paths)}:
            if any(target in part.parents for target in targets) and self.link(service, part):
                hint = "haop does not write through links; check who created it, and remove it"
                raise HaopError(f"{part} in {service} is a symbolic link", hint=hint)

    def host_volume(self, service: str, path: PurePosixPath) -> HostVolume | None:
        """Return the volume's folder on this machine that has this path; None if haop cannot access it directly."""
        container = self._containers.cached_id(service)
        if container and container not in self._inspected and (found := self._containers.inspect(service)):
            self._inspected[container] = found
        volume = HostVolume.of(self._inspected[container], path) if container in self._inspected else None
        if volume and volume not in self._verified:
            if not self._is_same(service, volume):
                return None
            self._verified.add(volume)
        return volume

    def _is_same(self, service: str, volume: HostVolume) -> bool:
        """Return whether that folder is the one that the container uses, also while the container is stopped.

        Docker mounts a volume with options (a device, NFS) only while a container uses it; otherwise its folder is
        empty. A volume of another driver may be anywhere.
        """
        if volume.volume:
            with translate_errors(f"inspect the volume {volume.volume}"):
                details = self._containers.client.inspect_volume(volume.volume)
            if details["Driver"] != "local" or details.get("Options"):
                return False
        mount = self._stat(service, volume.mount)
        return mount is not None and volume.is_at(mount["mtime"])

    def _stat(self, service: str, path: PurePosixPath) -> dict[str, Any] | None:
        """Return Docker's metadata of a file or folder in the container; None if it does not exist."""
        with translate_errors(f"read {path} in {service}"), self._reaching(service, path) as container:
            client = self._containers.client
            url = f"{client.base_url}/v{client.api_version}/containers/{container}/archive"
            answer = client.head(url, params={"path": str(path)}, timeout=client.timeout)
            if answer.status_code == HTTPStatus.NOT_FOUND:
                self._containers.require(service)
                return None
            if answer.ok:
                return _stat_of(answer)
        with self._archive(service, path) as archive:  # the answer to HEAD has no body, which would have the reason
            return {**archive.stat} if archive else None

    def read_chunks(self, service: str, path: PurePosixPath, offset: int) -> Generator[bytes]:
        """Yield the bytes of a file from an offset on; nothing if it does not exist. Docker sends only what is read.

        Raises:
            HaopError: a large file was cut short. It cannot be read again: the caller has its first bytes.
        """
        if volume := self.host_volume(service, path):
            with suppress(DirectAccessError):
                for chunk in volume.read_chunks(path, offset):
                    offset += len(chunk)
                    yield chunk
                return
        if (size := self.size(service, path)) is None:
            return
        if size <= _CHUNK:
            if rest := (self.read(service, path) or b"")[offset:]:
                yield rest
            return
        with self._archive(service, path) as archive:
            member = archive.content.next() if archive else None
            file = archive.content.extractfile(member) if archive and member and member.isfile() else None
            while file and offset and (skipped := file.read(min(offset, _CHUNK))):
                offset -= len(skipped)
            while file and (chunk := file.read(_CHUNK)):
                yield chunk

    def copy(self, service: str, paths: Sequence[PurePosixPath], to: str, folder: PurePosixPath) -> None:
        """Copy files into a folder of another container; creates the folder, and skips files that do not exist.

        The files keep their owner. They are streamed from one request to the other, so no file is fully in memory.
        """
        source, target = self.host_volume(service, paths[0]), self.host_volume(to, folder)
        if source and target:
            with suppress(DirectAccessError):
                for path in paths:
                    source.copy(path, target, folder)
                return
        with translate_errors(f"copy files from {service} to {to}"):
            self.require_no_link(to, folder)
            with self._reaching(to, folder) as container:
                put = partial(self._containers.client.put_archive, container, str(folder.parent))
                _until_whole(lambda: put(self._packed(service, paths, folder.name)))

    def _packed(self, service: str, paths: Sequence[PurePosixPath], folder: str) -> Generator[bytes]:
        """Yield a tar stream of a folder with these files, created while they are read. The folder gets their owner."""
        for path in paths:
            with self._archive(service, path) as archive:
                if archive:
                    yield from _repacked(archive.content, folder)
        yield bytes(tarfile.RECORDSIZE)

    @contextmanager
    def _archive(self, service: str, path: PurePosixPath) -> Iterator[_Archive | None]:
        """Yield a path of a container as Docker's tar stream; None if the path does not exist."""
        with translate_errors(f"read {path} in {service}"), ExitStack() as opened:
            answer = self._request_archive(opened.enter_context(self._reaching(service, path)), path)
            if answer.status_code == HTTPStatus.INTERNAL_SERVER_ERROR and self._avoid_other_mounts(service, path):
                answer.close()
                answer = self._request_archive(opened.enter_context(self._reaching(service, path)), path)
            with closing(answer):
                if answer.status_code == HTTPStatus.NOT_FOUND:
                    self._containers.require(service)
                    yield None
                    return
                if not answer.ok:
                    create_api_error_from_http_exception(requests.HTTPError(response=answer))
                try:
                    with tarfile.open(fileobj=cast("IO[bytes]", answer.raw), mode="r|", bufsize=_CHUNK) as content:
                        yield _Archive(content, _stat_of(answer))
                except tarfile.TarError as error:
                    raise _ChangedError(service, path, f"Docker's archive is incomplete ({error})") from error
                except ReadTimeoutError:
                    raise  # Docker does not answer
                except HTTPError as error:
                    hint = "check Docker: docker info"
                    raise HaopError(f"cannot read {path} in {service}: {error}", hint=hint) from error

    def _request_archive(self, container: str, path: PurePosixPath) -> Response:
        client = self._containers.client
        # Compression would cost more time than it saves: both ends are on this machine.
        return client.get(
            f"{client.base_url}/v{client.api_version}/containers/{container}/archive",
            params={"path": str(path)},
            headers={"Accept-Encoding": "identity"},
            stream=True,
            timeout=client.timeout,
        )

    def _avoid_other_mounts(self, service: str, path: PurePosixPath) -> bool:
        """Make `_reaching` leave out a container's other mounts. Return False if none of them can be at fault."""
        found = self._containers.inspect(service)
        own = mounts.holding(found, path) if found else None
        if not (found and own and mounts.binds(found).keys() - {own["Destination"]}):
            return False
        self._unmountable[found["Id"]] = found
        return True

    @contextmanager
    def _reaching(self, service: str, path: PurePosixPath) -> Iterator[str]:
        """Yield the ID of a container through which Docker gets to a path of the service.

        For each access Docker mounts all that the container has, also while it runs, and gives up if one mount fails.
        """
        container = self._containers.id(service)
        if (found := self._unmountable.get(container)) and (mount := mounts.holding(found, path)):
            with mounts.alone(self._containers.client, found["Image"], mount) as stand_in:
                yield stand_in
        else:
            yield container


def _until_whole[T](attempt: Callable[[], T]) -> T:
    for _ in range(_ATTEMPTS - 1):
        with suppress(_ChangedError):
            return attempt()
    return attempt()


def _stat_of(answer: Response) -> dict[str, Any]:
    return dict(json.loads(b64decode(answer.headers["X-Docker-Container-Path-Stat"])))


def _first(archive: tarfile.TarFile) -> tarfile.TarInfo:
    if not (member := archive.next()):
        raise tarfile.ReadError("it is empty")
    return member


def _members(archive: tarfile.TarFile) -> Iterator[tuple[tarfile.TarInfo, IO[bytes] | None]]:
    for member in archive:
        yield member, archive.extractfile(member) if member.isfile() else None
    # tarfile takes the end of the data between two members for the end of the archive. That is two empty blocks, of
    # which it has read the first.
    if archive.fileobj.read(tarfile.BLOCKSIZE) != bytes(tarfile.BLOCKSIZE):
        raise tarfile.ReadError("it has no end mark")


def packed(contents: Mapping[PurePosixPath, str]) -> bytes:
    """Return a tar archive with these files, all from one folder."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for path, text in contents.items():
            entry = tarfile.TarInfo(path.name)
            content = text.encode(errors="surrogateescape")
            entry.size, entry.mode = len(content), 0o644
            archive.addfile(entry, io.BytesIO(content))
    return packed.getvalue()


def _repacked(unpacked: tarfile.TarFile, folder: str) -> Generator[bytes]:
    member = unpacked.next()
    file = unpacked.extractfile(member) if member and member.isfile() else None
    if member and file:
        directory, entry = tarfile.TarInfo(folder), tarfile.TarInfo(f"{folder}/{PurePosixPath(member.name).name}")
        directory.type, directory.mode, entry.size, entry.mode = tarfile.DIRTYPE, 0o700, member.size, member.mode
        for each in (directory, entry):
            each.uid, each.gid = member.uid, member.gid
            yield each.tobuf()
        while chunk := file.read(_CHUNK):
            yield chunk
        yield bytes(-member.size % tarfile.BLOCKSIZE)
