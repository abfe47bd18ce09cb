"""The position of a commit, as `haop backup changes` prints it and `--before` and `haop undo` take it. Pure."""

import re
from dataclasses import dataclass
from typing import Self

from haop.backup.repository import History, Repository, local_time
from haop.errors import Refused
from haop.model.lsn import Lsn


@dataclass(frozen=True, slots=True)
class Commit:
    """The LSN at which a commit record begins.

    After a restore, two histories can have WAL at one LSN: the timeline says which.
    """

    lsn: Lsn
    timeline: int | None = None

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read `LSN` or `LSN@TIMELINE`. Raises `ValueError` for any other text.

        >>> print(Commit.parse("0/07a3f120@2"))
        0/7A3F120@2
        """
        if not (match := re.fullmatch(r"([^@]+)(?:@([1-9][0-9]{0,9}))?", text.strip())):
            raise ValueError(f"not a commit: {text!r}")
        return cls(Lsn.parse(match[1]), int(match[2]) if match[2] else None)

    def __str__(self) -> str:
        return f"{self.lsn}@{self.timeline}" if self.timeline else str(self.lsn)


@dataclass(frozen=True, slots=True)
class CommitRange:
    """The commits from `first` to `last`, both included, as `haop undo` takes them."""

    first: Commit
    last: Commit

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read `COMMIT` or `FIRST..LAST`. Raises `ValueError` for any other text.

        >>> print(CommitRange.parse("0/7a3f120..0/7B90D48@2"), CommitRange.parse("0/7A3F120..0/7A3F120"))
        0/7A3F120..0/7B90D48@2 0/7A3F120
        """
        first, dots, last = text.partition("..")
        return cls(Commit.parse(first), Commit.parse(last if dots else first))

    def __str__(self) -> str:
        return str(self.first) if self.first == self.last else f"{self.first}..{self.last}"


class Histories:
    """The current history of a repository, and those that restores have abandoned."""

    def __init__(self, repository: Repository) -> None:
        self._repository = repository
        self._descriptions = {repository.history: "the current history"}
        for restore in reversed(repository.restores):
            description = f"undone by the restore of {local_time(restore.at)}"
            self._descriptions.setdefault(repository.history_of(restore.left), description)

    def commit(self, lsn: Lsn, timeline: int) -> Commit:
        """Return the commit at an LSN, with its timeline only if the LSN alone would be ambiguous."""
        if len(self._descriptions) == 1 or len(self._by_timeline(lsn)) == 1:
            return Commit(lsn)
        return Commit(lsn, timeline)

    def containing(self, commit: Commit) -> History | None:
        """Return the timeline history that contains a commit; None if no history has WAL at its position.

        Raises:
            Refused: the timeline is missing or wrong; the hint has the choices.
        """
        found = self._by_timeline(commit.lsn)
        if not found or (commit.timeline is None and len(found) == 1):
            return next(iter(found.values()), None)
        problem = f"{commit} is ambiguous: after a restore, {len(found)} histories have WAL at that position"
        if commit.timeline:
            named = self._repository.histories.get(commit.timeline, History(commit.timeline))
            if history := found.get(named.timeline_at(commit.lsn)):
                return history
            problem = f"timeline {commit.timeline} has no WAL at {commit.lsn} that can be restored"
        choices = (
            f"--before {Commit(commit.lsn, timeline)} ({self._descriptions[each]})" for timeline, each in found.items()
        )
        raise Refused(problem, hint=f"repeat the command with {' or '.join(choices)}")

    def _by_timeline(self, lsn: Lsn) -> dict[int, History]:
        """Return the timelines that have the segment of a position, each with the newest history that contains it."""
        segments, number = self._repository.segments, self._repository.number(lsn)
        found: dict[int, History] = {}
        for history in self._descriptions:
            timeline = history.timeline_at(lsn)
            # A timeline begins with a copy of its parent's last segment, and the archive may have only one of them.
            if (timeline, number) in segments or (
                (history.timeline_of(number, self._repository.segment_bytes), number) in segments
            ):
                found.setdefault(timeline, history)
        return found
