"""An undo that returns to the data from before a dump needs `--accept-loss`. These tests need no PostgreSQL 14."""

from unittest.mock import Mock

import pytest

from haop.cli.commands import adopt_undo
from haop.cli.output import Result


class Reached(Exception):
    """The command has begun to give the data back."""


@pytest.fixture
def undo(haop, monkeypatch, tmp_path):
    """Return a function that runs the undo of a cluster whose old container lacks writes."""
    cluster, record = Mock(), Mock(released=False, container="shop-db-1")
    cluster.project.root = tmp_path
    for name, result in {
        "cli.commands.adopt._require_project": None,
        "cli.commands.adopt_undo.open_cluster": cluster,
        "cli.output.adopt.undo_plan": Result(),
        "restore.isolation.require_none": None,
        "steps.adoption.request.command_prefix": "haop",
        "steps.adoption.undo.plan": record,
        "steps.adoption.undo.lost_writes": "every write since Monday",
        "steps.adoption.undo.kept_data": None,
        "steps.protect.ladder.has_returned": False,
    }.items():
        monkeypatch.setattr(f"haop.{name}", Mock(return_value=result))
    monkeypatch.setattr(adopt_undo, "_give_back", Mock(side_effect=Reached))
    return lambda *options: haop("adopt", "--undo", "--yes", *options)


def test_yes_does_not_agree_to_the_loss(undo):
    refused = undo()
    assert (refused.code, "haop adopt --undo --accept-loss" in refused.err) == (2, True), refused


def test_accept_loss_does(undo):
    with pytest.raises(Reached):
        undo("--accept-loss")
