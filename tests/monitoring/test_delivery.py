"""Delivery through Apprise and programs, to stand-ins on the loopback interface."""

import io
import json
import logging
import subprocess
import sys
import threading
from base64 import b64encode
from contextlib import contextmanager, suppress
from datetime import timedelta
from urllib.parse import urlsplit

import apprise
import pytest
import requests
from apprise.plugins.telegram import NotifyTelegram

from haop.core.project import Event
from haop.monitoring import delivery, delivery_process
from haop.monitoring.messages import Message
from haop.monitoring.notifier import Notifier
from haop.monitoring.observation import Observation
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK, TIME_SCALE
from haop.system.waiting import wait_until
from tests.monitoring.receiver import Receiver

pytestmark = [
    pytest.mark.quick,
]

MESSAGE = Message(id="1", alert="HaopFinding", kind="failure", title="shop: a <title>", body="a $(text) & <b>")


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setenv(TIME_SCALE, "0.005")


@pytest.fixture
def receiver():
    with Receiver().running() as running:
        yield running


def failovers(*nodes):
    now = SYSTEM_CLOCK.now()
    events = (Event(at=now, actor="root", action="guard failover", outcome="done", node=node) for node in nodes)
    return Observation(machine="host1", events=tuple(events), primary=nodes[-1], complete=True)


@contextmanager
def notifying(file, seen, *urls):
    notifier = Notifier("shop", delivery.recipients(urls), file, SYSTEM_CLOCK.now() - timedelta(minutes=1))
    until = threading.Event()
    thread = threading.Thread(target=notifier.run, args=(lambda: seen, until))
    thread.start()
    try:
        yield
    finally:
        until.set()
        thread.join()


def test_webhook_gets_title_body_and_type(receiver):
    (recipient,) = delivery.recipients([receiver.url])
    assert recipient.send(MESSAGE)
    (sent,) = receiver.messages
    assert (sent["title"], sent["message"], sent["type"]) == (MESSAGE.title, MESSAGE.body, "failure")


def test_plain_webhook_keeps_its_path_query_and_login(receiver, caplog):
    path = "/a%2Fb/SECRET/?token=SECRET%2B1&format=x&method=get&a=1&a=2"
    (recipient,) = delivery.recipients([f"http://me:SECRET%40€@{urlsplit(receiver.url).netloc}{path}"])
    assert (recipient.name, recipient.problem, recipient.send(MESSAGE)) == ("http (address 1)", None, True)
    assert receiver.requests == [(path, f"Basic {b64encode('me:SECRET@€'.encode()).decode()}")]
    (sent,) = receiver.messages
    assert (sent["title"], sent["message"], sent["type"]) == (MESSAGE.title, MESSAGE.body, "failure")
    receiver.broken = True
    assert not recipient.send(MESSAGE)
    assert "SECRET" not in repr(recipient) + caplog.text


def test_malformed_answer_does_not_log_the_address(receiver, caplog):
    (recipient,) = delivery.recipients([f"http://{urlsplit(receiver.url).netloc}/malformed/SECRET"])
    assert (recipient.send(MESSAGE), "SECRET" in caplog.text) == (True, False)


def test_redirection_that_drops_the_message_is_no_delivery(receiver):
    (recipient,) = delivery.recipients([f"http://{urlsplit(receiver.url).netloc}/moved"])
    assert (recipient.send(MESSAGE), len(receiver.requests)) == (False, 1)


def test_https_address_of_a_known_service_goes_to_its_plugin(monkeypatch):
    services = []
    monkeypatch.delattr(requests.Session, "send")  # nothing may leave this machine
    monkeypatch.setattr(apprise.Apprise, "notify", lambda sender, **_: services.append(sender[0].service_name))
    (recipient,) = delivery.recipients([f"https://discord.com/api/webhooks/{'1' * 18}/{'t' * 64}"])
    recipient.send(MESSAGE)
    assert services == ["Discord"]


