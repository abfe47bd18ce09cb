"""The WAL that the nodes have kept in their volumes before a rewind or a clone (`haop.agent.wal_saver`)."""

from collections.abc import Sequence
from pathlib import Path, PurePosixPath

from haop.core.engines.patroni.control import PatroniNodes
from haop.core.runtimes import kept_wal
from haop.errors import HostUnreachable
from haop.model.config.sections import image_layout


class KeptOnHosts:
    """The discarded WAL in the nodes' volumes on their hosts, as a `discarded_wal.Store`."""

    def __init__(self, nodes: PatroniNodes) -> None:
        self._runtime = nodes.hosts
        self._folder = PurePosixPath(f"{image_layout(nodes.spec.postgres).data}.{kept_wal.FOLDER}")

    def collect(self, name: str, into: Path) -> Sequence[str]:
        """Copy a node's kept WAL into a folder, and return the names.

        Nothing from a host that does not answer, which `haop status` reports; nor without a container.
        """
        containers = self._runtime.containers(name)
        try:
            if not containers.inspect(name):
                return []
        except HostUnreachable:
            return []
        return kept_wal.collect_from_container(containers, name, self._folder, into)

    def discard(self, name: str, kept: Sequence[str]) -> None:
        kept_wal.discard_in_container(self._runtime.containers(name), name, self._folder, kept)
