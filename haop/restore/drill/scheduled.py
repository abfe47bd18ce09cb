"""Runs the drill if it is due: `python -P -m haop.restore.drill.scheduled DIR`, for the guard or the timer.

It exits when its standard input is closed, and its sandboxes end with it.
"""

import os
import sys
import threading
from dataclasses import replace
from pathlib import Path

from haop.backup import queue
from haop.backup.files.feature import task_of
from haop.backup.store.last_drill import LastDrill, store_digest
from haop.core.cluster import Cluster
from haop.core.project import load_for_guard
from haop.errors import HaopError
from haop.restore.drill import run, schedule, summary
from haop.restore.drill.records import DRILL_ACCESS, OffsiteReport
from haop.system.progress import NO_PROGRESS


def run_if_due(cluster: Cluster) -> OffsiteReport | None:
    """Run the drill, and return its report; None if it is not due, or the first upload is not complete."""
    project = cluster.project
    if not schedule.is_due_for(project):
        return None
    if (task := task_of(cluster)) and task.awaits_snapshot():
        return None
    last = LastDrill.of(project).load()
    is_first = not last or last.store != store_digest(project)
    try:
        occasion = run.Occasion(is_scheduled=True, awaits_upload=is_first)
        with queue.turn() as is_free:
            return run.drill(cluster, DRILL_ACCESS.read(project) or {}, occasion, NO_PROGRESS) if is_free else None
    except run.NotUploaded:
        return None


def _exit_with_input() -> None:
    while os.read(0, 1):
        pass
    os._exit(1)


def main(folder: Path) -> None:
    threading.Thread(target=_exit_with_input, daemon=True).start()
    try:
        report = run_if_due(Cluster.of(replace(load_for_guard(folder), uses_folder=False)))
    except (HaopError, OSError) as error:
        sys.exit(str(error))
    if report:
        line = "; ".join(filter(None, (f"offsite drill: {summary.headline(report)}", report.caveat, *report.problems)))
        (sys.stderr if report.problems else sys.stdout).write(f"{line}\n")  # the guard logs stderr as a warning


if __name__ == "__main__":
    main(Path(sys.argv[1]))
