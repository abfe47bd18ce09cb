"""The rows of `haop check`, and how they are judged from the servers' answers. Pure."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from enum import StrEnum
from typing import Self

from haop.agent import maintenance
from haop.model.finding import Finding
from haop.model.lsn import Lsn
from haop.model.text import counted

_MAX_NAMES = 8  # the most tables that one row lists


class Outcome(StrEnum):
    """The result of one check on one node."""

    OK = "ok"
    DIFFERENT = "different"
    NOT_COMPARED = "not compared"  # the check could not run
    SKIPPED = "skipped"  # there is nothing to compare


@dataclass(frozen=True, slots=True, kw_only=True)
class Check:
    """One check of one node."""

    check: str
    node: str
    outcome: Outcome
    evidence: str
    seconds: float | None = None  # if the duration matters
    hint: str | None = None


@dataclass(frozen=True, slots=True)
class Contents:
    """The contents of a table on one node."""

    rows: int
    checksum: str | None = None  # only with --contents; does not depend on the order of rows
    chunks: int = 0  # the rows of its TOAST table, which stores large values


@dataclass(frozen=True, slots=True)
class Unreadable:
    """The node has replayed the table but cannot read it: its files are damaged."""

    reason: str


@dataclass(frozen=True, slots=True)
class NotRead:
    """The node was not asked, or did not answer this time."""

    reason: str
    is_internal_error: bool = False  # a damaged value causes one, but so does a very large value


type Answer = Contents | Unreadable | NotRead


@dataclass(frozen=True, slots=True)
class TableName:
    """A relation that stores rows: a table, a partition or a materialized view."""

    schema: str
    name: str
    quoted: str  # quoted for SQL
    oid: int = 0  # stays the same when the table is renamed
    materialized: bool = False
    unlogged: bool = False
    calls_user_functions: bool = False  # an index or statistics of it call functions that no superuser owns
    toast: str | None = None  # the name of its TOAST table
    bytes: int = 0  # approximate size


@dataclass(frozen=True, slots=True, kw_only=True)
class Reading:
    """A table on every node at the same WAL position."""

    database: str
    table: TableName
    lsn: Lsn | None = None
    answers: Mapping[str, Answer]

    @property
    def title(self) -> str:
        return f"{self.table.quoted} of {self.database}"

    def nodes(self, kind: type[Answer]) -> list[str]:
        """The nodes that gave this kind of answer."""
        return sorted(node for node, answer in self.answers.items() if isinstance(answer, kind))

    def settled(self) -> Self:
        """The reading in which an internal error counts as damage, if another node has read the table."""
        damaged = {
            node: Unreadable(answer.reason)
            for node, answer in self.answers.items()
            if isinstance(answer, NotRead) and answer.is_internal_error and self.nodes(Contents)
        }
        return replace(self, answers={**self.answers, **damaged})

    def against(self, primary: str, standby: str) -> tuple[Outcome, str]:
        """Compare the standby with the primary."""
        if self.table.unlogged:
            return Outcome.SKIPPED, "unlogged: its rows are not replicated"
        on_standby, on_primary = (self.answers.get(node) or NotRead("not checked") for node in (standby, primary))
        match on_primary, on_standby:
            case Unreadable(), Unreadable(why):
                outcome, evidence = Outcome.DIFFERENT, f"cannot be read, nor on {primary}: {why}"
            case _, Unreadable(why):
                outcome, evidence = Outcome.DIFFERENT, f"cannot be read: {why}"
            case Unreadable(why), _:
                outcome, evidence = Outcome.DIFFERENT, f"cannot be read on {primary}: {why}"
            case (NotRead(why), _) | (_, NotRead(why)):
                outcome, evidence = Outcome.NOT_COMPARED, why
            case Contents(), Contents():
                outcome, evidence = _compared(primary, on_primary, on_standby)
        return outcome, evidence


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckReport:
    """The result of one run of `haop check`."""

    at: datetime
    primary: str
    checks: tuple[Check, ...]
    readings: tuple[Reading, ...] = ()
    findings: tuple[Finding, ...] = ()  # the findings of `haop status`

    @property
    def outcome(self) -> Outcome:
        """The worst outcome: a difference, then a check that could not run."""
        outcomes = {check.outcome for check in self.checks}
        return next((worst for worst in (Outcome.DIFFERENT, Outcome.NOT_COMPARED) if worst in outcomes), Outcome.OK)


@dataclass(frozen=True, slots=True, kw_only=True)
class RoleFacts:
    """The attributes and privileges of a role."""

    attributes: frozenset[str]  # LOGIN, REPLICATION, SUPERUSER, CREATEDB, CREATEROLE, BYPASSRLS
    member_of: tuple[str, ...]
    holds: tuple[str, ...]  # "owns table public.t of shop", "SELECT on table public.t of shop"
    connects_to: tuple[str, ...]  # databases


def judge_role(name: str, facts: RoleFacts | None, needs: Collection[str] = ()) -> tuple[str, ...]:
    """Excessive and missing rights of the replication role; empty if it can replicate and nothing else.

    `needs` are the databases to which it has to connect.

    >>> facts = RoleFacts(attributes=frozenset({"LOGIN", "REPLICATION", "CREATEDB"}), member_of=("pg_monitor",),
    ...                   holds=(), connects_to=("postgres",))
    >>> judge_role("replicator", facts)
    ('CREATEDB', 'member of pg_monitor', 'CONNECT on database postgres')
    """
    if facts is None:
        return (f"there is no role {name}",)
    expected = frozenset({"LOGIN", "REPLICATION"})
    connects_to = () if "SUPERUSER" in facts.attributes else facts.connects_to  # a superuser can connect anywhere
    rights = (
        *(f"lacks {attribute}" for attribute in sorted(expected - facts.attributes)),
        *sorted(facts.attributes - expected),
        *(f"member of {role}" for role in facts.member_of),
        *facts.holds,
        *(f"CONNECT on database {database}" for database in connects_to),
    )
    needed = {f"CONNECT on database {database}" for database in needs}
    # That grant keeps the role from being dropped. `connects_to` has a CONNECT that it does not need.
    needed |= {f"{grant} on database {maintenance.DATABASE}" for grant in ("TEMPORARY", "CONNECT, TEMPORARY")}
    return tuple(right for right in dict.fromkeys(rights) if right not in needed)


def judge_tables(
    check: str, primary: str, standbys: Collection[str], database: str, readings: Sequence[Reading]
) -> Iterator[Check]:
    """For each standby: a row for each difference, one for each reason not to compare, and one for all equal tables."""
    for node in standbys:
        if not readings:
            yield Check(check=check, node=node, outcome=Outcome.SKIPPED, evidence=f"{database}: no tables")
        equal: list[Reading] = []
        other: dict[tuple[Outcome, str], list[str]] = defaultdict(list)
        for reading in readings:
            outcome, why = reading.against(primary, node)
            if outcome is Outcome.OK:
                equal.append(reading)
            elif outcome is Outcome.DIFFERENT:
                evidence = f"{database}: {reading.table.quoted}: {why} (at {reading.lsn})"
                yield Check(check=check, node=node, outcome=outcome, evidence=evidence)
            else:
                other[outcome, why].append(reading.table.quoted)
        for (outcome, why), names in other.items():
            yield Check(check=check, node=node, outcome=outcome, evidence=f"{database}: {_listed(names)}: {why}")
        if equal:
            yield Check(check=check, node=node, outcome=Outcome.OK, evidence=f"{database}: {_summary(primary, equal)}")


def _compared(primary: str, on_primary: Contents, on_standby: Contents) -> tuple[Outcome, str]:
    if on_primary.rows != on_standby.rows:
        return Outcome.DIFFERENT, f"{counted(on_standby.rows, 'row')}, but {on_primary.rows} on {primary}"
    if on_primary != on_standby:
        return Outcome.DIFFERENT, f"{counted(on_standby.rows, 'row')} as on {primary}, but the contents differ"
    return Outcome.OK, ""


def _summary(primary: str, equal: Sequence[Reading]) -> str:
    contents = [answer for one in equal if isinstance(answer := one.answers[primary], Contents)]
    return f"{counted(len(equal), 'table')}, {counted(sum(one.rows for one in contents), 'row')} as on {primary}"


def _listed(names: Sequence[str]) -> str:
    more = f" and {len(names) - _MAX_NAMES} more" if len(names) > _MAX_NAMES else ""
    return ", ".join(names[:_MAX_NAMES]) + more
