"""The last line of a command that has stopped the database, for the errors that are hard to provoke on servers."""

import errno
from unittest.mock import Mock

import pytest

from haop.cli.terminal import report_error
from haop.core.operations.outage import Outage
from haop.errors import HaopError, HostUnreachable
from haop.system.progress import NO_PROGRESS


def failed(error, *causes):
    """An outage that has got this error, and then observed these causes."""
    outage = Outage(Mock(), NO_PROGRESS)
    outage.cause, outage.start = Mock(side_effect=causes), Mock()
    with pytest.raises(type(error)), outage.ended_on_error():
        raise error
    return outage


def test_nothing_starts_if_the_state_is_unknown(capsys):
    failed(error := OSError(errno.ENOSPC, "full"), HostUnreachable("no Docker")).start.assert_not_called()
    assert report_error(error) == 1
    assert capsys.readouterr().err.endswith("  the database may be down; remove the cause, then: haop up\n")


def test_ctrl_c_starts_nothing():
    failed(KeyboardInterrupt(), "no primary").start.assert_not_called()


def test_result_outlasts_an_error_that_replaces_the_first(capsys):
    """As in a minor upgrade."""
    error = HaopError("the upgrade is not complete", hint="haop upgrade")
    error.__cause__ = HaopError("first")
    failed(error.__cause__, "no primary", None)
    report_error(error)
    assert capsys.readouterr().err.endswith("hint:  haop upgrade\n  the database runs again\n")
