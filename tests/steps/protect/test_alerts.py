"""The messages about one protected container, with a user's delays. Each test leaves the container healthy."""

import re
import time
from contextlib import suppress

import pytest
import requests

from haop.system.clock import TIME_SCALE
from haop.system.waiting import wait_until
from tests import support
from tests.monitoring.receiver import Receiver
from tests.monitoring.support import docker_bridge_address
from tests.steps.protect.stack import protected

pytestmark = pytest.mark.usefixtures("default_timings")

_LONGER_THAN_DELAYS = 80  # seconds: most alerts wait for a minute, and their findings for a refresh
_OF_CLUSTERS = re.compile(r"failover|standby|haop (switchover|rejoin|rebuild|restart|promote)|invalid port")


class Inbox:
    """The messages that a test has not read yet."""

    def __init__(self, receiver):
        self._receiver = receiver

    def unread(self):
        """Return the messages, except those about the disk, which other tests really fill."""
        return [each for each in self._receiver.messages if "is filling up" not in each["title"]]

    def next(self, title):
        """Wait for a message, assert that its title matches, and return its body."""
        message = wait_until(self.unread, deadline=240, waiting_for=title)[0]
        self._receiver.messages.remove(message)
        assert re.search(title, message["title"].partition(": ")[2]), message
        assert not _OF_CLUSTERS.search(message["message"]), message
        return message["message"]

    def assert_silence(self):
        time.sleep(_LONGER_THAN_DELAYS)
        assert self.unread() == []


@pytest.fixture(scope="module")
def receiver():
    with Receiver().running() as running:
        yield running


@pytest.fixture(scope="module")
def metrics_port():
    return support.free_ports(1)


@pytest.fixture(scope="module")
def stack(receiver, metrics_port):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(TIME_SCALE, "1")
        with protected() as running:
            edit(running, "haop.toml", "# [notify]", "[notify]")
            edit(running, "haop.toml", "# metrics = 9788", f"metrics = {metrics_port}")
            with (running.project / ".env").open("a") as file:
                file.write(f"NOTIFY_URLS={receiver.url}\nHEARTBEAT_URL={receiver.url.replace('json', 'http')}\n")
            running.haop("up", "--yes")
            yield running


@pytest.fixture
def inbox(receiver):
    yield Inbox(receiver)
    unread, receiver.messages = Inbox(receiver).unread(), []
    assert unread == []


def edit(stack, name, old, new):
    text = (stack.project / name).read_text()
    assert old in text
    (stack.project / name).write_text(text.replace(old, new, 1))


def await_page(url, text):
    def has_text():
        with suppress(requests.RequestException):
            return text in requests.get(url, timeout=20).text

    wait_until(has_text, deadline=120, pause=1, waiting_for=f"{text} at {url}")


def test_guard_sends_test_message_heartbeat_and_metrics(stack, inbox, receiver, metrics_port):
    assert "warning" not in stack.haop("notify", "test")
    assert any(stack.project.name in title for title in receiver.titles())
    inbox.next("^a test$")
    wait_until(lambda: receiver.beats, deadline=90, waiting_for="a heartbeat")
    await_page(f"http://127.0.0.1:{metrics_port}/metrics", "haop_observed 1.0")
    running = stack.docker("ps", "--format", "{{.Names}}", "--filter", f"name=^{stack.name}-ha")
    assert sorted(running.split()) == [stack.backup, stack.guard]


def test_stopped_database_alerts_and_resolves(stack, inbox):
    stack.docker("compose", "stop")
    assert "Do: start it: docker compose" in inbox.next("^the service db .* does not answer: stopped")
    stack.up()
    assert "Writes: work" in inbox.next("^solved: .* does not answer")


def test_stopped_backup_service_alerts_and_resolves(stack, inbox):
    stack.docker("stop", stack.backup)
    assert "haop up" in inbox.next("^backup ")
    stack.haop("up")
    inbox.next("^solved: backup ")


def test_planned_work_sends_nothing(stack, inbox):
    """Its silence also shows that the tests before it have caused no late message."""
    stack.docker("compose", "restart")
    stack.await_server()
    stack.await_archive()
    stack.haop("down", "--yes")
    stack.haop("up")
    stack.up("--force-recreate")
    stack.await_archive()
    stack.haop("restore", "cluster", "--latest", "--yes")
    inbox.assert_silence()


def test_monitoring_has_prometheus_and_reports_a_stopped_guard(stack, inbox, receiver):
    port, files = support.free_ports(4), {each: (stack.project / each).read_text() for each in ("haop.toml", ".env")}
    # The container of [monitoring] has a loopback interface of its own.
    with Receiver(docker_bridge_address()).running() as bridged:
        try:
            edit(stack, ".env", receiver.url, bridged.url)
            edit(stack, "haop.toml", "\n[notify]", f"\n[monitoring]\nport = {port}")
            stack.haop("up", "--yes")
            await_page(f"http://127.0.0.1:{port}/api/v1/query?query=haop_observed==1", '"value"')
            stack.docker("stop", stack.guard)
            assert "Do: haop up" in Inbox(bridged).next("^no metrics")
            stack.haop("up")
            Inbox(bridged).next("^solved: no metrics")
        finally:
            for name, text in files.items():
                (stack.project / name).write_text(text)
            stack.haop("up", "--yes", "--prune")
