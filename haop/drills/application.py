"""Figures of the application's pages during a drill, and why it recovered later than its database. Pure."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from itertools import pairwise

from haop.drills.ledger import Ledger, Page

# An application that recovers within so long after its database needs no explanation.
_LAG_SECONDS = 1.0
_CAUSES = {
    "it cannot resolve the host name of a node (DNS)": (
        "could not translate host name",
        "name or service not known",
        "getaddrinfo",
        "failed to resolve host",
    ),
    "its connection pool has no working connection": ("pooltimeout", "queuepool", "couldn't get a connection"),
    "its connections stay on a read-only node (25006)": ("25006", "read-only transaction", "read only sql"),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Application:
    """What users of the application saw. None: not measured, because it failed or no such page was requested."""

    reads: int
    failed_reads: int
    read_recovery_seconds: float | None
    writes: int
    failed_writes: int
    write_recovery_seconds: float | None
    longest_write_gap_seconds: float | None  # without a successful one; it may last until the end
    slowest_seconds: float
    cause: str | None  # why its writes recovered late; None: they did not

    @property
    def summary(self) -> str:
        """Its writes in a phrase, for the audit trail."""
        if not self.writes:
            return ""
        recovered = self.write_recovery_seconds
        return f"application writes {'not recovered' if recovered is None else f'recovered after {recovered:.2f} s'}"


def measure_pages(ledger: Ledger, *, database_seconds: float | None, old: Collection[str]) -> Application | None:
    """Figures of the pages; None if no page was requested.

    Args:
        ledger: the history of the drill.
        database_seconds: how long after the fault the database accepted writes again; None: it did not.
        old: addresses of the old primary, as host and port.
    """
    if not ledger.pages:
        return None
    fault_at = ledger.fault_at
    kinds = {write: [page for page in ledger.pages if page.write is write] for write in (False, True)}
    reads, writes = kinds[False], kinds[True]
    recovered = _recovery(writes, fault_at, quiet=not ledger.fails_over)
    return Application(
        reads=len(reads),
        failed_reads=sum(not page.served for page in reads),
        read_recovery_seconds=_recovery(reads, fault_at, quiet=True),
        writes=len(writes),
        failed_writes=sum(not page.served for page in writes),
        write_recovery_seconds=recovered,
        longest_write_gap_seconds=_longest_gap(writes, ledger.ended_at),
        slowest_seconds=max(page.ended - page.begun for page in ledger.pages),
        cause=_cause(ledger, fault_at=fault_at, recovered=recovered, database=database_seconds, old=old)
        if writes
        else None,
    )


def _recovery(pages: Sequence[Page], fault_at: float, *, quiet: bool) -> float | None:
    """Seconds until the first successful page after the last failed one; if none failed and `quiet`, 0.0."""
    after = [page for page in pages if page.ended >= fault_at]
    failed = [page.begun for page in after if not page.served]
    if not failed and quiet:
        return 0.0 if after else None
    since = max(failed, default=fault_at)
    return min((page.ended - fault_at for page in after if page.served and page.begun > since), default=None)


def _longest_gap(pages: Sequence[Page], ended_at: float) -> float | None:
    ended = sorted(page.ended for page in pages if page.served)
    return max(later - earlier for earlier, later in pairwise([*ended, max(ended_at, ended[-1])])) if ended else None


def _cause(
    ledger: Ledger, *, fault_at: float, recovered: float | None, database: float | None, old: Collection[str]
) -> str | None:
    if database is None or (recovered is not None and recovered - database <= _LAG_SECONDS):
        return None
    since = fault_at + database
    if any(target.address in old for target in ledger.write_targets if target.at > since):
        return "its connections stay on the old primary, which is read-only (25006)"
    late = (page for page in ledger.pages if page.write and not page.served and page.ended > since)
    errors = " ".join(page.error.lower() for page in late)
    return next((cause for cause, signs in _CAUSES.items() if any(sign in errors for sign in signs)), "unknown")
