"""The record of a major upgrade, `.haop/upgrade.json`: from the stop of the old primary until `--finish`.

That of a minor upgrade, `.haop/upgrade-minor.json`, lists the collations whose indexes are still to be rebuilt.
"""

from dataclasses import dataclass, replace
from enum import StrEnum
from shlex import quote

from haop.core.project import Project
from haop.core.state.record import Deleted, Record
from haop.core.state.records import pairing
from haop.model.hint import Hint

MINOR_REMEDY = Hint("complete the upgrade: haop up; haop upgrade", "up")


class Phase(StrEnum):
    """How far an upgrade has come. Each phase is recorded before its first change."""

    SWITCHING = "switching"  # the old nodes stop; the new version has not run yet
    STARTING = "starting"  # the new primary has its data, and may have accepted writes
    SERVING = "serving"  # the standbys or the guard may be missing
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
class UpgradeRecord:
    """An upgrade that has begun."""

    phase: Phase
    before: Programs
    after: Programs
    primary: str
    by_dump: bool
    update_extensions: bool
    ctype: str | None = None
    identifier: str = ""  # the system identifier of the old data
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
    def is_same_version(self) -> bool:
        return self.before.postgres == self.after.postgres

    def data(self, *, new: bool) -> str:
        """Name the data from before or after the upgrade, for a message."""
        if self.is_same_version:
            return "the restored data" if new else "the data from before the dump"
        return f"the data of PostgreSQL {(self.after if new else self.before).postgres}"

    def folder(self, *, new: bool) -> str:
        """Return the folder in which a node sets the old or new data aside; see `templates/upgrade/data.sh`."""
        side = self.after if new else self.before
        if new and self.is_same_version:
            return f"postgres-{side.postgres}-restored"
        return f"postgres-{side.postgres}"

    def side(self, *, new: bool) -> dict[str, str]:
        """Return the variables by which a step tells old data from new data of the same version."""
        return {"HAOP_IS_NOT" if new else "HAOP_IS": self.identifier} if self.is_same_version else {}

    @property
    def unused_data(self) -> str:
        """The data that are set aside, named for a message."""
        return self.data(new=self.has_returned)

    @property
    def lost_at_finish(self) -> str:
        return "with the writes that only they have" if self.has_returned else "and with them the way back"

    @property
    def summary(self) -> str:
        if self.is_same_version:
            return "the return from the dump" if self.phase is Phase.RETURNING else "the dump and restore"
        if self.phase is Phase.RETURNING:
            return f"the return from PostgreSQL {self.after.postgres} to {self.before.postgres}"
        return f"the upgrade from PostgreSQL {self.before.postgres} to {self.after.postgres}"

    @property
    def remedy(self) -> str:
        """The commands that end an interrupted upgrade."""
        if self.phase is Phase.RETURNING:
            return "complete it: haop upgrade --back"
        onward = f"haop upgrade --to {self.after.postgres}{' --by-dump' if self.by_dump else ''}"
        onward += f" --ctype {quote(self.ctype)}" if self.ctype else ""
        return f"complete it: {onward}; or return to the old data: haop upgrade --back"


@dataclass(frozen=True, slots=True)
class _Minor:
    collations: tuple[tuple[str, int], ...]


MAJOR_UPGRADE = Record(
    "upgrade.json",
    UpgradeRecord,
    about="The phase of a major upgrade, until `haop upgrade --finish`.",
    deleted=Deleted.WITH_DATA,
    repair="if a node is the primary, delete upgrade.json of the records; else see: haop explain record-damaged",
    reserved=True,
    indented=True,
)
MINOR_UPGRADE = Record(
    "upgrade-minor.json",
    _Minor,
    about="The collations whose indexes a minor upgrade has yet to rebuild.",
    deleted=Deleted.WITH_DATA,
    repair=Hint(
        f"delete it; the catalogs still name the collations whose version has changed; then {MINOR_REMEDY}",
        includes=[MINOR_REMEDY],
    ),
    reserved=True,
    indented=True,
)


def read(project: Project) -> UpgradeRecord | None:
    """Return the upgrade that is not finished; None if there is none. Raises `Damaged`."""
    return MAJOR_UPGRADE.read(project)


def write(project: Project, record: UpgradeRecord, phase: Phase) -> UpgradeRecord:
    """Record the phase, durably."""
    record = replace(record, phase=phase)
    MAJOR_UPGRADE.write(project, record)
    return record


def clear(project: Project) -> None:
    MAJOR_UPGRADE.write(project, None)


def read_minor(project: Project) -> set[tuple[str, int]] | None:
    """Return the database and OID of each collation that an unfinished minor upgrade has left; None without one."""
    found = MINOR_UPGRADE.read(project)
    return None if found is None else {*found.collations}


def write_minor(project: Project, collations: set[tuple[str, int]] | None) -> None:
    MINOR_UPGRADE.write(project, None if collations is None else _Minor(tuple(sorted(collations))))


def for_follower(project: Project) -> list[str]:
    """Return the plan's line on what the upgrade means for the follower; no line without a follower."""
    follower = pairing.follower_of(project.records)
    return (
        [f"the follower {follower} keeps the present data, and gets no commits until haop follow there"]
        if follower
        else []
    )
