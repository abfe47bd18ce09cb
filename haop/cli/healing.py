"""An interrupted drill or switchover: report it, and repair the cluster first."""

from typing import TYPE_CHECKING

from haop.cli.options import confirm
from haop.errors import Refused

if TYPE_CHECKING:
    from haop.cluster import Cluster


def ask(cluster: "Cluster") -> None:
    """Before `up`, which repairs the cluster in any case: ask first, if there is a terminal.

    Raises:
        Refused: the answer was no.
    """
    import sys

    from haop.project import intent

    if (record := intent.read(cluster.project)) and sys.stdin.isatty():
        confirm(f"Interrupted: {record.summary}. Repair it first?", assume=False)


def heal_first(cluster: "Cluster", *, assume: bool) -> None:
    """Before a command that needs a healthy cluster: repair what was interrupted, after asking.

    Raises:
        Refused: the answer was no, or there is no terminal.
    """
    import sys

    from haop.project import intent

    if not (record := intent.read(cluster.project)):
        return
    question = f"Interrupted: {record.summary}. Repair it first?"
    if not assume and not sys.stdin.isatty():
        raise Refused(
            f"{question} Cannot ask: standard input is not a terminal.", hint=f"{record.remedy}, or --yes to do both"
        )
    confirm(question, assume=assume)
    run(cluster)


def run(cluster: "Cluster") -> str:
    """Repair the cluster; returns the primary's name."""
    from haop.cli.steps import Steps
    from haop.operations.up import up
    from haop.project import intent
    from haop.project.audit import audited

    record = intent.read(cluster.project)
    with audited(cluster.project, "drill heal", node=record.node if record else None) as outcome:
        primary = up(cluster, Steps()).status.primary
        name = primary.name if primary else "no node"
        outcome.detail = f"{record.summary if record else 'nothing'}; {name} is primary"
    return name


def remind(cluster: "Cluster") -> None:
    """Print what is still interrupted, with -q too: the operator must not leave a broken cluster unknowingly."""
    import typer

    from haop.project import intent

    if record := intent.read(cluster.project):
        typer.secho(f"\ninterrupted: {record.summary}; repair the cluster: {record.remedy}", fg="yellow", err=True)
