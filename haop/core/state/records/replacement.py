"""The record that a command has replaced the cluster's data, and of the post-restore tasks that are left.

`haop up` does them, so each such command ends the same way, also after an interruption. See
`operations/post_restore.py`.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from haop.core.state.record import Deleted, Folders, Record
from haop.model.hint import Hint

ADOPT = "adopt"  # the only command whose backups have no history
FROM_BACKUP = "up --from-backup"
MOVE_BACK = "move --back"  # the only command that starts older data as they are


class Task(StrEnum):
    """The post-restore tasks, in the order in which they run. Only a failure of the first one ends the command."""

    START = "start"  # today's passwords, the standbys, the guard, and the sidecars that serve clients
    DECLARATIONS = "declarations"
    ARCHIVE = "archive"
    STATISTICS = "statistics"
    BACKUP = "backup"
    ROUTES = "routes"  # a write through each

    @property
    def consequence(self) -> str:
        """What a failure of this task means for the operator."""
        return {
            Task.DECLARATIONS: "roles, databases or extensions of haop.toml may be missing",
            Task.ARCHIVE: "no WAL is archived and no backup is taken",
            Task.STATISTICS: "the planner's statistics or the updates of extensions are missing until the next haop up",
            Task.BACKUP: "these data have no backup",
            Task.ROUTES: "the application cannot write",
        }[self]


@dataclass(frozen=True, slots=True)
class Failure:
    """The error of a post-restore task."""

    message: str
    hint: str

    @property
    def remedy(self) -> str:
        """The stored hint, marked as asking for `haop up`, which tries the task again.

        The record has only the hint's text.
        """
        return Hint(self.hint, "up")


@dataclass(frozen=True, slots=True, kw_only=True)
class Replacement:
    """The record of a command that has replaced the cluster's data, with the post-restore tasks that are left."""

    by: str  # the command
    tasks: tuple[Task, ...]  # that are left
    failures: Mapping[Task, Failure] = field(default_factory=dict)
    are_older: bool = False  # their subscriptions are disabled
    is_other_cluster: bool = False  # they may have another system identifier than the backups
    subscriptions: tuple[str, ...] = ()  # that were disabled; until `haop acknowledge`

    @property
    def command(self) -> str:
        """The command for a message; `by` is stored, and keeps its first spelling."""
        return "restore cluster" if self.by == FROM_BACKUP else self.by

    @property
    def is_interrupted(self) -> bool:
        """Whether a post-restore task is left that has not failed, and does not wait for a task that has."""
        waiting = {Task.BACKUP} if Task.ARCHIVE in self.failures else set()
        return bool({*self.tasks} - {*self.failures} - waiting)


REPLACEMENT = Record(
    "replaced.json",
    Replacement,
    about="The post-restore tasks that are left after a command has replaced the data.",
    deleted=Deleted.WITH_DATA,
    repair=Hint(
        "delete it, then: haop up; haop backup --full; and check your subscriptions, which may be disabled", "up"
    ),
    reserved=True,
    indented=True,
)


def begin(
    project: Folders, by: str, *, are_older: bool = False, is_other_cluster: bool = False, statistics: bool = False
) -> None:
    """Record that the command `by` replaces the data, before any server starts on them.

    The tasks that an earlier replacement has left stay to be done.
    """
    earlier = read(project) or Replacement(by=by, tasks=())
    is_other_cluster |= earlier.is_other_cluster and Task.BACKUP in earlier.tasks
    optional = {Task.STATISTICS: statistics or Task.STATISTICS in earlier.tasks, Task.BACKUP: is_other_cluster}
    record = replace(
        earlier,
        by=by,
        tasks=tuple(task for task in Task if optional.get(task, True)),
        failures={},
        are_older=are_older or (earlier.are_older and Task.START in earlier.tasks),
        is_other_cluster=is_other_cluster,
    )
    write(project, record)


def read(project: Folders) -> Replacement | None:
    """Return the record that a command such as `haop restore` has replaced the cluster's data, or None."""
    return REPLACEMENT.read(project)


def pending(project: Folders) -> Replacement | None:
    """Return the record that a command has replaced the cluster's data, if it lists tasks still to do; else None."""
    record = read(project)
    return record if record and record.tasks else None


def write(project: Folders, record: Replacement | None) -> None:
    """Store the record that the cluster's data were replaced; remove it if it has nothing left to do or to report."""
    REPLACEMENT.write(project, record if record and (record.tasks or record.subscriptions) else None)
