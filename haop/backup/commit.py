"""The position of a commit, as `haop backup changes` prints it and `--before` takes it. Pure."""

from dataclasses import dataclass

from haop.model.lsn import Lsn


@dataclass(frozen=True, slots=True)
class Commit:
    """Where a commit record begins. After a restore, two histories can have WAL at one LSN: the timeline says which."""

    lsn: Lsn
    timeline: int | None = None

    def __str__(self) -> str:
        return f"{self.lsn}@{self.timeline}" if self.timeline else str(self.lsn)
