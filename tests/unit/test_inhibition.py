"""A cause hides its effects, but neither an exit code nor the need for an alert."""

from types import SimpleNamespace
from typing import get_args

import pytest

from haop.core.cluster import stopped_services
from haop.model import catalogue
from haop.model.catalogue import inhibition
from haop.model.config.deployment import COMPOSE
from haop.model.finding import Finding, Severity
from haop.model.hint import Command, Hint, only_up
from haop.monitoring.alerts import alert_of
from tests.observed import cluster, stopped

ENTRIES = catalogue.status_entries()
CAUSES = [entry for entry in ENTRIES.values() if entry.hides or entry.remedies or entry.prevents]


def finding(code, node=None, hint=None):
    return Finding(code=code, severity=ENTRIES[code].severities[0], message="", node=node, hint=hint)


@pytest.mark.parametrize("cause", CAUSES, ids=lambda entry: entry.code)
def test_cause_alerts_and_is_as_severe_as_what_it_hides(cause):
    rank = list(Severity).index
    assert Severity.INFO not in cause.severities
    assert alert_of(finding(cause.code))
    assert {*cause.remedies} <= ENTRIES.keys()
    assert {*cause.prevents} <= {*get_args(Command.__value__)}
    for effect in (ENTRIES[each.code] for each in cause.hides):
        assert max(map(rank, cause.severities)) <= min(map(rank, effect.severities))
        assert effect not in CAUSES, "two findings could hide each other"


@pytest.mark.parametrize("code", ["superseded", "source-no-primary", "primary-not-in-haop-toml"])
def test_primary_elsewhere_is_the_only_finding(code):
    assert inhibition.apply([finding("no-primary"), finding(code)]) == (finding(code),)


def test_replaced_service_comes_first_hides_the_endpoint_and_prevents_up():
    cause, other = finding("service-replaced"), finding("slot-lost", "db2", Hint("haop rebuild db2", "rebuild"))
    down = [finding("addon-down", name, only_up()) for name in ("endpoint", "backup")]
    assert inhibition.apply([*down, other, cause]) == (cause, finding("addon-down", "backup"), other)
    assert inhibition.apply([*down, other]) == (*down, other)


def test_outage_under_a_held_guard_stays_and_has_its_hint():
    held = finding("guard-held", hint="fg")
    assert inhibition.apply([finding("no-primary", hint=only_up()), held]) == (finding("no-primary", hint="fg"), held)


def test_code_of_another_version_stays():
    unknown = Finding(code="of-the-future", severity=Severity.ERROR, message="")
    assert inhibition.apply([unknown]) == (unknown,)


def test_missing_adopted_volume_has_the_only_hint(monkeypatch, tmp_path):
    monkeypatch.setattr(stopped_services.adopted_volume, "missing", lambda *_: "db1")
    spec = SimpleNamespace(follows=False, application=SimpleNamespace(volumes={"db1": "data"}))
    shop = SimpleNamespace(project=SimpleNamespace(records=tmp_path, spec=spec), deployment=COMPOSE)
    found = [finding("unreachable", "db1", only_up()), finding("no-primary", hint=only_up())]
    outage, node = stopped_services.explained(shop, cluster(stopped("db1")), found)
    assert outage.message == "no node answers: the adopted volume data is not on this machine"
    assert "haop restore cluster" in outage.hint
    assert node == finding("unreachable", "db1")
