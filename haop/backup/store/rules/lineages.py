"""Each lineage of the store has one writer.

The first cluster writes to the top of the store, and each that was restored or upgraded to `lines/NAME/`. Each entry of
a lineage's journal has a new token, which the repository records in `offsite.line`. A cluster that finds another token
in the last entry, or that was restored, begins a new lineage.
"""

import re
import time
from collections.abc import Iterable
from typing import NamedTuple, Self

from haop.backup.repository import ORIGINAL_LINEAGE
from haop.backup.store.rules.journal import End

BEGUN, SPLIT = "begun", "split"  # A lineage has split if its cluster has left another one to a second writer.
_FOLDER = re.compile(r"\d{8}T\d{6}Z[0-9a-z-]*/")


class Claim(NamedTuple):
    """The content of `offsite.line`."""

    lineage: str = ORIGINAL_LINEAGE
    born: str = "0"  # seconds since 1970
    token: str = ""
    next_token: str = ""  # of an entry whose upload may have succeeded

    @classmethod
    def parse(cls, text: str) -> Self:
        return cls(*_words(text)[:4])

    def __str__(self) -> str:
        return " ".join(self)

    def is_taken(self, end: End) -> bool:
        """Return whether another cluster has written the lineage's last entry."""
        return bool(end.token) and end.token not in {self.token, self.next_token} and not end.lacks_own_last

    def predates(self, moment: int) -> bool:
        return self.born.isdecimal() and int(self.born) < moment


class Writer(NamedTuple):
    """The object `writer`, from the start of a lineage. Before format 10 it was rewritten in place of a journal."""

    lineage: str = ""
    born: str = ""
    alive: str = ""
    token: str = ""
    origin: str = ""

    @classmethod
    def parse(cls, text: str) -> Self:
        return cls(*_words(text)[:5])

    def __str__(self) -> str:
        return " ".join(self)


def origin_of_new_lineage(
    claim: Claim, end: End, *, restored: str | None, is_damaged: bool, is_upgraded: bool
) -> str | None:
    """Return `BEGUN` or `SPLIT` if the cluster needs a new lineage; None if it goes on in that of its claim.

    Args:
        claim: what the repository has recorded.
        end: of the journal of the claimed lineage.
        restored: the content of `offsite.restored`; None if the cluster was not restored.
        is_damaged: the lineage's objects were overwritten.
        is_upgraded: the top of the store belongs to a cluster from before or after a major upgrade.
    """
    if restored is not None:
        return SPLIT if SPLIT in restored.splitlines() else BEGUN
    if claim.is_taken(end) or is_damaged:
        return SPLIT if claim.token else BEGUN
    return BEGUN if is_upgraded and claim.lineage == ORIGINAL_LINEAGE else None


def new_name(born: int, token: str) -> str:
    return f"{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime(born))}-{token[:4]}"


def prefix_of(lineage: str) -> str:
    """Return the path of a lineage in the store, which is empty or ends with a slash."""
    return "" if lineage == ORIGINAL_LINEAGE else f"lines/{lineage}/"


def names(folders: Iterable[str]) -> list[str]:
    """Return the original lineage, and those among the names that rclone lists in `lines/`."""
    return [ORIGINAL_LINEAGE, *sorted({name[:-1] for name in folders if _FOLDER.fullmatch(name)})]


def recorded_names(text: str) -> list[str]:
    """Return the lineage with which each line of `offsite.line` or `offsite.expired` begins."""
    return [words[0] for words in map(_words, text.splitlines()) if words]


def _words(text: str) -> list[str]:
    """Return the words of the first line. The repository is untrusted, so no word can leave a folder."""
    return re.sub(r"[^0-9A-Za-z -]", "", text.partition("\n")[0]).split()
