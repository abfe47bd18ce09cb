"""The table `[guard]` of `haop.toml`."""

from dataclasses import dataclass
from typing import Self

from haop.model.table import Table

_STOPPED_SECONDS = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class GuardSpec:
    """Automatic failover: whether the guard runs, and what it may do."""

    enabled: bool = True
    salvage: bool = True  # before a promotion, replay the WAL that only the dead primary has
    rebuild: bool = False  # clone a node again if it cannot rejoin otherwise
    stopped_after_seconds: float = _STOPPED_SECONDS  # a primary is replaced if it is stopped for so long
    metrics: int = 0  # the port on this machine where Prometheus finds them; 0: none

    @classmethod
    def from_table(cls, table: Table) -> Self:
        """From `[guard]`."""
        made = cls(
            enabled=table.flag("enabled", default=True),
            salvage=table.flag("salvage", default=True),
            rebuild=table.flag("rebuild", default=False),
            stopped_after_seconds=table.duration("stopped_after", _STOPPED_SECONDS),
            metrics=table.whole("metrics", at_least=0, at_most=65535, default=0),
        )
        table.close()
        return made
