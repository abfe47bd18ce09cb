"""The roles that some sidecars have. Code that needs a role asks for it, as in `ReceivesWal.among(spec.sidecars)`."""

from collections.abc import Callable, Mapping, Sequence
from pathlib import PurePosixPath
from typing import ClassVar, Self

from haop.model.config.endpoint import ProxySpec
from haop.model.config.sidecar import Sidecar


class RunsGuard(Sidecar):
    """The guard as a service. Its own feature starts, replaces and reports it, so other code leaves it alone."""


class WorksInGuard(Sidecar):
    """A sidecar whose feature may have threads in the guard. Without any, the guard imports no feature's hooks."""

    @property
    def has_guard_threads(self) -> bool:
        """Whether its settings call for such a thread."""
        raise NotImplementedError


class ReadsReports(Sidecar):
    """A sidecar that reads the metrics of the guard, or over several hosts the reports of the watchers."""

    # On one machine it exists only beside a guard that is a service, because a guard process does its work itself.
    needs_guard_service: ClassVar[bool] = False


class UsesSlots(Sidecar):
    """A sidecar that needs replication slots on every node."""

    slots: ClassVar[tuple[str, ...]]


class ReceivesWal(UsesSlots):
    """A sidecar that archives the cluster's WAL."""

    zero_loss: bool  # Commits wait until it has their WAL.

    @property
    def wal(self) -> PurePosixPath:
        """The folder with the WAL, as its service sees it."""
        raise NotImplementedError


class StoresConfiguration(Sidecar):
    """A sidecar that can store the whole applied configuration. On one machine it gets that among its secrets."""

    include_configuration: bool  # The operator has agreed to that.


class RoutesClients(Sidecar):
    """A sidecar through which clients connect to a node. Its script and its programs depend on the nodes' version."""

    leads_to: ClassVar[str]  # Either "primary" or "standby".

    @property
    def adopted_service(self) -> str | None:
        """The service of another Compose project that it runs as; that project manages its container."""
        return None


class RunsUserCode(Sidecar):
    """A sidecar that runs the user's own program."""

    @property
    def folders(self) -> Mapping[str, str]:
        """The folders that must exist, relative to the project's folder, by their keys in its table."""
        raise NotImplementedError

    @property
    def variables(self) -> Mapping[str, str]:
        """The environment variables from `haop.toml`."""
        raise NotImplementedError

    @property
    def shows_passwords(self) -> bool:
        """Whether `haop.toml` puts passwords into its environment."""
        raise NotImplementedError


class RunsOnEachHost(Sidecar):
    """Over several hosts, each one has an instance that is named after it."""

    def on(self, host: str) -> Self:
        """Return the instance on that host."""
        raise NotImplementedError


class HasStandbys(Sidecar):
    """Over several hosts, others may have instances that are named after them, and go on if its own host is lost."""

    def standbys(self, hosts: Sequence[str]) -> Mapping[str, Sidecar]:
        """Return the instances on some of these hosts, by name."""
        raise NotImplementedError


class ChoosesHost(Sidecar):
    """Over several hosts, its `host` places only this sidecar, and not those that share a host."""


class MadeFromEndpoint(Sidecar):
    """A sidecar of the table `[endpoint]`, which over several hosts is parsed before the sidecars are."""

    @classmethod
    def from_hosts_endpoint(cls, endpoint: ProxySpec) -> Self | None:
        """Do what `from_table` does on one machine."""
        raise NotImplementedError


class InNewCluster(Sidecar):
    """A sidecar that `haop init` may write into `haop.toml`."""

    @classmethod
    def default_for_new_cluster(cls, free_port: Callable[[int], int], endpoint: ProxySpec | None) -> Self | None:
        """Return the sidecar with its defaults; None if this cluster gets none."""
        raise NotImplementedError


def adopted_service_of(sidecar: Sidecar) -> str | None:
    """Return the service of another Compose project that a sidecar runs as; None if haop's own stack runs it."""
    return sidecar.adopted_service if isinstance(sidecar, RoutesClients) else None
