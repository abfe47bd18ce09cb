"""What the watcher of a host reports about its containers, with a fake Docker."""

import json
from types import SimpleNamespace

import docker
import pytest

from haop.agent import reporter
from haop.clients.postgres import log
from haop.core.runtimes.compose import logs

pytestmark = pytest.mark.quick

DISK = ["df", "/data"]


class FakeContainer:
    def __init__(self, *, user="", lines=()):
        state = dict.fromkeys(("Paused", "Restarting", "OOMKilled"), False)
        state |= {"Status": "running", "Running": True, "FinishedAt": "", "ExitCode": 0, "Error": ""}
        state |= {"Health": {"Log": [{"Output": "SECRET"}]}}
        self.attrs = {"State": state, "Config": {"Image": "postgres:17", "User": user, "Env": ["PASSWORD=SECRET"]}}
        self.result, self.executed, self.lines = (0, b"10%"), [], lines
        self.labels = {}

    def stop(self, code=0):
        self.attrs["State"] |= {"Status": "exited", "Running": False, "ExitCode": code}

    def exec_run(self, argv, *, user, stderr):
        self.executed.append((argv, user, stderr))
        if isinstance(self.result, Exception):
            raise self.result
        return self.result

    def logs(self, **_):
        return "".join(f"{line}\n" for line in self.lines).encode()


@pytest.fixture
def clock(monkeypatch):
    fake = SimpleNamespace(now=1000.0)
    monkeypatch.setattr(reporter, "time", SimpleNamespace(monotonic=lambda: fake.now, time=lambda: fake.now))
    return fake


@pytest.fixture
def report(clock):
    """Reports of a host with the node db1, as the monitoring container reads them."""
    settings = {"host": "h1", "key": "/haop/shop/reports/h1", "commands": {"db1": {"disk": DISK}}}
    reports = reporter.Reporter(settings, ["db1"])
    return lambda **containers: json.loads(json.dumps(reports.report(containers)))


def log_line(text, code="25006"):
    return f"2026-01-31 12:00:00.123 UTC [42] {code} \tshop\t{text}"


def test_report_has_the_state_of_each_container_and_no_secret(report):
    stopped = FakeContainer()
    stopped.stop(code=3)
    found = report(db1=FakeContainer(), backup=stopped)
    assert found["host"] == "h1"
    assert {name: each["Running"] for name, each in found["containers"].items()} == {"db1": True, "backup": False}
    assert found["containers"]["backup"]["Image"] == "postgres:17"
    assert "3" in logs.exit_reason(found["containers"]["backup"])
    assert "SECRET" not in json.dumps(found)


def test_report_of_an_unchanged_host_differs_from_the_last(report, clock):
    first = report()
    clock.now += reporter.INTERVAL_SECONDS
    assert report() != first


@pytest.mark.parametrize(("configured", "user"), [("", "postgres"), ("1000:1000", "1000:1000")])
def test_command_runs_as_the_user_of_the_service_with_a_time_limit(report, configured, user):
    node = FakeContainer(user=configured)
    assert report(db1=node)["outputs"] == {"db1": {"disk": "10%"}}
    assert node.executed == [(["timeout", "10", *DISK], user, False)]


def test_command_runs_again_only_after_its_interval(report, clock):
    node = FakeContainer()
    report(db1=node)
    node.result = (0, b"96%")
    clock.now += reporter.COMMAND_SECONDS - 1
    assert report(db1=node)["outputs"] == {"db1": {"disk": "10%"}}
    clock.now += 1
    assert report(db1=node)["outputs"] == {"db1": {"disk": "96%"}}


@pytest.mark.parametrize("result", [(124, b"half of it"), docker.errors.APIError("is not running")])
def test_failed_command_has_no_output_not_even_the_last_one(report, clock, result):
    node = FakeContainer()
    report(db1=node)
    node.result = result
    clock.now += reporter.COMMAND_SECONDS
    assert report(db1=node)["outputs"] == {"db1": {"disk": None}}


def test_stopped_service_has_no_output_and_a_new_one_as_soon_as_it_runs(report):
    node = FakeContainer(lines=[log_line("ERROR:  cannot execute INSERT in a read-only transaction")])
    report(db1=node)
    node.stop()
    found = report(db1=node)
    assert (found["outputs"], found["read_only_errors"], len(node.executed)) == ({}, {}, 1)
    node = FakeContainer()
    node.result = (0, b"11%")
    assert report(db1=node)["outputs"] == {"db1": {"disk": "11%"}}


def test_errors_of_writes_on_a_standby_are_reported_without_their_statements(report):
    lines = [
        log_line("ERROR:  cannot execute INSERT in a read-only transaction"),
        log_line("STATEMENT:  INSERT INTO cards VALUES ('SECRET')"),
        log_line("STATEMENT:  INSERT INTO notes VALUES ('SECRET\tERROR: a pasted log')"),
        "\t" + log_line("ERROR:  SECRET, in the second line of a statement"),
        log_line('ERROR:  invalid input syntax for type integer: "SECRET"', code="22P02"),
    ]
    found = report(db1=FakeContainer(lines=lines), backup=FakeContainer(lines=lines))["read_only_errors"]
    assert found == {"db1": lines[:1]}
    assert [(entry.code, entry.client) for entry in log.parse(found["db1"], "db1")] == [("25006", "shop")]


@pytest.mark.parametrize(("count", "kept"), [(20, [*range(20)]), (50, [*range(10), *range(40, 50)])])
def test_of_many_errors_the_first_and_the_last_are_reported(report, count, kept):
    lines = [log_line(f"ERROR:  number {number}") for number in range(count)]
    assert report(db1=FakeContainer(lines=lines))["read_only_errors"] == {"db1": [lines[each] for each in kept]}


def test_failed_command_is_repeated_for_the_next_report(report, clock):
    """Else an endpoint would count as broken for half a minute after each failover."""
    container = FakeContainer()
    container.result = (1, b"")
    assert report(db1=container)["outputs"] == {"db1": {"disk": None}}
    container.result = (0, b"fine")
    clock.now += reporter.INTERVAL_SECONDS
    assert report(db1=container)["outputs"] == {"db1": {"disk": "fine"}}


@pytest.mark.parametrize(("created", "started", "down"), [
    ((10, 10), (990, 995), [900, 1000]), ((10, 10), (20, 995), None), ((980, 980), (990, 995), None),
], ids=["power cut", "only the watcher has restarted", "haop down and up"])  # fmt: skip
@pytest.mark.usefixtures("clock")
def test_host_was_down_if_docker_has_started_all_its_containers_again(created, started, down):
    containers = {"db1": FakeContainer(), "watch-h1": FakeContainer()}
    for container, *times in zip(containers.values(), created, started, strict=True):
        texts = (f"1970-01-01T00:{each // 60:02}:{each % 60:02}.123456789Z" for each in times)
        container.attrs["Created"], container.attrs["State"]["StartedAt"] = texts
    reports = reporter.Reporter({"host": "h1", "key": "h1", "commands": {}}, [])
    reports.resume({"at": 900}, containers)
    assert json.loads(json.dumps(reports.report(containers)))["down"] == down
