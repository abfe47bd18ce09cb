"""The notifier's input: findings and events. With `[monitoring]` on one machine it reaches the container as JSON."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime
from typing import Self

from haop.core.project import Event
from haop.model.finding import Finding, Severity


@dataclass(frozen=True, slots=True, kw_only=True)
class Observation:
    """The cluster at one moment."""

    machine: str  # on which it was made
    hosts: Mapping[str, str] = field(default_factory=dict)  # over several hosts: that of each service
    findings: tuple[Finding, ...] = ()
    events: tuple[Event, ...] = ()  # the recent ones, oldest first
    primary: str | None = None
    source: str | None = None  # of a follower: the machine that takes the writes
    commits_wait: bool = False  # for a synchronous standby that is not connected
    complete: bool = False  # every check ran against the present primary, so a missing finding means a recovery
    application: str | None = None  # over several hosts: the name of an adopted application
    application_hosts: Sequence[str] = ()  # on which it ran at their last reports
    has_database: bool = True  # False: the findings are those of a machine's stacks.
    # The tracker adds these.
    unverified: tuple[Finding, ...] = ()  # earlier findings whose check has not run again
    failover_loss: str | None = None  # what a failover may have lost, until its incident is over
    reported_loss: str | None = None  # the commits that a finding has called lost; acknowledging ends only the finding

    def to_json(self) -> str:
        events = [{**asdict(replace(event, phases=None)), "at": event.at.isoformat()} for event in self.events]
        observed = replace(self, events=(), unverified=(), failover_loss=None, reported_loss=None)
        return json.dumps({**asdict(observed), "events": events})

    @classmethod
    def from_json(cls, text: str | bytes) -> Self:
        """The inverse of `to_json`.

        Raises:
            ValueError: it is none, or one of another version of haop.
        """
        try:
            values = json.loads(text)
            findings = (Finding(**{**each, "severity": Severity(each["severity"])}) for each in values["findings"])
            events = (Event(**{**each, "at": datetime.fromisoformat(each["at"])}) for each in values["events"])
            lists = {key: tuple(value) for key, value in values.items() if isinstance(value, list)}
            return cls(**{**values, **lists, "findings": tuple(findings), "events": tuple(events)})
        except (KeyError, TypeError) as error:
            raise ValueError("its answer is that of another version of haop") from error
