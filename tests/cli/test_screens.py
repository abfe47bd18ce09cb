"""What the status, an error and the end of a command tell an owner, without a server."""

import threading
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import typer

from haop.backup.store import last_drill
from haop.cli.commands.offsite_option import OffsiteSetup
from haop.cli.output import Result, restore, status
from haop.clients.postgres.connection import Unanswered
from haop.errors import Degraded
from haop.model.health import Health
from haop.model.offsite_verdict import OffsiteAnswer, OffsiteVerdict
from haop.model.restore_limits import UNKNOWN_LIMIT, Reach, RestoreLimit, RestoreLimits
from haop.model.status import NoAnswer
from haop.restore.drill import production
from haop.restore.tables.manifest import Item
from haop.restore.tables.selection import parse_selection
from tests.cli import sample_status
from tests.cli.rendering import rendered
from tests.unit.samples.protected import CONTAINER

pytestmark = pytest.mark.quick

UP_TO_NOW, NOTHING = RestoreLimit(Reach.POINT_IN_TIME, sample_status.NOW), RestoreLimit(Reach.NOTHING)


@pytest.mark.parametrize("is_container", [False, True])
@pytest.mark.parametrize(
    ("health", "restorable", "verdict"),
    [
        (Health.HEALTHY, RestoreLimits(UP_TO_NOW, None), "is healthy"),
        (Health.HEALTHY, None, "is running, but nothing can be restored"),
        (Health.HEALTHY, RestoreLimits(NOTHING, NOTHING), "is running, but nothing can be restored"),
        (Health.HEALTHY, RestoreLimits(UNKNOWN_LIMIT, None), "is running, but what can be restored is unknown"),
        (Health.DEGRADED, None, "is degraded"),
    ],
)
def test_status_begins_with_its_verdict(is_container, health, restorable, verdict):
    spec, assessment = sample_status.status()
    if is_container:
        spec = CONTAINER
        assessment = replace(assessment, status=replace(assessment.status, nodes=assessment.status.nodes[:1]))
    text = rendered(160, status.status(spec, replace(assessment, health=health, restorable=restorable)))
    assert text.startswith(f"{spec.name} {verdict} · ")


def test_verdict_on_the_store_shows_a_scheduled_drill_while_it_runs(tmp_path):
    def text():
        verdict = OffsiteVerdict(answer=OffsiteAnswer.NOT_YET_PROVED, next_step="haop drill restore --offsite")
        return status.verdict_text(last_drill.with_running_drill(verdict, tmp_path)).plain

    with last_drill.showing_scheduled_drill(tmp_path):
        assert text() == "restores from the store: not yet proved; a scheduled drill is running"
    assert text() == "restores from the store: not yet proved; haop drill restore --offsite"


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (Unanswered(NoAnswer.SILENT, "no answer within 2 s"), "db1 is slow or has failed: no answer within 2 s"),
        (lambda: False, "db1 was restarted, or is no longer the primary"),
    ],
)
def test_drill_tells_a_slow_primary_from_a_restarted_one(answer, reason, monkeypatch):
    monkeypatch.setattr(production, "_LOOK_SECONDS", 0.001)
    monkeypatch.setattr(production, "urgent_work", Mock(return_value=None))
    halted = threading.Event()
    scratch = Mock(halt=Mock(side_effect=lambda _: halted.set()))
    primary = SimpleNamespace(node="db1", is_unchanged=Mock(side_effect=answer))
    with production.yielding(None, scratch, primary, is_scheduled=True):
        assert halted.wait(10)
    scratch.halt.assert_called_with(reason)


def test_restore_of_a_table_prints_no_line_break_of_a_name():
    name = "a\nerror: b"
    table = Item(key=1, unit=1, kind="TABLE", schema="restored", name=name, home="public", asked=True, gaps=[name])
    renamed = replace(table, renamed_to='public."c\nd"')
    restored = SimpleNamespace(tables=[(table, 2)], moves=SimpleNamespace(staying=[renamed], left_behind=()))
    restored.move_back = None
    lines, _ = restore.next_step(None, None, restored, None)
    texts = [line if isinstance(line, str) else line.args[0] for line in lines]
    selection = parse_selection([f'"{name}"'], [], None, "shop", None)
    assert "\n" not in "".join([*restore.copies(restored), *restore.gaps(restored), *texts, str(selection)])
    assert texts[-1] == r"""  ALTER TABLE "public".U&"c\+00000Ad" RENAME TO U&"a\+00000Aerror: b";"""


def test_damaged_first_snapshot_is_a_warning_before_the_result(tmp_path, capsys):
    damage = Degraded("the snapshots are damaged", hint="haop backup --full")
    files = Mock(is_turned_on=True, take_first_snapshot=Mock(side_effect=damage))
    store = OffsiteSetup(Mock(), None, tmp_path, may_ask=False, files=files)
    store.await_copy(tmp_path)
    with pytest.raises(typer.Exit) as ended:
        store.finish(tmp_path, Result(["the result"]))
    out, err = capsys.readouterr()
    assert (ended.value.exit_code, out) == (3, "the result\n")
    assert "warning: the snapshots are damaged" in err
