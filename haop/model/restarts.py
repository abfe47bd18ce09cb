"""Settings that need a restart, and the order in which nodes are restarted for them. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass

# A standby must have at least the primary's value of these (PostgreSQL's documentation, "Hot Standby", 27.4.3).
AT_LEAST_THE_PRIMARYS = frozenset(
    {
        "max_connections",
        "max_locks_per_transaction",
        "max_prepared_transactions",
        "max_wal_senders",
        "max_worker_processes",
    }
)


@dataclass(frozen=True, slots=True)
class Pending:
    """A setting that was changed in the files and needs a restart."""

    name: str
    current: str
    wanted: str

    @property
    def lowered(self) -> bool:
        """Whether the primary must have the new value before a standby may."""
        try:
            return self.name in AT_LEAST_THE_PRIMARYS and int(self.wanted, 0) < int(self.current, 0)
        except ValueError:  # such as "1e3", which PostgreSQL accepts: use the order that is always safe
            return False

    @property
    def raised(self) -> bool:
        """Whether a standby must have the new value before the primary may."""
        return self.name in AT_LEAST_THE_PRIMARYS and not self.lowered

    def __str__(self) -> str:
        """The change, for a message."""
        return f"{self.name} {self.current} → {self.wanted}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Restarts:
    """Everything that needs a restart: settings by node, and containers that were created from an older stack."""

    settings: Mapping[str, tuple[Pending, ...]]
    outdated: tuple[str, ...] = ()

    @property
    def nodes(self) -> tuple[str, ...]:
        """The nodes that need a restart for their settings."""
        return tuple(name for name, pending in self.settings.items() if pending)

    def of(self, name: str) -> tuple[Pending, ...]:
        """The pending settings of one node."""
        return self.settings.get(name, ())

    @property
    def lowers(self) -> bool:
        """Whether a setting must be lowered on the primary before the standbys."""
        return any(setting.lowered for pending in self.settings.values() for setting in pending)

    @property
    def waiting(self) -> frozenset[str]:
        """All nodes and services that need a restart."""
        return frozenset((*self.nodes, *self.outdated))

    def __bool__(self) -> bool:
        return bool(self.nodes or self.outdated)

    def primary_first(self, nodes: frozenset[str]) -> bool:
        """Whether only lowered settings are pending: then the primary is restarted first, without a switchover.

        Otherwise the standbys are restarted first, then a switchover follows, so that no primary has higher limits than
        its standbys. A standby keeps the primary's higher value until the primary is lowered.
        """
        pending = [setting for name in self.nodes for setting in self.settings[name]]
        return bool(pending) and not nodes & set(self.outdated) and all(setting.lowered for setting in pending)

    def summary(self) -> tuple[str, ...]:
        """A line for each pending change."""
        changes = {str(setting): None for name in self.nodes for setting in self.settings[name]}
        lines = [f"{change} on {', '.join(self._nodes_with(change))}" for change in changes]
        return (*lines, *([f"created from an older stack/: {', '.join(self.outdated)}"] if self.outdated else []))

    def _nodes_with(self, change: str) -> list[str]:
        return [name for name in self.nodes if change in map(str, self.settings[name])]
