"""The guard sends notifications, and retries a receiver that was unreachable."""

from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.core.project import load
from haop.guard import process
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.guard.conftest import await_primary, await_watching
from tests.monitoring.receiver import Receiver
from tests.monitoring.support import switch_fsync_on, with_notify_urls
from tests.support import Quiet


def with_notify(cluster: Cluster, url: str) -> Cluster:
    root = cluster.project.root
    config, env = root / "haop.toml", root / ".env"
    config.write_text(config.read_text().replace("# [notify]", "[notify]"))
    env.write_text(f"{env.read_text()}NOTIFY_URLS='{url}'\n")
    switch_fsync_on(cluster)
    return Cluster.of(load(root))


@pytest.mark.runtimes("local", "compose", core="local")
def test_failover_is_notified_once_to_each_receiver_with_retry(runtime: str, haop: Haop) -> None:
    with support.folder() as folder, Receiver().running() as receiver, Receiver().running() as other:
        made = support.make_project(folder / "shop", runtime=runtime, guard=True)
        with support.running(with_notify(made, f"{other.url} {receiver.url}")) as shop:
            done = haop("-C", str(shop.project.root), "notify", "test")
            assert (done.code, done.err) == (0, "")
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
            lines = receiver.messages[1]["message"].splitlines()
            assert f"Writes: work; {new} is the primary" in lines
            assert [line for line in lines if line.startswith("Lost: nothing")]
            process.stop(shop.project)
            done = haop("-C", str(shop.project.root), "notify", "test")
            assert (done.code, "tests only the addresses" in done.err) == (0, True), done.err
            if shop.project.spec.guard_is_service:  # the notifier runs without it
                gap = f"{name}: no metrics, so the state of the cluster is unknown: the guard does not answer"
            else:
                (shop.project.dot_haop / "guard" / "state.json").write_text('{"at": "2026-01-01T00:00:00+00:00"}')
                up(shop, Quiet())
                gap = f"{name}: the guard started late"
            wait_until(lambda: gap in receiver.titles(), deadline=120, waiting_for="the message about the guard")


def test_heartbeat_works_without_notify_table_but_notify_test_is_refused(folder: Path, haop: Haop) -> None:
    with Receiver().running() as receiver:
        made = support.make_project(folder / "shop", guard=True)
        with support.running(with_notify_urls(made, receiver.url)) as shop:
            done = haop("-C", str(shop.project.root), "notify", "test")
            assert (done.code, receiver.titles()) == (2, [])
            assert "add [notify]" in done.err
            wait_until(lambda: receiver.beats, deadline=120, waiting_for="a heartbeat")
