"""Options of `haop adopt` that come too late, because the cluster has its `haop.toml` already. Pure."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from haop.backup.config import Archive
from haop.model.config.spec import ClusterSpec
from haop.model.hint import Hint


@dataclass(frozen=True, slots=True, kw_only=True)
class LateOptions:
    """The options that only a new adoption can apply; None for an option that was not given."""

    nodes: int | None = None
    backup: Path | None = None  # absolute
    name: str | None = None
    database: str | None = None
    first_port: int | None = None

    def unmet(self, spec: ClusterSpec, config: str) -> Iterator[tuple[str, str]]:
        """Yield a message and a hint for each option that differs from the cluster; `config` is haop.toml's path."""
        archive = spec.sidecars.get(Archive.name)
        repository = Path(archive.repository) if isinstance(archive, Archive) else None
        if self.backup and self.backup != repository:
            hint = Hint(f'set repository = "{self.backup}" under [backup] in {config}, then: haop up', "up")
            yield _message("--backup", f"its backups in {repository}" if repository else "no backups"), hint
        if self.nodes and self.nodes != len(spec.nodes):
            prune = " --prune" if self.nodes < len(spec.nodes) else ""
            hint = Hint(f"list {self.nodes} [[nodes]] in {config}, then: haop up", "up") + prune
            yield _message("--nodes", f"{len(spec.nodes)} nodes"), hint
        others = (
            ("--name", self.name, spec.name, "name"),
            ("--database", self.database, spec.database, "database"),
            ("--first-port", self.first_port, spec.nodes[0].port, "first port"),
        )
        for option, given, present, noun in others:
            if given not in {None, present}:
                yield _message(option, f"the {noun} {present}"), "leave that option out"


def _message(option: str, present: str) -> str:
    return f"{option} has no effect: the cluster exists already, and has {present}"