def test_type_is_sent_by_an_apprise_without_enums(receiver, monkeypatch):
    """Before 1.9.4, `NotifyType` is a plain class with constants."""
    monkeypatch.setattr(apprise, "NotifyType", type("NotifyType", (), {"FAILURE": apprise.NotifyType.FAILURE}))
    (recipient,) = delivery.recipients([receiver.url])
    assert recipient.send(MESSAGE)
    assert [sent["type"] for sent in receiver.messages] == ["failure"]


def test_address_whose_parser_raises_does_not_stop_the_others(receiver, monkeypatch):
    """Older versions of Apprise raise for a bracket in the host."""
    instantiate = apprise.Apprise.instantiate

    def strict(url):
        urlsplit(url)
        return instantiate(url)

    monkeypatch.setattr(apprise.Apprise, "instantiate", strict)
    bad, good = delivery.recipients(["json://[::1", receiver.url])
    assert (bad.name, bad.send(MESSAGE), good.send(MESSAGE)) == ("address 1, which Apprise cannot read", False, True)


def test_child_process_sends_and_leaves_apprise_unloaded(receiver):
    script = f"""
import sys
from haop.monitoring.delivery_process import Message, recipients
print([each.send({MESSAGE!r}) for each in recipients(sys.argv[1:])], "apprise" in sys.modules)"""
    with Receiver().running() as refusing:
        refusing.broken = True
        urls = receiver.url, receiver.url.replace("json", "http"), refusing.url, "unreadable"
        output = subprocess.check_output((sys.executable, "-c", script, *urls), text=True)
    assert output == "[True, True, False, False] False\n"
    assert ([each["message"] for each in receiver.messages], refusing.refused) == ([MESSAGE.body] * 2, 1)


def test_child_process_gives_the_same_queues_and_its_failure_loses_no_message(receiver, monkeypatch):
    urls = receiver.url, "ntfys://user:secret@localhost/b/a"
    found = delivery_process.recipients(urls)
    monkeypatch.setattr(sys, "executable", "/nonexistent")
    assert [each.key for each in found] == [each.key for each in delivery_process.recipients(urls)]
    assert (found[0].send(MESSAGE), receiver.titles()) == (True, [MESSAGE.title])


def test_program_gets_title_and_body(tmp_path):
    program = tmp_path / "page"
    (recipient,) = delivery.recipients([f"exec://{program}"])
    assert (recipient.name, recipient.send(MESSAGE)) == ("exec (address 1)", False)
    program.write_text('#!/bin/sh\necho "$1|$2" >"$0.out"\n')
    program.chmod(0o700)
    assert recipient.send(MESSAGE)
    assert program.with_suffix(".out").read_text() == f"{MESSAGE.title}|{MESSAGE.body}\n"


@pytest.mark.parametrize("url", ["http://127.0.0.1:port/SECRET", "slack://a/b/SECRET!", "SECRET"])
def test_invalid_url_is_not_logged(url, monkeypatch):
    log = io.StringIO()
    monkeypatch.setattr(logging.root, "handlers", [logging.StreamHandler(log)])
    (recipient,) = delivery.recipients([url])
    assert not recipient.send(MESSAGE)
    assert "SECRET" not in recipient.name + repr(recipient) + log.getvalue()


def test_bad_chat_of_a_url_does_not_repeat_the_message_to_the_others(tmp_path, monkeypatch):
    posted = []

    def post(_url, data, **_):
        posted.append(payload := json.loads(data))
        answer = requests.Response()
        answer.status_code, answer._content = 400 if str(payload["chat_id"]) == "222" else 200, b"{}"
        return answer

    monkeypatch.setattr(requests, "post", post)
    monkeypatch.setattr(NotifyTelegram, "throttle", lambda *_, **__: None)
    with notifying(tmp_path / "state", failovers("<db2>"), "tgram://123456789:abcdefg_hijklmnop/111/222/333"):
        wait_until(lambda: len(posted) >= 6, deadline=20, waiting_for="three retries")
    assert sorted(str(each["chat_id"]) for each in posted if str(each["chat_id"]) != "222") == ["111", "333"]
    assert all("&lt;db2&gt;" in each["text"] and "<db2>" not in each["text"] for each in posted)


