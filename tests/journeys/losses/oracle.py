"""Judges a restore: either all that was promised is back, or haop has said what is not. Pure.

A statement of haop excuses only a loss that it names, and never what is known to have reached an undamaged store.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from tests.journeys.losses.ledger import Ledger, last_commit, rows_after

USUAL_DELAY_SECONDS = 90  # the manual's limit, for a "yes" without a time
_ROUNDING_SECONDS = 1
_ABOUT_FILES = re.compile(r"application's files|snapshot|was emptied|new mounts")
_ABOUT_DATABASE = re.compile(r"\b(store|offsite|recovery file|backups?|WAL|archive)\b")


@dataclass(frozen=True, kw_only=True)
class Promise:
    """What `haop doctor` and `haop status` have said before the loss."""

    at: float
    survives: bool
    why: str = ""
    next_step: str = ""
    rows_until: float = 0  # the time up to which the store is said to have the database
    files_until: float = 0
    warnings: Sequence[str] = ()

    @property
    def denies_files(self) -> bool:
        return not self.survives and bool(_ABOUT_FILES.search(self.why.partition(";")[0]))

    @property
    def denies_database(self) -> bool:
        said = f"{self.why.partition(';')[0]} {self.next_step}"
        return not (self.survives or self.denies_files) and bool(_ABOUT_DATABASE.search(said))


@dataclass(frozen=True, kw_only=True)
class Restored:
    """What the empty host has after the restore."""

    exit_code: int = 0
    refusals: Sequence[str] = ()  # the error of each attempt that has failed; a further one follows its hint
    remarks: Sequence[str] = ()  # the lines about what is missing
    rows: set[int] | None = None  # by a sequential scan; None without a database
    indexed_rows: set[int] | None = None  # by an index-only scan
    files: Mapping[str, str] = field(default_factory=dict)  # by MOUNT/NAME, as the application reads them
    fetched: frozenset[str] = frozenset()  # the contents of all uploads on the host, after the printed commands
    release: int = -1
    takes_writes: bool = False
    outputs: Mapping[str, str] = field(default_factory=dict)  # of the scripts of the ledger's facts

    @property
    def is_in_service(self) -> bool:
        """Whether the whole application runs, and its backups go on as before."""
        return self.takes_writes and not self.refusals


def promised_times(ledger: Ledger, promise: Promise) -> tuple[float, float]:
    """Return the times up to which the rows and the files must be back."""
    rows = promise.rows_until - _ROUNDING_SECONDS
    if not (promise.rows_until or promise.denies_database):
        rows = promise.at - USUAL_DELAY_SECONDS
    may_lack_files = not ledger.files_stored_until and (promise.denies_files or promise.denies_database)
    files = 0 if may_lack_files else promise.files_until
    return max(rows, ledger.rows_stored_until), max(files, ledger.files_stored_until)


def covers_everything(ledger: Ledger, promise: Promise) -> bool:
    """Return whether haop says yes, with times after the last commit, upload and deployment."""
    rows_until, files_until = promised_times(ledger, promise)
    last_file = max(*ledger.releases, *(each.at for each in ledger.uploads))
    return promise.survives and rows_until >= ledger.commits[-1] and files_until >= last_file


def violations(ledger: Ledger, promise: Promise, restored: Restored, *, is_final: bool) -> list[str]:
    """Return every broken promise. In the final restore all faults have ended, and nothing may be missing."""
    rows_until, files_until = promised_times(ledger, promise)
    found = []
    if is_final:
        if not covers_everything(ledger, promise):
            found.append(f"unprotected: the hints lead to no yes for the last write: {promise}")
        if promise.survives:
            rows_until = files_until = promise.at
    if restored.rows is None:
        if rows_until > 0 or not promise.denies_database:
            found.append(f"refused: {restored.refusals[-1]}")
        return found
    if restored.refusals and promise.survives:
        found.append(f"refused at first: {restored.refusals[0]}")
    found += _of_rows(ledger, restored, rows_until)
    found += _of_files(ledger, promise, restored, files_until, is_final=is_final)
    found += _of_application(ledger, restored, rows_until, files_until)
    for fact in ledger.facts:
        if fact.at <= files_until and restored.outputs.get(fact.script) != fact.output:
            found.append(f"other application: {fact.script} prints {restored.outputs.get(fact.script)!r}")
    if is_final and restored.exit_code:
        found.append(f"incomplete: the restore exits with {restored.exit_code}: {restored.remarks}")
    return found


def _of_rows(ledger: Ledger, restored: Restored, until: float) -> Iterator[str]:
    rows = restored.rows
    last, promised = last_commit(rows), sum(at <= until for at in ledger.commits) - 1
    if last < promised:
        yield f"lost rows: the commits {last + 1} to {promised} were promised"
    if last >= len(ledger.commits) or rows != rows_after(last):
        yield f"wrong rows: {len(rows ^ rows_after(last))} differ from those after commit {last}"
    if restored.indexed_rows != rows:
        yield f"wrong rows: an index-only scan finds {len(restored.indexed_rows)} of {len(rows)}"


def _of_files(ledger: Ledger, promise: Promise, restored: Restored, until: float, *, is_final: bool) -> Iterator[str]:
    if wrong := [each.path for each in ledger.uploads if restored.files.get(each.path, each.content) != each.content]:
        yield f"wrong files: {wrong}"
    lost = [each for each in ledger.uploads if each.at <= until and each.path not in restored.files]
    for mount in sorted({each.mount for each in lost}):
        own = [each for each in lost if each.mount == mount]
        wiped, others = [each for each in own if each.is_wiped], [each for each in own if not each.is_wiped]
        said = [promise.why, *promise.warnings, *restored.remarks]
        if wiped and not _names(mount, restored.remarks):
            yield f"lost files: the restore does not say that {mount} was emptied of {len(wiped)}"
        elif missed := [each for each in wiped if each.is_held and each.content not in restored.fetched]:
            yield f"lost files: the printed commands do not bring back {len(missed)} of the emptied {mount}"
        is_stored = is_final or any(each.at <= ledger.files_stored_until for each in others)
        if others and (is_stored or not _names(mount, [each for each in said if "was emptied" not in each])):
            yield f"lost files: {len(others)} of {mount}"


def _of_application(ledger: Ledger, restored: Restored, rows_until: float, files_until: float) -> Iterator[str]:
    promised = sum(at <= files_until for at in ledger.releases) - 1
    if restored.release < promised:
        yield f"old application: it has release {restored.release}, and {promised} was promised"
    # A deployment may change both, as with a new password.
    if ledger.releases[-1] <= min(rows_until, files_until) and not restored.takes_writes:
        yield "broken application: it cannot write"


def _names(mount: str, statements: Sequence[str]) -> bool:
    return any(re.search(rf"\b{mount}", each) for each in statements)
