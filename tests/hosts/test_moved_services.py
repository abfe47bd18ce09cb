"""Backups, the offsite copy, alerts and the pooler go on after `haop move`, and after `--back`."""

import json
import time
from contextlib import contextmanager

import pytest

from haop.backup import commands
from haop.backup.choice import Target
from haop.cluster import Cluster
from haop.model.service import State
from haop.project import load
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests import support
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.backup.support import await_archived, cleaned_up, restored_rows, rows, take_backup, with_repository, write
from tests.conftest import require_compose
from tests.hosts.site import machines
from tests.hosts.support import move_target
from tests.monitoring.receiver import Receiver
from tests.monitoring.support import docker_bridge_address, with_notify_urls
from tests.pooler.support import answers, pooler_dsn, pooler_table
from tests.releases.versions import append

pytestmark = [pytest.mark.matrix_only, pytest.mark.timeout(1200)]


@contextmanager
def protected(folder, tables, receiver=None):
    """A Compose cluster with a backup of ten rows."""
    made = support.make_project(folder / "old", runtime="compose", postgres=support.PATRONI_POSTGRES, guard=True)
    append(made.project.root / ".env", f"OFFSITE_KEY_ID={KEY_ID}\nOFFSITE_KEY={KEY}\nOFFSITE_PASSWORD=secret")
    root = with_repository(made, folder / "backups", f"times = []\naccept_same_disk = true\n{tables}").project.root
    with support.running(with_notify_urls(made, receiver.url) if receiver else Cluster.of(load(root))) as old:
        write(old, 1, 10)
        take_backup(old)
        yield old


def await_upload(cluster):
    since = time.time()

    def is_uploaded():
        at = commands.health(cluster).offsite_synced_at
        newest = max(each.id for each in commands.contents(cluster).backups)
        stored = {each.id for line in commands.offsite_contents(cluster) for each in line.repository.backups}
        return at and at.timestamp() > since and newest in stored

    wait_until(is_uploaded, deadline=240, pause=5, waiting_for="the offsite copy")


@pytest.mark.parametrize("repository", ["backups", "not/there/yet"])
def test_services_follow_the_move_and_the_way_back(haop, folder, repository):
    require_compose()
    address = docker_bridge_address()
    with Store(address).running() as store, Receiver(address).running() as receiver:
        offsite = f'[offsite]\nstore = "s3://{BUCKET}/shop"\nendpoint = "{store.url}"\n'
        tables = f"{offsite}[notify]\n{pooler_table('compose')}"
        with protected(folder, tables, receiver) as old, move_target(old, folder / "new") as target:
            await_upload(old)
            config = target.project.root / "haop.toml"
            config.write_text(config.read_text().replace(str(folder / "backups"), str(folder / repository)))
            new = Cluster.of(load(config.parent))
            for argument, left, active, last in (("new", old, new, 20), ("--back", new, old, 30)):
                done = haop("-C", "old", "move", argument, "--yes")
                print(done.err, done.out)
                assert done.code == 0
                assert ("the earlier ones stay" in done.err) == (repository != "backups")
                assert "is not copied" not in done.err
                assert {left.runtime.state(name).state for name in left.project.spec.sidecars} == {State.STOPPED}
                if repository != "backups":
                    take_backup(active)
                write(active, last - 9, last)
                await_archived(active)
                assert restored_rows(active, Target()) == {*range(1, last + 1)}
                assert answers(pooler_dsn(active))
                tested = haop("-C", str(active.project.root), "notify", "test")
                assert (tested.code, tested.err) == (0, "")
                await_upload(active)
                status = haop("-C", str(active.project.root), "status", "--json")
                assert status.code == 0, json.loads(status.out)["findings"]
            done = haop("-C", "old", "copy", "../copy", "--offsite", f"--first-port={support.free_ports(2)}")
            assert (done.code, "[offsite]: not carried over" in done.err) == (0, True), done.err
            with cleaned_up(folder / "copy") as copy:
                assert rows(copy) == {*range(1, 31)}
            print(receiver.titles())


def test_service_whose_image_the_hosts_cannot_get_is_named_and_the_move_succeeds(haop, folder):
    """Only this machine has the image: no registry listens on that port of the hosts."""
    with machines(3) as hosts, Store(docker_bridge_address()).running() as store:
        image = "127.0.0.1:9/rclone:1"
        run(("docker", "tag", "rclone/rclone:1", image))
        offsite = f'[offsite]\nstore = "s3://{BUCKET}/shop"\nendpoint = "{store.url}"\nimage = "{image}"\n'
        with protected(folder, offsite):
            options = [word for host in hosts for word in ("--host", host.option)]
            done = haop("-C", "old", "move", "new", *options, "--yes")
            print(done.err, done.out)
            assert done.code == 0
            assert done.err.index("[offsite]: not carried over") < done.err.index("stop and fence")
            new = Cluster.of(load(folder / "new"))
            assert [*new.project.spec.sidecars] == ["backup"]
            take_backup(new)
            assert restored_rows(new, Target()) == {*range(1, 11)}
