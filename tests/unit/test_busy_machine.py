"""One slow answer, as on a busy machine, ends no command that is halfway."""

from unittest.mock import Mock

import pytest

from haop.core.engines import nodes
from haop.core.engines.patroni import roles
from haop.core.engines.patroni.control import NoCandidate
from haop.errors import Refused
from haop.model.status import NoAnswer
from tests.observed import cluster, primary, standby, stopped, unreachable

HEALTHY = cluster(primary("db1"), standby("db2"))
SILENT = cluster(unreachable("db1", "timeout expired", kind=NoAnswer.SILENT), standby("db2"))
STOPPED = cluster(stopped("db1"), standby("db2"))
NO_CANDIDATE = NoCandidate("Patroni of db1 refuses: switchover is not possible: no good candidates have been found")


@pytest.mark.parametrize(("answers", "expected"), [([SILENT, SILENT, HEALTHY], HEALTHY), ([STOPPED, HEALTHY], STOPPED)])
def test_only_a_silent_primary_is_asked_again(answers, expected):
    assert nodes.observe_after_stall(Mock(side_effect=answers)) is expected


def test_primary_that_stays_silent_ends_the_wait(monkeypatch):
    monkeypatch.setattr(nodes, "STALL_SECONDS", 0.01)
    assert nodes.observe_after_stall(lambda: SILENT) is SILENT


def test_patroni_is_asked_again_if_it_has_found_no_candidate():
    patroni = Mock(request=Mock(side_effect=[NO_CANDIDATE, None]))
    roles.request_switchover(patroni, Mock(old="db1", new="db2"))
    assert patroni.request.call_count == 2


@pytest.mark.parametrize(("refusal", "seconds"), [(Refused("leader name does not match"), 60), (NO_CANDIDATE, -1)])
def test_other_and_lasting_refusals_are_raised(monkeypatch, refusal, seconds):
    monkeypatch.setattr(roles, "_READY_SECONDS", seconds)
    with pytest.raises(Refused) as raised:
        roles.request_switchover(Mock(request=Mock(side_effect=[refusal, None])), Mock())
    assert raised.value is refusal
