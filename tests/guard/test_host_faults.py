"""Faults of the machine around a working database: a firewall, and a late backup disk."""

import os
import signal
import time
from contextlib import contextmanager
from types import SimpleNamespace

import psutil
import pytest

from haop.core.operations import status
from haop.core.state.records import pairing
from haop.guard import failed_services
from haop.model.service import State
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import archived, await_archived, repository, take_backup, write
from tests.core.compose import stacks
from tests.guard.conftest import await_primary
from tests.guard.events import await_event

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


@pytest.fixture(scope="module")
def shared(runtime):
    with archived(runtime, guard=True, more="times = []\naccept_same_disk = true") as cluster:
        take_backup(cluster)
        yield cluster


def first_process(shop, name):
    if shop.deployment.in_containers:
        return psutil.Process(stacks.inspect(shop, name)["State"]["Pid"])
    return shop.runtime.data.process(name)


@contextmanager
def firewall(shop, node, rule):
    """A rule for the packets that arrive in the node's own network namespace."""
    with open(f"/proc/{first_process(shop, node).pid}/ns/net") as namespace:  # noqa: PTH123 - it outlives the node
        nft = ("nsenter", f"--net=/proc/{os.getpid()}/fd/{namespace.fileno()}", "nft")
        run((*nft, f"table ip test {{ chain in {{ type filter hook input priority 0; {rule}; }}; }}"))
        try:
            yield
        finally:
            run((*nft, "delete table ip test"))


def problems(shop):
    return [each for each in status.observe(shop).findings if each.severity != "info"]


@pytest.mark.runtimes("compose")
class TestSecondRoute:
    def test_primary_that_no_client_can_reach_is_replaced(self, shop):
        with firewall(shop, old := support.primary_of(shop), 'iifname != "lo" drop'):
            await_primary(shop, but=old)

    def test_hung_postmaster_is_replaced_although_wal_streams(self, shop):
        first_process(shop, old := support.primary_of(shop)).children()[0].suspend()
        await_primary(shop, but=old)


@contextmanager
def backup_disk_away(shop, *, leaves_mount_point):
    folder = repository(shop)
    if leaves_mount_point:
        run(("mount", "-t", "tmpfs", "-o", "size=1m", "none", str(folder)))
    else:
        folder.rename(folder.with_name("away"))
    try:
        yield
    finally:
        if leaves_mount_point:
            run(("umount", "--lazy", str(folder)))
        else:
            folder.with_name("away").rename(folder)


@pytest.mark.parametrize("leaves_mount_point", [False, True])
def test_backups_return_with_their_disk(shop, haop, leaves_mount_point):
    expected = [f"backup is stopped: the disk of {repository(shop)} is not mounted, or that folder is gone"]
    service, listing = first_process(shop, "backup"), ("-C", str(shop.project.root), "backup", "list")
    with backup_disk_away(shop, leaves_mount_point=leaves_mount_point):
        service.send_signal(signal.SIGKILL)
        time.sleep(6)  # for two attempts of the guard
        wait_until(lambda: [each.message for each in problems(shop)] == expected, deadline=30, waiting_for="a finding")
        wait_until(lambda: "is not mounted" in haop(*listing).err, deadline=30, waiting_for="a refusal with the cause")
        assert [*repository(shop).glob("*")] == []
    first = 10 * leaves_mount_point
    write(shop, first, first + 1)
    await_archived(shop)
    assert leaves_mount_point or await_event(shop, "guard restart")


def test_service_that_was_stopped_stays_stopped(shop):
    shop.runtime.stop("backup")
    time.sleep(6)
    assert shop.runtime.state("backup").state is not State.RUNNING
    shop.runtime.start(shop.sidecar("backup"))


def test_failed_service_stays_stopped_on_a_superseded_machine(shop, monkeypatch):
    assert failed_services._may_start(shop)
    monkeypatch.setattr(pairing, "read", lambda _: SimpleNamespace(stage=pairing.Stage.DEMOTED))
    assert not failed_services._may_start(shop)
    monkeypatch.undo()
