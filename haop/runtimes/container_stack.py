"""The parts of the Compose runtime: containers, their creation, fences, `docker compose`."""

from functools import cached_property
from pathlib import PurePosixPath
from typing import TYPE_CHECKING

from haop.docker.compose import Compose
from haop.model.config.sections import layout
from haop.project import ENV, Project
from haop.runtimes.container_fence import ContainerFence
from haop.runtimes.container_making import ContainerMaking

if TYPE_CHECKING:
    from haop.docker.containers import Containers

CLUSTER = PurePosixPath("/var/lib/haop")  # shared by all nodes


class Stack:
    """The containers of one project. Nothing connects to Docker before its first use."""

    def __init__(self, project: Project, identity: str) -> None:
        self.project = project
        self.spec = project.spec
        self.identity = identity
        self.data = PurePosixPath(layout(project.spec.postgres, adopted=bool(project.spec.adopted)).data)

    @cached_property
    def containers(self) -> "Containers":
        """The containers, through Docker's API."""
        from haop.docker.containers import Containers  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

        return Containers(self.spec.name, self.identity, self.spec.adopted, guests=self.spec.guests)

    @cached_property
    def making(self) -> ContainerMaking:
        """Creates containers with `docker compose`."""
        return ContainerMaking(self.project, self.containers, self.compose, self.data, CLUSTER)

    @cached_property
    def fence(self) -> ContainerFence:
        """The nodes' fence markers."""
        return ContainerFence(self.containers, self.data, [node.name for node in self.spec.nodes])

    @cached_property
    def compose(self) -> Compose:
        """Runs `docker compose`."""
        return Compose(self.project.stack / "compose.yaml", self.project.root / ENV)

    def runs(self, name: str) -> bool:
        """Whether the container is running, not paused and not waiting for a restart."""
        found = self.containers.inspect(name)
        state = found["State"] if found else {"Running": False}
        return bool(state["Running"] and not state["Restarting"] and not state["Paused"])
