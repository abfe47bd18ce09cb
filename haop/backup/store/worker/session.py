"""What the tasks of the service share while they write to one lineage."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from haop.backup.layout import PROVISIONAL
from haop.backup.repository import ORIGINAL_LINEAGE
from haop.backup.store.rules import lineages
from haop.backup.store.worker.folder import Folder
from haop.backup.store.worker.rclone import Rclone
from haop.backup.store.worker.settings import Settings
from haop.backup.store.worker.timers import Timers

# The names of the tasks are stored: `offsite.failed-NAME` has a task's last error.
CHOOSE_LINE, COPY_CHANGES, COPY_BACKUPS = "choose_line", "copy_changes", "copy_backups"
COPY_FORMER, COPY_CONFIGURATION = "copy_former", "copy_configuration"
TASKS = (CHOOSE_LINE, COPY_CHANGES, COPY_BACKUPS, COPY_FORMER, COPY_CONFIGURATION)
# The timers of the last entry in the journal, and of the last proof that the lineage's objects decrypt.
ANNOUNCED, SOUND = "announced", "sound"


@dataclass(kw_only=True)
class Session:
    settings: Settings
    rclone: Rclone
    folder: Folder  # that is uploaded
    work: Path  # an empty folder for temporary files
    timers: Timers
    lineage: str = ORIGINAL_LINEAGE
    is_lost: bool = False  # The lineage has another writer, or was deleted or overwritten. A new session has to follow.
    alarms: dict[str, threading.Event] = field(default_factory=lambda: {task: threading.Event() for task in TASKS})
    _locks: dict[Folder, threading.Lock] = field(default_factory=dict)

    @property
    def repository(self) -> Folder:
        """The folder whose reports `haop status` reads, also while a former history is uploaded."""
        return Folder(self.settings.repository)

    @property
    def prefix(self) -> str:
        return lineages.prefix_of(self.lineage)

    @property
    def role(self) -> str:
        """The role in the journal's entries, which tells a restore whether the lineage may be production's."""
        if self.folder.has(PROVISIONAL):
            return PROVISIONAL
        return "rehearsal" if self.settings.is_rehearsal else "production"

    def lock_of(self, history: Folder) -> threading.Lock:
        """Return the lock of the thread that uploads a history of `former/`. Its lineage must have one writer."""
        return self._locks.setdefault(history, threading.Lock())

    def wake(self, *tasks: str) -> None:
        """End the pauses of these tasks."""
        for task in tasks:
            self.alarms[task].set()

    def lose(self) -> None:
        self.is_lost = True
        self.wake(*TASKS)

    @contextmanager
    def temporary(self, content: bytes = b"") -> Iterator[Path]:
        """Yield a file of this thread with this content."""
        path = self.work / f"upload-{threading.get_ident()}"
        try:
            path.write_bytes(content)
            yield path
        finally:
            path.unlink(missing_ok=True)


class Idleness:
    """Tells when work can be skipped, because all that it reads is as at its last two successes.

    One success is not enough: the times of files may have whole seconds.
    """

    def __init__(self) -> None:
        self._last: tuple[object, object] = (None, None)

    def is_idle(self, inputs: object) -> bool:
        return self._last == (inputs, inputs)

    def succeeded(self, inputs: object) -> None:
        self._last = (self._last[1], inputs)

    def reset(self) -> None:
        self._last = (None, None)
