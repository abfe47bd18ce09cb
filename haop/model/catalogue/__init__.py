"""Every code that haop reports: what it means, why it matters, its remedy, and whether it raises an alert.

The TOML files beside this module are the only place for that. `haop status`, `haop doctor`, the alert rules,
`haop explain` and the reference all read them. A rule that finds a problem adds only what it has observed: the message,
the node, and a hint with their names in it.
"""

import tomllib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any, Literal

from haop.model.finding import Finding, Severity
from haop.model.hint import Command

Needs = Literal["nothing", "status", "nodes", "roles", "primary", "replication"]


@dataclass(frozen=True, slots=True, kw_only=True)
class AlertRule:
    """The alert that a finding raises, if its node and severity match these regular expressions."""

    name: str
    node: str = ".*"
    severity: str = ".*"


@dataclass(frozen=True, slots=True, kw_only=True)
class Effect:
    """A selector of the findings with one code; with `node`, only of that node's findings."""

    code: str
    node: str | None = None

    def matches(self, finding: Finding) -> bool:
        return finding.code == self.code and self.node in {None, finding.node}


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """One finding. `meaning`, `action`, `remedy` and `notes` are Markdown, with links into the manual."""

    code: str
    title: str  # what is true while the finding is absent
    reason: str  # why haop looks for it; only `haop doctor` prints it
    severities: Sequence[Severity]
    meaning: str  # what is wrong, and what follows from it; with several severities, which one applies when
    summary: str = ""  # its line in the manual, if the first sentence of `meaning` cannot stand alone
    action: str = ""  # what haop has done about it; "nothing" only where an operator would expect more
    remedy: str
    notes: str = ""
    alerts: Sequence[AlertRule] = ()  # the first that matches; none: it raises no alert
    # Whether the application's writes fail although there is a primary; "on-primary": unless it names a standby.
    stops_writes: Literal["always", "on-primary"] | None = None
    blocks_switchover: bool | None = None  # None: if it names a node
    # What it does to other findings; see inhibition.py.
    hides: Sequence[Effect] = ()  # they are not reported: it must be as severe as they are, and raise an alert
    remedies: Sequence[str] = ()  # findings with these codes get its hint
    prevents: Sequence[Command] = ()  # they cannot help while it lasts, so hints that name them are left out
    unobservable: bool = False  # its node or service cannot be examined, so other findings vanish without a recovery
    worsens_to: Sequence[str] = ()  # if one of these takes its place, the problem has not ended
    covered_by: Sequence[str] = ()  # as an info it only repeats one of these
    # For a finding of `haop status` as a check of `haop doctor`: what must answer, and the only runtime that has it.
    needs: Needs = "status"
    runtime: str | None = None
    of_machine: bool = False  # `haop list` reports it for a whole machine, so it is no check of a project


@dataclass(frozen=True, slots=True, kw_only=True)
class Remark:
    """A reason for which `haop adopt` refuses a database, or a note in its plan."""

    code: str
    meaning: str
    remedy: str = ""
    only: Literal["dump", "in-place"] | None = None  # the kind of adoption that can have it
    brief: str = ""  # one row for the short plan; only for a note on a risk to data or to access


@dataclass(frozen=True, slots=True, kw_only=True)
class Topic:
    """A text of `haop explain` that is about no finding."""

    heading: str
    text: str
    summary: str = ""  # its line in the manual, if the first sentence of `text` cannot stand alone
    chapter: str | None = None  # None: "Other topics"

    @property
    def codes(self) -> list[str]:
        return [name.lower().replace(" ", "-") for name in self.heading.split(", ")]


@cache
def status_entries() -> Mapping[str, Entry]:
    """Return the catalogue's entries for the findings of `haop status`, by code."""
    return _entries("status")


@cache
def doctor_entries() -> Mapping[str, Entry]:
    """Return the catalogue's entries for the findings that only `haop doctor` prints, by code."""
    return _entries("doctor")


def find(code: str) -> Entry | None:
    """Return the catalogue's entry for a finding's code, or None if the code is unknown.

    The guard or the records of another version of haop may have unknown codes.
    """
    return status_entries().get(code) or doctor_entries().get(code)


def adoption_remarks(kind: Literal["refusals", "notes"]) -> Sequence[Remark]:
    """Return the catalogue's entries for the refusals or for the notes of `haop adopt`."""
    return [Remark(code=code, **values) for code, values in _read("adoption")[kind].items()]


def topics() -> Sequence[Topic]:
    """Return the texts of `haop explain` that are about no finding."""
    return [Topic(**values) for values in _read("topics")["topics"]]


def _entries(name: str) -> Mapping[str, Entry]:
    return {code: _entry(code, **values) for code, values in _read(name).items()}


def _entry(
    code: str,
    *,
    reason: str,
    severities: list[str],
    alerts: Sequence[Any] = (),
    hides: Sequence[Any] = (),
    **values: Any,
) -> Entry:
    return Entry(
        code=code,
        reason=" ".join(reason.split()),
        severities=[Severity(each) for each in severities],
        alerts=[AlertRule(**each) for each in alerts],
        hides=[Effect(**each) for each in hides],
        **values,
    )


def _read(name: str) -> dict[str, Any]:
    return tomllib.loads(Path(__file__).with_name(f"{name}.toml").read_text(encoding="utf-8"))
