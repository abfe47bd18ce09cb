"""The record of a major upgrade, `.haop/upgrade.json`: from the stop of the old primary until `--finish`.

That of a minor upgrade, `.haop/upgrade-minor.json`, lists the collations whose indexes are still to be rebuilt.
"""

import json
from dataclasses import asdict, dataclass, replace
from enum import StrEnum
from pathlib import Path

from haop.errors import Refused
from haop.project import Project
from haop.system import state_file

MINOR_REMEDY = "complete the upgrade: haop up; haop upgrade"


class Phase(StrEnum):
    """How far an upgrade has come. Each phase is recorded before its first change."""

    SWITCHING = "switching"  # the old nodes stop; the new version has not run yet
    STARTING = "starting"  # the new primary has its data, and may have accepted writes
    SERVING = "serving"  # standbys, statistics, extensions or the first backup may be missing
    DONE = "done"  # also after a return; the other version's data are kept
    RETURNING = "returning"  # to the old version
    FINISHING = "finishing"  # the kept data are being deleted


@dataclass(frozen=True, slots=True)
class Programs:
    """The keys of `haop.toml` that choose PostgreSQL's programs."""

    postgres: int
    image: str | None = None
    bindir: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """An upgrade that has begun."""

    phase: Phase
    before: Programs
    after: Programs
    primary: str
    by_dump: bool
    update_extensions: bool
    started_at: str | None = None  # ISO 8601: the new version may have writes since then
    counters: str = ""  # identifies the statistics that have counted these writes
    has_returned: bool = False

    @property
    def is_switching(self) -> bool:
        """Whether nodes may have no data, or those of another version than `haop.toml` names."""
        return self.phase in {Phase.SWITCHING, Phase.STARTING, Phase.RETURNING}

    @property
    def is_settled(self) -> bool:
        """Whether only the deletion of the other version's data is left."""
        return self.phase in {Phase.DONE, Phase.FINISHING}

    @property
    def unused(self) -> Programs:
        """The version whose data are set aside."""
        return self.after if self.has_returned else self.before

    @property
    def summary(self) -> str:
        if self.phase is Phase.RETURNING:
            return f"the return from PostgreSQL {self.after.postgres} to {self.before.postgres}"
        return f"the upgrade from PostgreSQL {self.before.postgres} to {self.after.postgres}"

    @property
    def remedy(self) -> str:
        """The commands that end an interrupted upgrade."""
        if self.phase is Phase.RETURNING:
            return "complete it: haop upgrade --back"
        onward = f"haop upgrade --to {self.after.postgres}{' --by-dump' if self.by_dump else ''}"
        return f"complete it: {onward}; or return to {self.before.postgres}: haop upgrade --back"


def read(project: Project) -> Record | None:
    """The upgrade that is not finished; None if there is none.

    Raises:
        Refused: the record is damaged.
    """
    try:
        values = json.loads(_file(project).read_text(encoding="utf-8"))
        parsed = {"phase": Phase(values["phase"]), **{key: Programs(**values[key]) for key in ("before", "after")}}
        return Record(**{**values, **parsed})
    except FileNotFoundError:
        return None
    except (ValueError, TypeError, KeyError) as error:
        hint = "if `haop status` shows a primary, delete the file; the folders postgres-VERSION of the nodes then stay"
        raise Refused(f"{_file(project)} is damaged", hint=hint) from error


def write(project: Project, record: Record, phase: Phase) -> Record:
    """Record the phase, durably."""
    record = replace(record, phase=phase)
    state_file.replace(_file(project), json.dumps(asdict(record)))
    return record


def clear(project: Project) -> None:
    _file(project).unlink(missing_ok=True)


def require_not_switching(project: Project) -> None:
    """Refuse to start or promote nodes in the middle of an upgrade.

    Raises:
        Refused: names the commands that end it.
    """
    if (record := read(project)) and record.is_switching:
        raise Refused(f"{record.summary} was interrupted", hint=record.remedy)


def read_minor(project: Project) -> set[tuple[str, int]] | None:
    """The database and OID of each collation that an unfinished minor upgrade has left; None if there is no upgrade."""
    try:
        return {(name, oid) for name, oid in json.loads(_minor_file(project).read_text(encoding="utf-8"))}
    except FileNotFoundError:
        return None
    except (ValueError, TypeError):
        return set()  # the catalogs still name the collations whose version has changed


def write_minor(project: Project, collations: set[tuple[str, int]]) -> None:
    state_file.replace(_minor_file(project), json.dumps(sorted(collations)))


def clear_minor(project: Project) -> None:
    _minor_file(project).unlink(missing_ok=True)


def _minor_file(project: Project) -> Path:
    return project.records / "upgrade-minor.json"


def _file(project: Project) -> Path:
    return project.records / "upgrade.json"
