"""The parts of `haop list` that need no server: its screen, its worker processes, and the remembered folders."""

import os
import shutil
import signal
import time
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from haop.cli.output import console, inventory, show
from haop.core.operations import init
from haop.core.project import known_folders, rendering
from haop.diagnostics.inventory import projects, workers
from haop.diagnostics.inventory.discovery import Trace
from haop.diagnostics.inventory.projects import ProjectSummary, Step
from haop.machine.findings import stopped_for_move
from haop.model.finding import Finding, Severity
from haop.model.health import Health
from haop.model.offsite_verdict import OffsiteAnswer, OffsiteVerdict
from haop.model.restore_limits import UNKNOWN_LIMIT, Reach, RestoreLimit, RestoreLimits
from tests import support, terminal
from tests.unit.samples.inventory import INVENTORY, MACHINE, NOW, WIDEST
from tests.unit.samples.protected import CONTAINER


def test_widest_cells_and_a_long_folder_fit_one_line_of_80_columns(monkeypatch):
    with terminal.stream() as screen:
        monkeypatch.setattr(console, "OUT", console.SafeConsole(file=screen, width=80, color_system=None))

        show(inventory.result(INVENTORY)._replace(exit_code=0))
    lines = screen.getvalue().splitlines()
    assert max(map(len, lines)) <= 80
    rows = [" ".join(line.split()) for line in lines]
    assert ".../bookshop/shop-ha protected two primaries 59 min ago 59 min ago yes" in rows
    assert "(wiki-ha) unknown unknown unknown unknown –" in rows
    assert f"shop-ha: restores from the store: proved on {NOW.astimezone():%F}" in rows


@pytest.mark.parametrize(("health", "code"), [(Health.HEALTHY, 0), (Health.DEGRADED, 3), (None, 3)])
def test_exit_code_is_0_only_if_every_project_is_seen_healthy(health, code):
    assert inventory.result(replace(INVENTORY, projects=[replace(WIDEST, health=health)])).exit_code == code


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*:DeprecationWarning")  # other tests have left threads
def test_worker_that_hangs_or_dies_keeps_its_last_result_and_costs_no_other():
    summary = replace(WIDEST, folder=os.fsdecode(b"/srv/\xff"))

    def ends_with(number):
        yield replace(summary, name=str(os.getpid()))
        os.kill(os.getpid(), number)
        yield None

    works = [lambda: ends_with(signal.SIGSTOP), lambda: ends_with(signal.SIGKILL), *[lambda: [summary]] * 20]
    hung, killed, *others = tasks = [workers.Task(each, None, ProjectSummary) for each in works]
    workers.run(tasks, lambda _: None, seconds=3)
    assert [each.result for each in others] == [summary] * 20
    for task in (hung, killed):
        with pytest.raises(ProcessLookupError):
            os.kill(int(task.result.name), 0)


def test_remembered_folder_is_forgotten_once_it_is_gone(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    first, second = (support.make_project(tmp_path / name).project for name in ("first", "second"))
    for _ in range(2):
        known_folders.remember(first)
    assert known_folders.read() == [first.root]
    shutil.rmtree(first.root)
    known_folders.remember(second)
    assert known_folders.read() == [second.root]


def test_folder_that_an_undo_has_kept_is_no_protected_project(tmp_path):
    for name, text in init.with_protection(rendering.project_files(CONTAINER), init.Protection("/mnt/backups")).items():
        (tmp_path / name).write_text(text)

    assert next(projects.examine(Trace(name="shop", folder=tmp_path))) is None
    assert next(projects.examine(Trace(name="shop", folder=tmp_path, has_applied_volume=True))).step is Step.PROTECTED


def rows_of(listed, capsys):
    show(inventory.result(listed)._replace(exit_code=0))
    return [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]


@pytest.mark.parametrize(
    ("step", "restorable", "cells"),
    [
        (Step.CLUSTER, WIDEST.restorable, "healthy 59 min ago"),
        (Step.CLUSTER, None, "no backup none"),
        (Step.PROTECTED, RestoreLimits(RestoreLimit(Reach.NOTHING), None), "no backup none"),
        (Step.HOSTS, RestoreLimits(UNKNOWN_LIMIT, None), "running unknown"),
        (Step.FOLLOWER, None, "following –"),
        (Step.FILES, RestoreLimits(RestoreLimit(Reach.NOTHING), WIDEST.restorable.offsite), "healthy –"),
    ],
)
def test_project_is_healthy_only_if_a_backup_can_restore_it(step, restorable, cells, capsys):
    project = replace(WIDEST, folder="/srv/shop", step=step, health=Health.HEALTHY, restorable=restorable, findings=())
    listed = replace(INVENTORY, projects=[project])
    assert any(row.startswith(f"/srv/shop {step} {cells} ") for row in rows_of(listed, capsys))
    result = inventory.result(listed)
    assert (result.exit_code, result.document["projects"][0]["health"]) == (0, "healthy")


def test_store_of_a_machine_that_is_stopped_for_a_move_is_not_denied(capsys):
    verdict = OffsiteVerdict(answer=OffsiteAnswer.NO, why="backup is stopped")
    project = replace(WIDEST, folder="/srv/shop", is_stopped=True, offsite=verdict)
    listed = replace(INVENTORY, projects=[project])
    assert "/srv/shop protected stopped 59 min ago no yes" in rows_of(listed, capsys)
    moved = replace(listed, machine=replace(MACHINE, findings=[stopped_for_move()]))
    assert "/srv/shop protected stopped 59 min ago 59 min ago yes" in rows_of(moved, capsys)

    failed = Finding(code="offsite-drill-failed", severity=Severity.ERROR, message="3 packs are missing")
    rows = rows_of(replace(moved, projects=[replace(project, findings=[failed])]), capsys)
    assert "/srv/shop protected stopped 59 min ago no yes" in rows
    assert "3 packs are missing" in " ".join(rows)


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*:DeprecationWarning")  # other tests have left threads
def test_slow_worker_is_awaited_while_it_gets_on_but_not_for_ever(monkeypatch):
    def asks(questions):
        for _ in range(questions):
            time.sleep(0.1)
            Path(__file__).read_bytes()
        yield WIDEST

    monkeypatch.setattr(workers, "LONGEST_SECONDS", 4)
    slow, endless = tasks = [workers.Task(partial(asks, count), None, ProjectSummary) for count in (15, 1000)]
    workers.run(tasks, lambda _: None, seconds=1)
    assert (slow.result, endless.result) == (WIDEST, None)
