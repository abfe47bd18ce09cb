"""Runs rclone. Paths are relative to the decrypted store, which is rclone's remote "closed"."""

import os
import subprocess
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import IO, Self

from haop.backup.store import remote
from haop.backup.store.failures import Cause, StoreFailed
from haop.backup.store.remote import Store
from haop.backup.store.rules import uploads
from haop.backup.store.rules.objects import Listed

DAMAGED = "damaged"
NO_FOLDER = 3  # rclone's exit code
# This keeps rclone from asking whether a folder is a file: SeaweedFS with versions says yes.
_NO_HEAD_OBJECT = "--s3-no-head-object"
_LARGE_BYTES = 200 * 2**20  # rclone uploads a larger file in parts.
_FROM_INPUT = ("--files-from-raw", "-")
# With its defaults, Go's garbage collector takes a sixth of a download's time.
_RARE_COLLECTIONS = {"GOGC": "400", "GOMEMLIMIT": "384MiB"}


@dataclass(frozen=True, slots=True)
class Rclone:
    """rclone with the access to one store. Each method raises `StoreFailed` if rclone fails."""

    store: Store
    variables: Mapping[str, str] = field(repr=False)
    list_attempts: int = 1
    stored_before: str = ""  # RFC 3339: later objects are not listed

    @classmethod
    def connect(cls, store: Store, *, key_file: Path, work: Path) -> Self:
        """Prepare the access, without a request to the store."""
        variables = remote.rclone_variables(store, key_file=key_file, known_hosts=work / "known_hosts")
        settings = {"CONFIG_CLOSED_TYPE": "crypt", "CONFIG_CLOSED_REMOTE": f"store:{store.path}/"}
        settings |= {"CONFIG_CLOSED_PASSWORD": remote.obscured(store.password), "LOW_LEVEL_RETRIES": "3"}
        settings["LOG_LEVEL"] = "NOTICE"  # Since 1.68 rclone logs its errors at this level.
        if store.sftp:
            settings |= {"CHECKERS": "2", "TRANSFERS": "2"}  # A storage box allows few connections.
            settings["INPLACE"] = "true"  # The next attempt replaces NAME.part; rclone's own names would stay forever.
        else:
            settings |= {"S3_CHUNK_SIZE": "32M", "S3_UPLOAD_CONCURRENCY": "2"}
            settings["S3_MAX_UPLOAD_PARTS"] = str(uploads.most_parts(store.endpoint))
        return cls(store, {**variables, "TZ": "UTC"}).configured(**settings)

    def configured(self, **settings: str) -> Self:
        """Return rclone with these variables, whose names lack "RCLONE_". An empty value removes its variable."""
        variables = {**self.variables, **{f"RCLONE_{name}": value for name, value in settings.items()}}
        return replace(self, variables={name: value for name, value in variables.items() if value})

    def run(
        self, *arguments: str, names: Iterable[str] = (), source: IO[bytes] | None = None, may_be_missing: bool = False
    ) -> bytes:
        """Run rclone, and return its output. Its input is `source`, or else has a line for each of the `names`."""
        lines = None if source else "".join(f"{name}\n" for name in names).encode()
        argv, environment = ("rclone", *arguments), {**os.environ, **self.variables}
        done = subprocess.run(argv, stdin=source, input=lines, env=environment, capture_output=True, check=False)
        if done.returncode and not (may_be_missing and done.returncode == NO_FOLDER):
            raise StoreFailed(done.stderr.decode(errors="replace"), done.returncode)
        return done.stdout

    def names(self, folder: str, *options: str) -> list[str]:
        """Return the names in a folder, which may not exist. Those of subfolders end with a slash."""
        return self._list(f"closed:{folder}", options)

    def encrypted_names(self, folder: str, *options: str) -> list[str]:
        """Return the names in a folder as the store has them."""
        return self._list(f"store:{self.store.path}/{folder}", options)

    def sizes(self, folder: str, *options: str) -> dict[str, int]:
        """Return the sizes of a folder's objects by their paths in it."""
        lines = self.names(folder, "--files-only", "--format=ps", "--separator= ", *options)
        return {name: int(size) for name, _, size in (line.rpartition(" ") for line in lines) if _is_number(size)}

    def objects(self, folder: str, *options: str, patterns: Sequence[str] = ()) -> list[Listed]:
        """Return a folder's objects with the times of their uploads; with `patterns`, only those that match one.

        rclone enters no folder that a filter excludes.
        """
        options += ("--files-only", "--disable=ListR", "--use-server-modtime", "--format=pst", "--separator= ")
        options += ("--min-age", self.stored_before) if self.stored_before else ()
        options += ("--include-from", "-") if patterns else ()
        rows = (line.rsplit(" ", 3) for line in self._list(f"closed:{folder}", options, patterns))
        return [Listed(row[0], int(row[1]), f"{row[2]}T{row[3]}") for row in rows if row[3:] and _is_number(row[1])]

    def read(self, path: str) -> str:
        """Return the text of a small object; "" if it is missing, and `DAMAGED` if it does not decrypt."""
        try:
            return self.run("cat", f"closed:{path}", may_be_missing=True).decode(errors="replace").rstrip("\n")
        except StoreFailed as error:
            if error.cause is Cause.DAMAGED:
                return DAMAGED
            raise

    @contextmanager
    def stream(self, path: str, errors: Path) -> Iterator[IO[bytes]]:
        """Yield a pipe with the content of an object. The file `errors` gets rclone's log."""
        (names := errors.with_suffix(".names")).write_text(f"{path}\n", encoding="utf-8")
        argv, environment = ("rclone", "cat", "closed:", "--files-from-raw", names), {**os.environ, **self.variables}
        with (
            errors.open("wb") as log,
            subprocess.Popen(
                argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log, env=environment
            ) as cat,
        ):
            assert cat.stdout
            yield cat.stdout
        if cat.returncode:
            raise StoreFailed(errors.read_text(encoding="utf-8", errors="replace"), cat.returncode)

    def download(self, folder: str, paths: Iterable[str], target: Path, *options: str) -> None:
        """Copy objects of a folder to the same paths below `target`. One that is missing is left out."""
        rclone = replace(self, variables={**self.variables, **_RARE_COLLECTIONS})
        rclone.run("copy", f"closed:{folder}", str(target), *_FROM_INPUT, *options, names=paths)

    def readable(self, paths: Iterable[str]) -> set[str]:
        """Read objects without keeping them, and return the paths of those that exist."""
        printed = self.run("hashsum", "crc32", "closed:", "--download", *_FROM_INPUT, names=paths)
        return {line.partition("  ")[2] for line in printed.decode(errors="replace").splitlines()}

    def upload(self, file: Path, path: str) -> None:
        """Store a file atomically under an unused path. With S3 that is one request: a retry could write it twice."""
        if self.store.sftp:
            self.run("copyto", "--ignore-times", str(file), f"closed:{path}.part")
            self.finish(path)
        else:
            options = ("--no-check-dest", "--s3-no-head", _NO_HEAD_OBJECT, "--low-level-retries=1")
            self.run("copyto", *options, str(file), f"closed:{path}")

    def upload_stream(self, source: IO[bytes], path: str, kibibytes: int) -> None:
        """Store what a pipe gives, which has about this size. `finish` has to follow."""
        # Only an upload in parts has the checksum that object lock requires, if its source is a pipe.
        parts = ("--s3-upload-cutoff=0", f"--s3-chunk-size={uploads.part_mebibytes(kibibytes, self.store.endpoint)}M")
        target = f"closed:{path}.part" if self.store.sftp else f"closed:{path}"
        self.run("rcat", _NO_HEAD_OBJECT, *parts, target, source=source)

    def finish(self, path: str) -> None:
        """Give an upload by SFTP its final name. S3 lists only whole objects."""
        if self.store.sftp:
            self.run("moveto", "--ignore-times", f"closed:{path}.part", f"closed:{path}")

    def upload_folder(self, source: Path, folder: str, *filters: str) -> None:
        """Upload the files of a folder that the store lacks, or has with another size."""
        if self.store.sftp:  # A killed `rclone copy` would leave a part of a file under its final name.
            options = ("--recursive", "--files-only", "--format=sp", "--separator= ", *filters)
            stored = set(self.names(folder, *options))
            for line in self._list(str(source), options):
                if line not in stored:
                    name = line.partition(" ")[2]
                    self.upload(source / name, f"{folder}/{name}")
            return
        # A repeated request may write an object twice. But without retries of its parts, a large file may never arrive.
        has_large = any(file.lstat().st_size > _LARGE_BYTES for file in source.rglob("*"))
        options = ("--size-only", "--use-server-modtime", "--s3-no-head", _NO_HEAD_OBJECT, "--transfers=1", *filters)
        self.run("copy", str(source), f"closed:{folder}", *options, f"--low-level-retries={3 if has_large else 1}")

    def delete_one(self, path: str) -> None:
        self.run("deletefile", f"closed:{path}")

    def delete(self, folder: str, paths: Sequence[str]) -> None:
        """Delete these objects of a folder, and no others."""
        assert paths, "an empty filter must never reach rclone"
        self.run("delete", f"closed:{folder}", _NO_HEAD_OBJECT, "--disable=ListR", *_FROM_INPUT, names=paths)

    def _list(self, place: str, options: Sequence[str], patterns: Sequence[str] = ()) -> list[str]:
        attempts = f"--low-level-retries={self.list_attempts}"
        printed = self.run("lsf", _NO_HEAD_OBJECT, attempts, *options, place, names=patterns, may_be_missing=True)
        return printed.decode(errors="replace").split("\n")[:-1]


def _is_number(text: str) -> bool:
    return text.removeprefix("-").isdecimal()
