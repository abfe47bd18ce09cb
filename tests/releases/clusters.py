"""Writes to and reads from a cluster that a released version made."""

from pathlib import Path

from haop.core.cluster import Cluster
from haop.core.project import load
from tests import support
from tests.releases.versions import (
    CURRENT,
    Version,
    baseline_exit_code,
    baseline_findings,
)


def write(version: Version, project: Path, first: int, last: int) -> None:
    version.run(
        project,
        "psql",
        "-c",
        "CREATE TABLE IF NOT EXISTS ledger (id int PRIMARY KEY)",
        "-c",
        f"ALTER TABLE ledger OWNER TO shop; INSERT INTO ledger SELECT generate_series({first}, {last})",
    )


def rows(project: Path) -> list[int]:
    cluster = Cluster.of(load(project))
    found = support.sql(cluster, support.primary_of(cluster), "TABLE public.ledger ORDER BY id", database="shop")
    return [number for (number,) in found]


def healthy_primary(project: Path, *command: str, old_guard: bool = False) -> str:
    """Runs a command that prints the status, which must have no new problem."""
    status = CURRENT.json(project, *command, code=baseline_exit_code(project))
    assert {each["code"] for each in status["findings"] if each["severity"] != "info"} == baseline_findings(project)
    assert ("guard-outdated" in {each["code"] for each in status["findings"]}) == old_guard
    return status["primary"]
