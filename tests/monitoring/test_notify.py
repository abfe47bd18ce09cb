"""The guard sends notifications, and retries a receiver that was unreachable."""

import io
import logging
from pathlib import Path

import pytest

from haop.cluster import Cluster
from haop.guard import process
from haop.model.finding import Finding, Severity
from haop.monitoring import notifications
from haop.monitoring.notifications import Notification, NotifyType, from_event, from_findings
from haop.operations.up import up
from haop.project import load
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.guard.conftest import await_primary, await_watching
from tests.monitoring.receiver import Receiver
from tests.monitoring.support import with_notify_urls
from tests.support import Quiet

pytestmark = pytest.mark.filterwarnings("ignore:'imghdr' is deprecated")  # Apprise needs it before Python 3.13


def with_notify(cluster: Cluster, url: str) -> Cluster:
    root = cluster.project.root
    config, env = root / "haop.toml", root / ".env"
    config.write_text(config.read_text().replace("# [notify]", "[notify]"))
    env.write_text(f"{env.read_text()}NOTIFY_URLS='{url}'\n")
    return Cluster.of(load(root))


@pytest.mark.core
def test_failover_is_notified_once_to_each_receiver_with_retry(runtime: str, haop: Haop) -> None:
    with support.folder() as folder, Receiver().running() as receiver, Receiver().running() as other:
        made = support.make_project(folder / "shop", runtime=runtime, guard=True)
        with support.running(with_notify(made, f"{other.url} {receiver.url}")) as shop:
            assert haop("-C", str(shop.project.root), "notify", "test").code == 0
            assert receiver.titles() == [f"{shop.project.spec.name}: a test"]
            await_watching(shop)
            receiver.broken, old = True, support.primary_of(shop)
            shop.runtime.kill(old)
            new = await_primary(shop, but=old)
            wait_until(lambda: receiver.refused, deadline=60, waiting_for="the first attempt")
            receiver.broken = False
            name = shop.project.spec.name
            back = f"{name}: {old} follows the primary again"
            wait_until(
                lambda: back in receiver.titles() and back in other.titles(), deadline=120, waiting_for="both messages"
            )
            assert receiver.titles()[1:] == other.titles()[1:] == [f"{name}: {new} is the primary now", back]
            process.stop(shop.project)
            (shop.project.state / "guard" / "state.json").write_text('{"at": "2026-01-01T00:00:00+00:00"}')
            up(shop, Quiet())
            late = f"{name}: the guard started late"
            wait_until(lambda: late in receiver.titles(), deadline=120, waiting_for="the message of the next guard")


def test_heartbeat_works_without_notify_table_but_notify_test_is_refused(folder: Path, haop: Haop) -> None:
    with Receiver().running() as receiver:
        made = support.make_project(folder / "shop", guard=True)
        with support.running(with_notify_urls(made, receiver.url)) as shop:
            done = haop("-C", str(shop.project.root), "notify", "test")
            assert (done.code, receiver.titles()) == (2, [])
            assert "add [notify]" in done.err
            wait_until(lambda: receiver.beats, deadline=120, waiting_for="a heartbeat")


@pytest.mark.quick
def test_exec_receiver_gets_title_and_text(tmp_path: Path) -> None:
    program, notification = tmp_path / "tell", Notification("shop: a title", "a $(text)", NotifyType.FAILURE)
    assert notifications.send(1, f"exec://{program}", notification) == ("exec (address 1)", False)
    program.write_text('#!/bin/sh\necho "$1|$2" >"$0.told"\n')
    program.chmod(0o700)
    assert notifications.send(1, f"exec://{program}", notification) == ("exec (address 1)", True)
    assert program.with_suffix(".told").read_text() == "shop: a title|a $(text)\n"


@pytest.mark.quick
@pytest.mark.parametrize("url", ["https://example.com/services/SECRET", "slack://a/b/SECRET!", "SECRET"])
def test_invalid_notify_url_is_not_logged(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    log = io.StringIO()
    monkeypatch.setattr(logging.root, "handlers", [logging.StreamHandler(log)])
    name, received = notifications.send(1, url, Notification("a title", "", NotifyType.FAILURE))
    assert not received
    assert "SECRET" not in name + log.getvalue()


@pytest.mark.quick
def test_failover_is_notified_but_up_is_not() -> None:
    assert from_event("shop", "up", "done", None, None) is None
    failover = from_event("shop", "guard failover", "done", "db2", "db1: its process ended")
    assert failover
    assert (failover.title, failover.text, failover.notify_type) == (
        "shop: db2 is the primary now",
        "db1: its process ended",
        NotifyType.WARNING,
    )


@pytest.mark.quick
def test_finding_is_notified_when_it_begins_and_ends() -> None:
    bad = Finding(code="backup-failed", severity=Severity.ERROR, node="backup", message="no space", hint="haop backup")
    small = Finding(code="drill-overdue", severity=Severity.INFO, message="a drill is overdue")
    ((key, problem, notification),) = from_findings("shop", {}, [bad, small])
    assert (key, problem, notification.title) == ("backup-failed backup", "no space", "shop: no space")
    assert from_findings("shop", {key: "no space"}, [bad]) == ()
    slow = Finding(code="lagging", severity=Severity.WARNING, node="db2", message="db2 lags")
    assert [notification.notify_type for *_, notification in from_findings("shop", {key: "no space"}, [bad, slow])] == [
        NotifyType.WARNING
    ]
    ((key, problem, notification),) = from_findings("shop", {key: "no space"}, [])
    assert (key, problem, notification.title) == ("backup-failed backup", None, "shop: solved: no space")