@pytest.mark.parametrize(
    ("url", "listed_in", "targets"),
    [
        ("ntfys://user:secret@localhost/b/a", "topics", ["a", "b"]),
        ("slack://xoxb-1234-1234-abc124/#b/#a", "channels", ["#a", "#b"]),
        (
            "mailto://user:secret@example.org?to=b@example.org,a@example.org",
            "targets",
            ["b@example.org", "a@example.org"],
        ),
    ],
)
def test_each_target_of_a_url_is_a_recipient_with_a_stable_queue(url, listed_in, targets):
    found = [(each.part, each.target) for each in delivery.recipients([url])]
    assert found == [((listed_in, index), target) for index, target in enumerate(targets)]


def test_messages_survive_an_offline_time_and_a_restart_in_their_order(tmp_path, receiver):
    seen, receiver.broken = failovers("db2", "db1"), True
    with Receiver().running() as other:
        with notifying(tmp_path / "state", seen, receiver.url, other.url):
            wait_until(lambda: receiver.refused > 1 and len(other.messages) == 2, deadline=20, waiting_for="attempts")
        receiver.broken = False
        with notifying(tmp_path / "state", seen, other.url, receiver.url):
            wait_until(lambda: len(receiver.messages) == 2, deadline=20, waiting_for="both messages")
        assert receiver.titles() == other.titles() == ["shop: db2 is the primary now", "shop: db1 is the primary now"]


def test_message_is_sent_once_although_the_state_cannot_be_stored(tmp_path, receiver, monkeypatch):
    attempts = []

    def full(*_, **__):
        attempts.append(1)
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(state_file, "replace", full)
    with notifying(tmp_path / "state", failovers("db2"), receiver.url):
        wait_until(lambda: receiver.messages and len(attempts) > 20, deadline=20, waiting_for="more rounds")
    assert receiver.titles() == ["shop: db2 is the primary now"]


@pytest.mark.parametrize("url", ["http:///hook", "exec:///nonexistent"])
def test_no_alert_can_be_sent_to_an_unusable_address(tmp_path, receiver, url):
    def stored(*urls):
        Notifier("shop", delivery.recipients(urls), tmp_path / "state", SYSTEM_CLOCK.now())
        state = json.loads((tmp_path / "state").read_text())
        return state["can_alert"], len(state["problems"])

    assert (stored(url), stored(url, receiver.url), stored(receiver.url)) == ((False, 1), (True, 1), (True, 0))


def test_the_heartbeat_stops_while_no_recipient_accepts_a_message(tmp_path, receiver):
    since, until = SYSTEM_CLOCK.now() - timedelta(minutes=1), threading.Event()
    notifier, seen = Notifier("shop", delivery.recipients([receiver.url]), tmp_path / "state", since), failovers("db2")
    asked = []

    def can_alert():
        if until.is_set():
            sys.exit()  # ends the thread
        asked.append(notifier.can_alert())
        return asked[-1]

    receiver.broken = True
    threads = [threading.Thread(target=notifier.run, args=(lambda: seen, until))]
    threads[0].start()
    try:
        wait_until(lambda: not notifier.can_alert(), deadline=30, waiting_for="the refused message")
        threads.append(threading.Thread(target=beat, args=(receiver.url.replace("json", "http"), can_alert)))
        threads[1].start()
        wait_until(lambda: len(asked) > 1, deadline=30, waiting_for="two rounds")
        assert receiver.beats == 0
        receiver.broken = False
        wait_until(lambda: receiver.beats, deadline=30, waiting_for="a heartbeat")
    finally:
        until.set()
        for thread in threads:
            thread.join()


def beat(url, can_alert):
    with suppress(SystemExit):
        delivery.send_heartbeats(url, can_alert)
