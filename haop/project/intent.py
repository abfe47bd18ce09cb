"""The record of what haop is about to do to a primary: written before it is done, removed once redundancy is back.

One that is still there belongs to a haop that was killed: `haop up` and `haop drill heal` complete or undo it.
"""

import json
from dataclasses import asdict, dataclass, fields

from haop.project import Project
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK

_RECORD = "open.json"
_UNKNOWN = "unknown"
ALERT = "drill alert"  # how the action of such a drill begins


@dataclass(frozen=True, slots=True, kw_only=True)
class Intent:
    """What was begun."""

    action: str  # "drill failover kill", "switchover"
    node: str  # the primary that it is done to
    at: str  # ISO 8601, UTC
    fault: str | None = None  # what a drill breaks it with; None while nothing is broken

    @property
    def summary(self) -> str:
        """What was begun, in a phrase."""
        if self.node == _UNKNOWN:
            return self.action
        done_to = "" if self.action.startswith(ALERT) else f" of {self.node}"  # that drill may break another one
        when = self.at.replace("T", " ").partition(".")[0]
        return f"{self.action}{done_to}, started at {when}" + (" UTC" if when != self.at else "")

    @property
    def remedy(self) -> str:
        """The command that completes or undoes it."""
        return "haop drill heal" if self.is_drill else "haop up"

    @property
    def is_drill(self) -> bool:
        """Whether haop itself breaks something, to see what happens."""
        return self.action.startswith("drill")


def begin(project: Project, action: str, node: str) -> Intent:
    """Write down, before anything is changed, what is going to be done to which primary."""
    intent = Intent(action=action, node=node, at=SYSTEM_CLOCK.now().isoformat(timespec="milliseconds"))
    write(project, intent)
    return intent


def write(project: Project, intent: Intent) -> None:
    """Write the record, whole or not at all."""
    state_file.write(project.state / _RECORD, json.dumps(asdict(intent)))


def reserve(project: Project) -> None:
    """Keep room for a record, for a day on which the disk is full.

    Raises:
        OSError: there is none.
    """
    state_file.reserve(project.state / _RECORD)


def read(project: Project) -> Intent | None:
    """What was begun and is neither complete nor undone, if anything."""
    try:
        document = json.loads((project.state / _RECORD).read_text(encoding="utf-8"))
        intent = Intent(**{each.name: document[each.name] for each in fields(Intent) if each.name in document})
        if all(isinstance(value, str) for value in (intent.action, intent.node, intent.at)):
            return intent
    except FileNotFoundError:
        return None
    except (ValueError, TypeError):
        pass
    return Intent(action=f"an unknown command, whose record {_RECORD} is damaged", node=_UNKNOWN, at=_UNKNOWN)


def drill(project: Project) -> str | None:
    """The drill in progress, if any: when it began."""
    begun = read(project)
    return begun.at if begun and begun.is_drill else None


def clear(project: Project) -> None:
    """It is complete, or undone."""
    (project.state / _RECORD).unlink(missing_ok=True)
