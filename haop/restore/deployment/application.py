"""The application whose deployments are taken back: the stack of a cluster, or one that has only snapshots."""

from dataclasses import dataclass
from typing import Self

from haop.application.stack import Stack
from haop.application.stack_record import stack_of
from haop.backup.files.database_backups import DatabaseBackups
from haop.backup.files.feature import ClusterBackups, task_of
from haop.backup.files.task import Task
from haop.core.cluster import Cluster
from haop.core.state.record import Where
from haop.errors import Refused
from haop.model.hint import Hint

BY_HAND = Hint(
    "stop the application, but not the database; run haop restore cluster with a time before the deployment; put the "
    "earlier images and files back; and start the application",
    "restore",
)


@dataclass(frozen=True, slots=True)
class Application:
    """A stack with its snapshots and its records."""

    name: str
    task: Task
    records: Where
    cluster: Cluster | None = None  # None: all its data are in the snapshots.

    @classmethod
    def of(cls, cluster: Cluster) -> Self:
        """Return a cluster's application. Refuses a cluster whose deployments haop cannot take back."""
        if cluster.project.spec.hosts:
            raise Refused("over several hosts, haop cannot take a deployment back", hint=BY_HAND)
        if not (task := task_of(cluster)):
            problem = "haop knows no deployments, because it does not back up the application's files"
            raise Refused(problem, hint=BY_HAND)
        return cls(cluster.project.spec.name, task, cluster.project, cluster)

    @property
    def stack(self) -> Stack:
        """The stack, with what haop has added to it."""
        return (stack_of(self.cluster.project) if self.cluster else None) or self.task.stack

    @property
    def databases(self) -> list[DatabaseBackups]:
        """The backups that a snapshot has to fit."""
        return [ClusterBackups(self.cluster)] if self.cluster else []
