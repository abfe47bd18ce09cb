"""One command protects a server, and one file brings it back: after its loss, and after a planned move."""

import sys
import time

import pytest

from haop.system.waiting import wait_until
from tests.journeys.server import stacks
from tests.journeys.server.clients import Clients
from tests.journeys.server.server import RECOVERY_FILE, RESTORE, Server, machines
from tests.monitoring.receiver import Receiver


@pytest.mark.ci
@pytest.mark.timeout(3000)
def test_three_stacks_return_after_a_loss_and_move_without_one(folder):
    with machines(folder) as ((first, second, third), store):
        old, clients = Server(first), Clients(stacks.THREE)
        old.prepare()
        for stack in (*stacks.THREE, stacks.proxy([*clients.acknowledged])):
            old.install(stack)
        with clients.writing(first):
            clients.await_entries(clients.acknowledged)
            protect(old, store)
            lost = lose(old, store)
        new = restore(second, lost, clients, stacks.THREE)
        move(new, third, lost, clients)


@pytest.mark.soak
@pytest.mark.timeout(5400)
def test_ten_stacks_return_after_a_loss_and_move_without_one(folder, monkeypatch):
    monkeypatch.setenv("HAOP_TIME_SCALE", "0.1")  # A new stack joins after six minutes.
    everything = (*stacks.TEN, stacks.LATE)
    with (
        machines(folder) as ((first, second, third), store),
        Receiver(first.gateway).running() as receiver,
    ):
        old, clients = Server(first), Clients(everything, pause=2)
        old.install_nine()
        old.protect_with_release(stacks.OF_RELEASE, store)
        addresses = {"NOTIFY_URLS": receiver.url, "HEARTBEAT_URL": receiver.url.replace("json", "http")}
        with clients.writing(first):
            clients.await_entries([stack.name for stack in stacks.TEN])
            protect(old, store, **addresses)
            kept = old.kept_file
            old.install(stacks.LATE)
            wait_until(
                lambda: any("late has joined" in title for title in receiver.titles()),
                deadline=900,
                pause=2,
                waiting_for="the message about the new stack",
            )
            old.succeeds("drill restore --offsite --all")
            listed = old.succeeds("list --json")
            assert (len(listed["projects"]), listed["machine"]["offsite"]["answer"]) == (10, "proved")
            assert old.run(f"cat {RECOVERY_FILE}") + "\n" == kept
            assert receiver.beats
            lost = lose(old, store)
        new = restore(second, lost, clients, everything)
        move(new, third, lost, clients)


def protect(server, store, **addresses):
    before = server.containers()
    server.succeeds(f"protect --all --backup /srv/backups --offsite {store.url} --yes", **store.variables, **addresses)
    assert server.containers() == before, "an application has restarted"


def lose(server, store):
    """Cut the power, and return the time, the recovery file, the images and the restart policies."""
    images, policies = server.image_ids(), {name: policy for name, (_, policy) in server.containers().items()}
    server.host.power_off()
    store.line.drop_connections()
    return time.time(), server.kept_file, images, policies


def empty_server(host, lost):
    _, recovery_file, images, _ = lost
    server = Server(host)
    server.remove_images(images)
    server.put("machine-recovery.env", recovery_file)
    return server


def restore(host, lost, clients, expected):
    server = empty_server(host, lost)
    server.succeeds(RESTORE)
    seconds = clients.forget_lost(host, lost[0])
    print(f"lost seconds: {seconds}", file=sys.stderr)
    assert {stack.name: seconds[stack.name] for stack in expected if seconds[stack.name] > stack.loss} == {}
    assert {name: policy for name, (_, policy) in server.containers().items()} == lost[3]
    return server


def move(old, host, lost, clients):
    with clients.writing(old.host):
        clients.await_entries(clients.acknowledged)
        old.succeeds("backup --all --stop-applications --yes")
    old.host.power_off()
    old.host.start()
    new = empty_server(host, lost)
    printed = new.succeeds(RESTORE)
    assert {name: seconds for name, seconds in clients.forget_lost(host, time.time()).items() if seconds} == {}
    assert {name: policy for name, (_, policy) in new.containers().items()} == lost[3]
    _, outcome = printed.split("to decline: --no-skip-ids")  # The plan cannot know yet that this is a move.
    assert "skips" not in outcome
    # An idle container keeps an adopted cluster's volumes from a prune.
    assert {*old.run("docker ps --format '{{.Names}}'").split()} <= {"crm-ha-keeper"}, "a reboot has started one"
    assert "has taken" in old.succeeds("up --all --yes", code=2)
