"""The target `--before COMMIT`: checks that a commit is there, and finds the first record that must not be replayed.

That is the commit itself, except for DROP DATABASE, which marks the database as invalid, deletes its row, waits for a
checkpoint and removes the files before it commits. A rollback undoes only the deletion of the row.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass, replace

from haop.backup.choice import Route, wal_run
from haop.backup.repository import Repository
from haop.errors import Refused
from haop.model.lsn import Lsn

_RECORD = re.compile(r"^rmgr: (\w+) .*?tx: +(\d+), lsn: (\w+/\w+), prev \S+ desc: (\S*)(.*)", re.MULTILINE)
_ROW = re.compile(r"\boff:? (\d+).*blkref #0: rel (\S+) blk (\d+)")
_COMMITS = ("Transaction COMMIT", "Transaction COMMIT_PREPARED")


@dataclass(frozen=True, slots=True)
class _Record:
    kind: str
    xid: str
    lsn: Lsn
    details: str

    @property
    def row(self) -> tuple[str, ...]:
        """The offset, the relation and the block of a heap record."""
        match = _ROW.search(self.details)
        return match.groups() if match else ()


@dataclass(frozen=True, slots=True)
class CommitReader:
    """Reads the archived WAL records of the transaction that `--before` names."""

    run_script: Callable[..., str]
    repository: Repository
    route: Route

    def first_effect(self, commit: Lsn, start: Lsn) -> Lsn:
        """Return the LSN of the first WAL record of a commit's transaction that a rollback would not undo.

        Returns `start` if that record is older.

        Raises:
            Refused: no commit begins at that position.
        """
        record = self._require_commit(commit)
        if "; sync" not in record.details:  # DROP DATABASE forces a synchronous commit, and few other commands do
            return commit
        own = self._records(start, commit, f"--xid {record.xid} --rmgr Heap --rmgr Database")
        if not any(each.kind == "Database DROP" for each in own):
            return commit
        if marks := [each.lsn for each in own if each.kind == "Heap INPLACE"]:
            return marks[0]
        deletion = own[0]
        if not deletion.row:
            return start
        # A transaction gets its ID with its first deletion, so the mark may have none. Before 15.4 there is no mark.
        _, relation, block = deletion.row
        of_block = self._records(start, deletion.lsn, f"--relation {relation} --block {block}")
        marks = [each.lsn for each in of_block if each.kind == "Heap INPLACE" and each.row == deletion.row]
        return max(marks, default=deletion.lsn)

    def _require_commit(self, lsn: Lsn) -> _Record:
        wal = wal_run(self.repository, self.route.history, lsn)
        found = _parse(self.run_script("records", str(lsn), str(lsn), "--limit 1", *wal.runs))
        hint = "copy the commit from: haop backup changes"
        if not found:
            problem = f"the archive has no readable WAL at {lsn}"
            hint += "; to look for damage: haop backup verify"
        elif found[0].lsn != lsn or found[0].kind not in _COMMITS:
            problem = f"no commit begins at {lsn}"
            hint += "; for any other position, use --to-lsn"
        else:
            return found[0]
        raise Refused(f"cannot restore {self.route.title}: {problem}", hint=hint)

    def _records(self, start: Lsn, end: Lsn, options: str) -> list[_Record]:
        wal = wal_run(self.repository, self.route.history, start)
        wal = replace(wal, segments=tuple(each for each in wal.segments if each[1] <= self.repository.number(end)))
        found = _parse(self.run_script("records", str(start), str(end), options, *wal.runs))
        return [each for each in found if each.lsn < end]


def _parse(text: str) -> list[_Record]:
    return [
        _Record(f"{manager} {action}", xid, Lsn.parse(lsn), details)
        for manager, xid, lsn, action, details in _RECORD.findall(text)
    ]
