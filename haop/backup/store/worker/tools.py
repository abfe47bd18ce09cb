"""The programs beside rclone. They are several times faster than Python, and write what `backup.sh` reads."""

import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from haop.errors import HaopError


class NotFlushed(HaopError):
    """The kernel reports a lost write once, so a second attempt would pass."""

    exit_code = 74


def checksums(folder: Path, names: Sequence[str]) -> bytes:
    """Return what `cksum` prints for files of a folder. A file that cannot be read gets no line."""
    return subprocess.run(("cksum", *names), cwd=folder, capture_output=True, check=False).stdout


def checksum_of(stream: IO[bytes]) -> list[str]:
    """Return the checksum and the length of what a pipe gives."""
    return subprocess.run(("cksum",), stdin=stream, capture_output=True, text=True, check=False).stdout.split()


@contextmanager
def packed(folder: Path) -> Iterator[IO[bytes]]:
    """Yield a pipe with a backup's folder as a compressed archive. Raises `HaopError` unless it was whole."""
    argv = ("tar", "-C", folder.parent, "-cz", folder.name)
    with subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as tar:
        assert tar.stdout
        yield tar.stdout
    if tar.returncode:
        raise HaopError(f"backup {folder.name} cannot be read")


def unpack(archive: Path) -> None:
    """Unpack as much of an archive as can be read, into its folder."""
    subprocess.run(("tar", "-C", archive.parent, "-xzf", archive), stdin=subprocess.DEVNULL, check=False)


def flush(folder: Path) -> None:
    """Write a folder's file system to disk, which is faster than an fsync of each file."""
    done = subprocess.run(("sync", "-f", folder), capture_output=True, text=True, check=False)
    if not done.returncode:
        return
    if not subprocess.run(("sync", "-f", os.devnull), capture_output=True, check=False).returncode:
        raise NotFlushed(f"cannot flush {folder} to disk: {done.stderr.strip()}")
    os.sync()  # The program or the kernel lacks that option.
