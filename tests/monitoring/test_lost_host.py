"""What the alert for a lost host does not wait for. `journeys/test_lost_machines.py` measures it on servers."""

import threading
import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from haop.agent.transport import Response
from haop.clients.etcd import client, https
from haop.errors import ConnectionFailed
from haop.model.service import Endpoint
from haop.monitoring import election, hosts
from haop.monitoring.snapshot import HostNews, Sampler, Snapshot
from tests import support
from tests.monitoring.tracking import Run, finding, having
from tests.observed import cluster, haop_toml, standby

pytestmark = pytest.mark.quick

MEMBERS = [Endpoint("127.0.0.1", port) for port in (1, 2, 3)]


@pytest.fixture
def asked(monkeypatch):
    """The members that got a request. Only the last one is left: without quorum it just reads the journal."""
    members = []

    def request(member, _tls, path, **_options):
        members.append(member)
        if (member, path) != (MEMBERS[-1], "/v3/kv/txn"):
            raise ConnectionFailed("timed out")
        return Response(200, {"responses": []})

    monkeypatch.setattr(https, "request", request)
    monkeypatch.setattr(client, "_SILENT", {})
    return members


def test_first_snapshot_names_the_host_and_probes_it_beside_the_servers(monkeypatch):
    both = threading.Barrier(2, timeout=10)

    def of_servers(_sampler):
        both.wait()
        unknown = {"vitals": {}, "paused": False, "events": (), "drilled_at": None, "slow": None, "is_overdue": False}
        return Snapshot(spec=haop_toml(), status=cluster(standby("db1"), standby("db2")), **unknown)

    def silent_hosts():
        both.wait()
        return [SimpleNamespace(name="h1", address="127.0.0.1")]

    monkeypatch.setattr(Sampler, "__init__", lambda *_: None)
    monkeypatch.setattr(Sampler, "snapshot", of_servers)
    seen = hosts._HostsSampler(None, SimpleNamespace(silent_hosts=silent_hosts, news=HostNews)).snapshot()
    assert [each.node for each in seen.observation.findings if each.code == "host-silent"] == ["h1"]


def test_short_silences_do_not_add_up_while_other_checks_are_pending():
    run, silent = Run(), having(finding("host-silent", "h1"), complete=False)
    for _ in range(3):
        assert run.alerts(silent, 10) + run.alerts(having(complete=False), 5) == []
    assert run.alerts(silent, 16) == [("HaopHostSilent", "firing")]


def test_journal_is_read_from_the_member_that_answered_last(asked, tmp_path):
    client.read_journal(MEMBERS, tmp_path)
    with pytest.raises(ConnectionFailed):
        client.get(MEMBERS, tmp_path, "key")
    asked.clear()
    client.read_journal(MEMBERS, tmp_path)
    assert asked == MEMBERS[-1:]


def test_notifier_without_a_majority_does_not_wait_for_etcd_between_observations(asked, monkeypatch, tmp_path):
    clock = SimpleNamespace(monotonic=lambda: 0)
    monkeypatch.setattr(election, "time", clock)
    part = election.Election(MEMBERS, tmp_path, "shop", "notify-h3")
    with monkeypatch.context() as healthy:
        healthy.setattr(client, "get", lambda *_: "notify")
        assert not part.is_sender(ask=True)
    clock.monotonic = lambda: 9
    part.share("{}")
    assert (part.is_sender(), part.changed_state(), asked) == (True, None, [])


@pytest.mark.parametrize(
    ("age", "probe", "is_silent", "codes"),
    [
        (10, TimeoutError, False, []),  # a firewall
        (31, TimeoutError, True, []),
        (91, TimeoutError, True, []),
        (31, ConnectionRefusedError, False, []),
        (91, ConnectionRefusedError, False, ["guard-stalled"]),
    ],
)
def test_host_without_node_and_etcd_is_probed_once_its_report_is_late(folder, age, probe, is_silent, codes):
    runtime = hosts.ReportedRuntime(support.make_project(folder / "shop", runtime="hosts").project)
    runtime._reports = dict.fromkeys(runtime._reports, ('{"containers": {}}', time.monotonic() - age))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(runtime, "_read", lambda: None)
        patch.setattr(hosts, "ports_on", lambda *_: {})
        patch.setattr(hosts.socket, "create_connection", Mock(side_effect=probe))
        assert bool(runtime.silent_hosts()) == is_silent
        assert [each.code for each in runtime.findings(cluster())] == codes
