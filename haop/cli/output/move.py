"""The results of `haop move`."""

from dataclasses import asdict

from haop.cli.output import Result
from haop.cli.output.cluster import started
from haop.steps.move.request import MoveOutcome

_DRY_RUN = "dry run: nothing was changed; only the move itself can try the builds, the backup folders and the copy"


def result(outcome: MoveOutcome) -> Result:
    """The differences and the warnings have been printed before."""
    plan, arrived = outcome
    folders = {"source": str(plan.source), "target": str(plan.target)}
    document = {"schema": "haop.move/1", **asdict(plan), **folders, "done": arrived is not None}
    if not arrived:
        steps = (f"  {number}. {step}" for number, step in enumerate(plan.steps, 1))
        return Result(["the move would:", *steps, _DRY_RUN], document)
    shown = started(arrived.cluster, arrived.assessment, tolerated=arrived.expected, accepted=arrived.accepted)
    return shown._replace(document=document)
