"""The facts from which the mounts are selected. `haop up` stores them, because the guard cannot run Compose."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Self

from haop.application.compose_project import ComposeProject
from haop.application.data_directory import DataDirectory
from haop.application.declared import ComposeLocation, DeclaredProject
from haop.application.mount_limits import MountLimits
from haop.backup.files.records import Selection
from haop.core.state.record import converted


@dataclass(frozen=True, slots=True)
class _Site(ComposeLocation):
    earlier_folders: Mapping[str, str]

    def real(self, source: str) -> str:
        return self.earlier_folders.get(self.locate(source)) or ComposeLocation.real(self, source)


@dataclass(frozen=True, slots=True, kw_only=True)
class Layout:
    """The application on this machine. The names of the fields, and those within them, are a stored format."""

    project: ComposeProject
    has_compose_files: bool = True  # A tool such as Portainer keeps them where haop cannot read them.
    deployed_at: float = 0  # When the container that has named the project was created.
    declared: DeclaredProject  # Each service has only its image and its volumes.
    database: str = ""  # The service of the first database; empty if the stack has none.
    data: DataDirectory | None = None  # The place of that database.
    further_databases: Mapping[str, DataDirectory] = field(default_factory=dict)
    limits: MountLimits
    users: Mapping[str, tuple[int, ...]]  # The user IDs of each service.
    inputs: tuple[str, ...] = ()  # The files that Compose reads; a variable of the operator's shell may name one.
    # By a mount's path: the folder that a running container still has, although that path now leads to another one.
    earlier_folders: Mapping[str, str] = field(default_factory=dict)
    user: int  # The operator's user, group and home.
    group: int
    home: str
    own_folder: str  # The name of haop's project folder; empty if the stack has none.

    @classmethod
    def of(cls, selection: Selection) -> Self | None:
        """Return the facts behind a selection; None if 0.5.0 has made it."""
        return converted(selection.layout, cls) if selection.layout else None

    @property
    def databases(self) -> dict[str, DataDirectory]:
        """The place of each database, by its service."""
        return {self.database: self.data, **self.further_databases} if self.data else {}

    def with_databases(self, databases: Mapping[str, DataDirectory]) -> Self:
        """Return the layout with these databases, in their order."""
        if not databases:
            return replace(self, database="", data=None, further_databases={})
        (service, data), *further = databases.items()
        return replace(self, database=service, data=data, further_databases=dict(further))

    @property
    def site(self) -> ComposeLocation:
        """The place of the Compose project, whose mounts lead to the folders that the containers have."""
        return _Site(self.project.folder, self.project.name, self.earlier_folders)
