"""Over hosts the notifier knows the application's endpoint only from a watcher's report."""

from functools import partial
from types import SimpleNamespace

import pytest

from haop.addons.endpoint import findings
from haop.addons.endpoint.running import Running
from haop.monitoring import hosts
from tests import support
from tests.observed import haop_toml

pytestmark = pytest.mark.quick


@pytest.mark.parametrize(("check", "is_refused"), [("f\n", False), ("t\n", True), (None, True)])
def test_report_answers_what_status_asks_of_the_endpoint(check, is_refused):
    report = {"outputs": {"endpoint": {"check": check, "died": ""}}}
    endpoint = Running("endpoint", partial(hosts._output, report, "endpoint"), "h1")
    answer = findings._ask(SimpleNamespace(project=SimpleNamespace(spec=haop_toml())), endpoint, is_served=False)
    assert bool(answer.problem) is is_refused


def test_only_a_change_of_the_endpoint_brings_the_slow_checks_forward(folder, monkeypatch):
    reports, outdated = iter([{"h1": True}, {"h1": True}, {"h1": False}, {"h1": False}, {}]), []
    cluster = support.make_project(folder)
    sampler = hosts._HostsSampler(
        cluster, SimpleNamespace(adopted_endpoints=SimpleNamespace(states=partial(next, reports)))
    )

    def refresh(_seconds):
        outdated.append(sampler._is_outdated)
        sampler._is_outdated = False

    monkeypatch.setattr(hosts, "time", SimpleNamespace(sleep=refresh))
    with pytest.raises(StopIteration):
        sampler.watch_adopted_services()
    assert outdated == [True, False, True, False, True]
