"""A failure that does not end a command still reaches the operator."""

import ast
import errno
import logging
import re
import sys
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

import haop
from haop.addons.pooler import feature as pooler
from haop.cli import terminal
from haop.core.cluster import adopted_volume
from haop.core.operations import post_restore
from haop.core.state.records.pairing import Stage
from haop.errors import ConnectionFailed, HaopError
from haop.guard import actions
from haop.steps.follow import unpairing
from haop.system import tolerance
from haop.system.tolerance import tolerated

ANY_ERROR = re.compile(r"\b(HaopError|Exception|BaseException)\b")


@pytest.fixture(autouse=True)
def _as_in_a_command(monkeypatch):
    monkeypatch.setattr(tolerance, "_REPORTED_AT", {})
    monkeypatch.setattr(logging, "lastResort", None)
    # Without a parent its records do not reach pytest's handlers.
    monkeypatch.setattr(logging.getLogger("haop"), "parent", None)
    terminal.show_warnings()


def drops_any_error(node):
    if isinstance(node, ast.Call):
        name = getattr(node.func, "id", None) or getattr(node.func, "attr", None)
        return name == "suppress" and ANY_ERROR.search(ast.unparse(node))
    if isinstance(node, ast.ExceptHandler) and isinstance(node.body[0], ast.Pass | ast.Continue):
        return node.type is None or ANY_ERROR.search(ast.unparse(node.type))
    return False


def unexplained(source):
    """The lines that drop every error of haop, without a comment beside or above them."""
    lines = ["", *source.splitlines()]
    found = [node.lineno for node in ast.walk(ast.parse(source)) if drops_any_error(node)]
    return [at for at in found if "  # " not in lines[at] and not lines[at - 1].lstrip().startswith("#")]


def test_each_dropped_error_has_a_reason():
    """Use `tolerated`, name a subclass, or say in a comment who reports the failure."""
    assert unexplained("with suppress(OSError, HaopError): f()") == [1]
    assert unexplained("try: f()\nexcept HaopError: pass") == [2]
    sources = {path: path.read_text(encoding="utf-8") for path in Path(haop.__file__).parent.rglob("*.py")}
    assert not [f"{path}:{at}" for path, text in sources.items() if ANY_ERROR.search(text) for at in unexplained(text)]


def fail(consequence, reason):
    with tolerated(consequence):
        raise HaopError(reason)


def test_warning_goes_to_standard_error_and_cannot_imitate_a_line(capsys):
    fail("a volume is left", "in use\nerror: no")
    assert capsys.readouterr() == ("", "warning: a volume is left: in use\n  error: no\n")


def test_loop_repeats_a_warning_every_five_minutes(capsys, monkeypatch):
    for second in range(400):
        monkeypatch.setattr(tolerance, "time", Mock(monotonic=Mock(return_value=second)))
        fail("paused", str(second))
    fail("another", "why")
    assert capsys.readouterr().err == "warning: paused: 0\nwarning: paused: 300\nwarning: another: why\n"


@pytest.mark.parametrize("kind", [KeyboardInterrupt, OSError, KeyError])
def test_other_errors_pass(kind):
    with pytest.raises(kind), tolerated("nothing"):
        raise kind


def test_warning_that_cannot_be_printed_stops_nothing(monkeypatch):
    write = Mock(side_effect=OSError(errno.ENOSPC, "full"))
    monkeypatch.setattr(sys, "stderr", Mock(write=write))
    fail("a volume is left", "in use")
    write.assert_called_once()


def test_route_that_was_not_tried_is_named(tmp_path, capsys, monkeypatch):
    broken = Mock(routes=Mock(side_effect=HaopError("no Docker")))
    broken.name = "endpoint"
    monkeypatch.setattr(post_restore, "features", lambda _: [broken, Mock(routes=lambda _: ["next"])])
    assert [*post_restore._routes(Mock(project=Mock(records=tmp_path)))][-1] == "next"
    assert capsys.readouterr().err == "warning: no write was tried through the endpoint: no Docker\n"


@pytest.mark.parametrize(("stage", "warnings"), [(Stage.FOLLOWER, 1), (Stage.SOURCE, 0)])
def test_deleted_follower_says_that_its_source_keeps_wal(stage, warnings, tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(unpairing.pairing, "read", lambda _: Mock(stage=stage, term=1, peer="one"))
    monkeypatch.setattr(unpairing.channel, "ask", Mock(side_effect=ConnectionFailed("refused")))
    for name in ("_forget", "link_of"):
        monkeypatch.setattr(unpairing, name, Mock())
    unpairing.after_deletion(Mock(records=tmp_path))
    assert capsys.readouterr().err.count("warning: one was not reached, and may keep WAL") == warnings


@pytest.mark.parametrize(("state", "warnings"), [("running", 1), ("exited", 0)])
def test_stop_that_was_not_counted(state, warnings, capsys):
    cluster = Mock()
    cluster.project.spec.application.volumes = {"db1": "data"}
    cluster.runtime.containers().inspect.return_value = {"State": {"Status": state}}
    cluster.runtime.containers().execute.side_effect = HaopError("full")
    adopted_volume.count_stop(cluster)
    assert capsys.readouterr().err.count("an earlier copy of the volume of db1: full") == warnings


def test_broken_pooler_does_not_hide_the_pools_of_the_next(monkeypatch):
    broken, working = Mock(), Mock()
    broken.runtime.run_script.side_effect = HaopError("no answer")
    working.runtime.run_script.return_value = "database\nshop\n"
    monkeypatch.setattr(pooler.RunningPooler, "of", lambda _: (broken, working))
    assert pooler.pools(Mock()) == ({"database": "shop", "pooler": working.service.name},)


def test_unreadable_losses_are_not_audited_as_no_loss(monkeypatch):
    monkeypatch.setattr(actions.losses, "read", Mock(side_effect=HaopError("damaged")))
    actions.Actions.reinstate(guard := MagicMock(), "no standby")
    assert guard._record.call_args.kwargs == {"loss": "unknown: damaged"}
