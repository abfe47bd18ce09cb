"""How the monitor delivers and retries alerts, with a fake of Apprise."""

import json
import os
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from haop.agent import monitor

ALERT = {
    "status": "firing",
    "fingerprint": "1",
    "labels": {"alertname": "HaopNoPrimary", "severity": "critical"},
    "annotations": {"summary": "No primary", "description": "haop status"},
}


class FakeReceivers:
    """Stands in for Apprise and for the monitor's clock; retries run to their end within `monitor.notify`."""

    def __init__(self, folder):
        self.folder, self.failures, self.attempts, self.titles = folder, {}, Counter(), []
        self.now, self.on_sleep = 0, lambda: None

    def notify(self, **failures):
        """Send ALERT to an address for each scheme; the value is the number of attempts that fail."""
        self.failures = failures
        (self.folder / "addresses").write_text(" ".join(f"{scheme}://secret" for scheme in failures))
        return monitor.notify(ALERT)

    def instantiate(self, address):
        scheme = address.partition(":")[0]

        def notify(title, **_):
            self.attempts[scheme] += 1
            self.titles.append(title)
            if scheme == "raises" and self.attempts[scheme] <= self.failures[scheme]:
                raise OSError(address)
            return self.attempts[scheme] > self.failures[scheme]

        return SimpleNamespace(notify=notify)

    def sleep(self, seconds):
        self.now += seconds
        self.on_sleep()


@pytest.fixture
def receivers(tmp_path, monkeypatch):
    fake = FakeReceivers(tmp_path)
    monkeypatch.setenv("HAOP_CLUSTER", "shop")
    with ThreadPoolExecutor(2) as pool:
        replacements = {
            "SECRETS": tmp_path,
            "STATE": tmp_path,
            "LATEST": {},
            "POOL": pool,
            "apprise": SimpleNamespace(Apprise=fake),
            "time": SimpleNamespace(time=lambda: 1000, monotonic=lambda: fake.now, sleep=fake.sleep),
            "Thread": lambda target, args, **_: SimpleNamespace(start=lambda: target(*args)),
        }
        for name, value in replacements.items():
            monkeypatch.setattr(monitor, name, value)
        yield fake


@pytest.mark.parametrize("scheme", ["refuses", "raises"])
def test_failed_address_is_retried_until_it_accepts(receivers, scheme):
    assert receivers.notify(slack=0, **{scheme: 2})
    assert (receivers.attempts, receivers.now) == ({"slack": 1, scheme: 3}, 20)


def test_retries_stop_after_an_hour(receivers):
    receivers.notify(slack=0, mailto=1000)
    assert (receivers.attempts["mailto"], receivers.now) == (361, 3600)


def test_later_notification_of_the_alert_stops_the_retries(receivers):
    receivers.on_sleep = lambda: monitor.LATEST.update({"1": ALERT | {"status": "resolved"}})
    receivers.notify(slack=0, mailto=1000)
    assert receivers.attempts["mailto"] == 1


def test_retry_is_left_to_alertmanager_if_every_address_fails(receivers):
    assert not receivers.notify(slack=1, mailto=1)
    assert receivers.attempts == {"slack": 1, "mailto": 1}


def test_alert_counts_as_delivered_if_there_is_no_address(receivers):
    assert receivers.notify()


def test_log_line_has_the_result_of_each_address_and_only_its_scheme(receivers, capsys):
    receivers.notify(slack=0, raises=1)
    assert json.loads(capsys.readouterr().out.partition(" LOG:  haop: ")[2]) == {
        "alert": "HaopNoPrimary",
        "status": "firing",
        "receivers": {"slack (address 1)": True, "raises (address 2)": False},
    }


@pytest.mark.parametrize(
    ("drill", "age", "title"),
    [
        ("no-primary HaopNoPrimary", 299, "shop: drill: No primary"),
        ("no-primary HaopNoPrimary", 300, "shop: No primary"),
        ("test HaopTest", 0, "shop: No primary"),
    ],
    ids=["running drill", "killed drill", "drill of another alert"],
)
def test_title_marks_only_the_alerts_of_a_running_drill(receivers, tmp_path, drill, age, title):
    (tmp_path / "drill").write_text(drill)
    os.utime(tmp_path / "drill", (0, 1000 - age))
    receivers.notify(slack=0)
    assert receivers.titles == [title]
