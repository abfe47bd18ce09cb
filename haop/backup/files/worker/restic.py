"""Runs restic, and reads its JSON."""

import json
import re
import socket
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any

from haop.application import disk_space
from haop.backup.files.protocol import CACHE, DUMPED_FILES, WORK, Snapshot
from haop.backup.files.worker.backend import Backend
from haop.errors import CommandFailed, HaopError
from haop.model.text import size
from haop.system import programs

FAILED, UNREAD_FILES, NO_REPOSITORY, _LOCKED, NO_KEY = 1, 3, 10, 11, 12  # exit codes
_LOCKED_BY_ANOTHER = "another machine has locked the snapshots; the lock of a lost machine expires in 30 minutes"
_RAISE_CAP = "raise it on Backblaze's page Caps & Alerts"
# restic would go on for 15 minutes. Its pauses double, so one of 20 s comes after about half a minute.
_LONG_RETRY = re.compile(r"returned error, retrying after (?:[2-5]\d(?:\.\d+)?s|\d+m[\d.]+s): (.*)")


@dataclass(slots=True)
class Output:
    """What a command of restic has printed."""

    code: int = 0
    documents: list[Any] = field(default_factory=list)
    lines: list[str] = field(default_factory=list)  # that are no JSON

    def of_type(self, kind: str) -> list[dict[str, Any]]:
        """Return the messages of one type."""
        return [each for each in self.documents if isinstance(each, dict) and each.get("message_type") == kind]

    @property
    def errors(self) -> list[str]:
        """The errors with single files or objects."""
        return [each.get("error", each).get("message", "").strip() for each in self.of_type("error")]

    @property
    def reason(self) -> str:
        """Why the command has failed."""
        fatal = [each["message"].removeprefix("Fatal: ").partition("\n")[0] for each in self.of_type("exit_error")]
        return "; ".join([*self.errors[:1], *self.lines[-1:], *fatal]) or f"restic ended with code {self.code}"


