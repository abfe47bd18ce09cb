"""After a lost machine, the sequences skip ahead before the application starts."""

from unittest.mock import MagicMock

import pytest

from haop.backup import sequences
from haop.errors import Degraded, HaopError
from haop.lost_machine import whole_application
from haop.lost_machine.records import StoreRestore


@pytest.fixture
def steps(monkeypatch):
    steps = MagicMock()
    monkeypatch.setattr(sequences, "skip_ahead", steps.skip)
    monkeypatch.setattr(sequences, "survey", lambda *_, **__: sequences.Survey(["shop"]))
    for name in ("Application", "start_command", "version"):
        monkeypatch.setattr(whole_application, name, MagicMock())
    whole_application.version.start = steps.start
    return steps


def restore(steps, *, starts=True, is_resumed=False, doubts=()):
    files, cluster = MagicMock(), MagicMock()
    files.stored.chosen.snapshot.id = ""
    begun = StoreRestore(url="", digest="", is_new_cluster=False, doubts=doubts)
    application = whole_application.ApplicationStart(files, steps, starts=starts)
    if not is_resumed:
        application.early(begun, cluster)
    application.finish(cluster, begun)


@pytest.mark.parametrize(
    ("options", "expected"),
    [({}, ["skip", "start"]), ({"is_resumed": True}, ["skip", "start"]), ({"starts": False}, ["warn", "remark"])],
)
def test_haop_skips_ahead_before_its_own_start_and_otherwise_advises_it(steps, options, expected):
    restore(steps, **options)
    assert [name for name, _, _ in steps.method_calls] == expected


@pytest.mark.parametrize("doubts", [(), ("an image is missing",)])
def test_application_stays_stopped_if_the_sequences_did_not_skip_ahead(steps, doubts):
    steps.skip.side_effect = HaopError("no primary")
    with pytest.raises(Degraded, match="was not started"):
        restore(steps, doubts=doubts)
    steps.start.assert_not_called()
    steps.warn.assert_called_with(sequences.LOST, sequences.SKIP_AHEAD)
