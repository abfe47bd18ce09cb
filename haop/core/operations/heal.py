"""`haop drill heal`: repair the cluster after an interrupted drill or switchover."""

from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.core.project import intent
from haop.core.project.audit import audited
from haop.errors import Refused
from haop.model.hint import Hint
from haop.system.dialogue import Operator
from haop.system.progress import Progress


def repair(cluster: Cluster, progress: Progress) -> str:
    """Bring the cluster up after an interrupted drill or switchover, and return the primary's name."""
    record = intent.read(cluster.project)
    with audited(cluster.project, "drill heal", node=record.node if record else None) as outcome:
        primary = up(cluster, progress, declarations=False).status.primary
        name = primary.name if primary else "no node"
        outcome.detail = f"{record.summary if record else 'nothing'}; {name} is primary"
    return name


def repair_first(cluster: Cluster, operator: Operator) -> None:
    """Repair an interrupted command, after confirmation; for commands that need a healthy cluster."""
    if not (record := intent.read(cluster.project)):
        return
    question = _question(record.summary)
    if not (operator.assumes_yes or operator.can_answer):
        hint = Hint(f"{record.remedy}, or --yes to do both", includes=[record.remedy])
        raise Refused(f"{question} Cannot ask: standard input is not a terminal.", hint=hint)
    operator.confirm(question)
    repair(cluster, operator)


def confirm_repair(cluster: Cluster, operator: Operator) -> None:
    """Ask before `haop up` repairs an interrupted command; without a terminal, the repair runs unasked."""
    if not operator.assumes_yes and (record := intent.read(cluster.project)) and operator.can_answer:
        operator.confirm(_question(record.summary))


def _question(summary: str) -> str:
    return f"Interrupted: {summary}. Repair it first?"