@dataclass(frozen=True, slots=True)
class Restic:
    """restic with one repository."""

    backend: Backend
    report: Callable[[str], None]

    def run(self, *arguments: str, accepted: Collection[int] = (), fills: Path | None = None) -> Output:
        """Run a command. It is interrupted before the disk of `fills` is full, which the database may share.

        Raises:
            HaopError: it has failed with an exit code that is not `accepted`.
        """
        output = self._attempt(arguments, fills)
        if output.code == _LOCKED:
            self._remove_stale_locks()
            output = self._attempt(arguments, fills)
        if output.code == _LOCKED:  # its holder may be pruning, and haop cannot know that its machine is off
            raise HaopError(_LOCKED_BY_ANOTHER)
        if output.code and output.code not in accepted:
            raise self.failure(output.reason)
        return output

    def back_up(self, *arguments: str) -> Output:
        """Store a snapshot, which may lack files that cannot be read. The first one creates the repository."""
        output = self.run("backup", *arguments, accepted=[UNREAD_FILES, NO_REPOSITORY], fills=self.backend.folder)
        if output.code == NO_REPOSITORY:
            self.run("init")
            output = self.run("backup", *arguments, accepted=[UNREAD_FILES], fills=self.backend.folder)
        return output

    def failure(self, reason: str) -> HaopError:
        """Return the error for a reason that restic has given. Backblaze enforces its caps by denying access."""
        if "cap exceeded" in reason:
            return HaopError(f"the offsite store has reached a cap; {_RAISE_CAP}: {reason}")
        # The answer to a HEAD request has no text that could name the cap.
        if "Access Denied" in reason and ".backblazeb2.com" in self.backend.environment["RESTIC_REPOSITORY"]:
            return HaopError(f"the offsite store refuses the key, or has reached a cap; if so, {_RAISE_CAP}: {reason}")
        return HaopError(reason)

    def snapshots(self) -> list[Snapshot]:
        """Return the snapshots, the oldest first; none if the repository does not exist."""
        output = self.run("snapshots", "--no-lock", accepted=[NO_REPOSITORY])
        listed = (entry for each in output.documents if isinstance(each, list) for entry in each)
        return sorted(map(_snapshot, listed), key=lambda each: each.began)

    def walk(self, snapshot: str, visit: Callable[[dict[str, Any]], None]) -> None:
        """Pass each entry of a snapshot to `visit`, depth-first. A million entries would not fit into memory."""

        def receive(line: str) -> None:
            if line.startswith("{") and (node := json.loads(line)).get("struct_type") == "node":
                visit(node)

        environment = {"RESTIC_CACHE_DIR": f"{WORK}/cache", **self.backend.environment}
        programs.watch(("restic", "--json", *self.backend.options, "ls", snapshot), receive, environment=environment)

    def remove_all_locks(self) -> None:
        """Remove the locks of all machines. A lost machine's lock would refuse snapshots or prunes for 30 minutes."""
        self.run("unlock", "--remove-all", accepted=[NO_REPOSITORY, NO_KEY])

    def _attempt(self, arguments: tuple[str, ...], fills: Path | None) -> Output:
        output = Output()

        def receive(line: str) -> None:
            try:
                document = json.loads(line) if line[0] in "[{" else None
            except ValueError:
                document = None
            if isinstance(document, dict) and document.get("message_type") == "status":
                _require_room(fills)
                done = document.get("bytes_done") or document.get("bytes_restored") or 0
                self.report(size(done))
            elif document is not None:
                output.documents.append(document)
            elif retry := _LONG_RETRY.search(line):
                raise self.failure(retry[1] if self.backend.folder else f"the offsite store fails: {retry[1]}")
            else:
                output.lines.append(line)

        environment = {
            "TMPDIR": WORK,
            "RESTIC_CACHE_DIR": CACHE if Path(CACHE).exists() else f"{WORK}/cache",
            "RESTIC_PROGRESS_FPS": "4",
            **self.backend.environment,
        }
        _require_room(fills)
        try:
            programs.watch(("restic", "--json", *self.backend.options, *arguments), receive, environment=environment)
        except CommandFailed as error:
            if not error.returncode:
                raise
            output.code = error.returncode
        return output

    def _remove_stale_locks(self) -> None:
        """Remove the locks of a job that was killed. This container is the only one of its cluster that writes.

        restic itself would ask whether the lock's process exists, but each container has the same process IDs.
        """
        self.run("unlock")
        locks = [each for each in self.run("list", "locks", "--no-lock").lines if re.fullmatch(r"[0-9a-f]{64}", each)]
        own = f'"hostname": "{socket.gethostname()}",'
        if locks and all(own in self.run("cat", "lock", "--no-lock", each).lines for each in locks):
            self.remove_all_locks()


def literal(path: str) -> str:
    r"""Return the pattern of restic that matches only this path.

    >>> print(literal("/a [1]/*"))
    /a \[1]/\*
    """
    return re.sub(r"[\\*?[]", r"\\\g<0>", path)


def as_listed(name: str) -> str:
    """Return a name as restic's JSON has it: with the replacement character for each byte that is no UTF-8."""
    return re.sub("[\udc80-\udcff]", "\ufffd", name)


def _require_room(folder: Path | None) -> None:
    if folder and min(disk_space.available(folder)) < 0:
        raise HaopError("the disk is nearly full, and the rest is left to the database and its WAL")


def _snapshot(entry: dict[str, Any]) -> Snapshot:
    summary = entry.get("summary") or {}
    began = datetime.fromisoformat(entry["time"]).timestamp()
    tags = dict(tag.partition("=")[::2] for tag in entry.get("tags") or ())
    return Snapshot(
        id=entry["id"],
        began=began,
        ended=datetime.fromisoformat(summary["backup_end"]).timestamp() if "backup_end" in summary else began,
        cluster_id=entry.get("hostname", ""),
        tags=tags,
        files=summary.get("total_files_processed", 0) + int(tags.get(DUMPED_FILES, 0)),
        bytes=summary.get("total_bytes_processed", 0),
    )
