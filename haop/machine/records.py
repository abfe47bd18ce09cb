"""What haop stores about a machine. The names of the fields are a stored format, also of the index."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from pathlib import Path
from typing import Any, Self

from haop.core.state import directory
from haop.core.state.record import Entry, Kind, Record

HOME = directory.MACHINE
INDEX_FOLDER = "haop-machine"  # in the store, beside the prefixes of the stacks
_REPAIR = "delete that file; then get it from the store: haop protect --all --offsite RECOVERY_FILE"


class Step(StrEnum):
    """What haop does for a stack."""

    FILES = "files"  # It has only snapshots.
    PROTECTED = "protected"
    ADOPTED = "adopted"
    CLUSTER = "cluster"  # It is a project of `haop init`, without an application.


@dataclass(frozen=True, slots=True, kw_only=True)
class Network:
    """A network of a stack's containers."""

    settings: Mapping[str, Any]
    needs_subnet: bool  # A container has a fixed address in it.


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """A stack that is backed up with the machine, or was."""

    name: str
    step: Step
    project: str  # of Compose, or /NAME for a container without Compose
    folder: str = ""  # that has its Compose files; empty if there is none
    store: Mapping[str, str] = field(default_factory=dict, repr=False)  # the variables that open its backups
    id: str = ""  # Its snapshots have this as their host.
    cluster: str = ""  # the name of its project of haop
    root: str = ""  # the folder of that project
    owner: str = ""  # the user who owns that folder
    is_added: bool = False  # `haop protect --all` has made that project, so its undo removes it.
    config: str = ""  # the applied `haop.toml` of a stack that has only snapshots
    note: str = ""  # why its PostgreSQL has only dumps
    networks: Mapping[str, Network] = field(default_factory=dict)
    mounts: Sequence[str] = ()  # the paths and named volumes of its containers
    places: Sequence[str] = ()  # the paths and volumes in its newest snapshot
    inner: Sequence[str] = ()  # the folders of other members in those places, as entries of `exclude`
    bytes: int = 0  # of its files and images, when it joined
    joined_at: float = 0  # if it has joined by itself
    gone_at: float = 0  # Since then it gets no backups, and returns only if a restore names it.
    is_awaited: bool = False  # The restore of the machine has not brought it back yet.

    @property
    def is_active(self) -> bool:
        return not (self.gone_at or self.is_awaited)

    @property
    def records(self) -> Path:
        """The folder with the records of a stack that has only snapshots."""
        return HOME / "stacks" / self.name

    @property
    def command_folder(self) -> str:
        """The folder in which haop's commands work for this stack."""
        return self.root or (self.folder if self.folder and not self.gone_at else str(self.records))


@dataclass(frozen=True, slots=True)
class Obstacle:
    """Why a stack is not protected."""

    message: str
    hint: str
    at: float = 0  # when haop has last tried


@dataclass(frozen=True, slots=True, kw_only=True)
class Machine:
    """The stacks of one Docker engine, and what they share."""

    id: str  # It is new after each restore.
    replaces: str = ""  # the ID of the lost machine, whose index this one takes over
    engine: str = ""  # Docker's own ID
    backup: str  # the folder that has a folder for each stack's backups
    store: Mapping[str, str] = field(default_factory=dict, repr=False)  # the variables of the recovery file
    former_stores: Sequence[str] = ()  # A project below one of these URLs has yet to follow to the present store.
    alerts: str = field(default="", repr=False)
    heartbeat: str = field(default="", repr=False)
    is_whole: bool = True  # False: the owner has protected single stacks, so no other one joins or counts as missing.
    members: Mapping[str, Member] = field(default_factory=dict)  # by name
    skipped: Sequence[str] = ()  # as in `Member.project`
    unprotected: Sequence[str] = ()  # likewise; these are neither members nor skipped
    obstacles: Mapping[str, Obstacle] = field(default_factory=dict)  # of those that haop has tried to protect

    @property
    def active(self) -> list[Member]:
        return [member for member in self.members.values() if member.is_active]

    def with_members(self, *members: Member) -> Self:
        return replace(self, members={**self.members, **{member.name: member for member in members}})


@dataclass(frozen=True, slots=True, kw_only=True)
class Indexed:
    """The last attempt to store the index."""

    digest: str = ""  # of the index that the store has returned
    at: float = 0
    problem: str = ""
    is_superseded: bool = False  # The store's index is that of another machine.


@dataclass(frozen=True, slots=True, kw_only=True)
class Installation:
    """How the operator runs haop on the machine."""

    python: str
    user: int
    groups: Sequence[int]  # The primary group comes first.
    variables: Mapping[str, str]


MACHINE = Record(
    "machine.json", Machine, about="The machine's stacks, store and addresses.", secret=True, repair=_REPAIR
)
INDEXED = Record("indexed.json", Indexed, about="Whether the store has the present index.", secret=True)
INSTALLATION = Record("installation.json", Installation, about="The haop that lets a new stack join.")
MOVE = Record(
    "move.json",
    dict[str, dict[str, str]],
    about="The restart policy of each container that a planned move has stopped, by its stack and its ID.",
)
RECOVERY_FILE = Record("machine-recovery.env", str, about="The one file to keep elsewhere.", secret=True)
CONFIG = Record("haop.toml", bytes, about="The table [backup] of a stack that has only snapshots.", secret=True)
COMMAND_LOCK = Entry("command.lock", about="Held by a command that changes a machine or a stack.", kind=Kind.LOCK)
