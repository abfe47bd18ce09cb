"""A major upgrade of a Patroni cluster, and how a host gets the image of a minor one."""

import os
import shutil

import pytest

from haop.core.cluster import Cluster
from haop.core.engines.patroni.services import ETCD_IMAGE
from haop.core.project import load, project_folder
from haop.errors import Refused
from haop.system.programs import run
from haop.system.waiting import wait_until
from haop.upgrade import configuration, images
from haop.upgrade.hosts import image_source, stage
from haop.upgrade.records import Programs
from tests import support
from tests.conftest import require_hosts, require_image
from tests.core.hosts.lab import hosts
from tests.upgrade.support import (
    assert_contents,
    assert_up_keeps_version,
    current,
    fill,
    haop,
    old_cluster,
    sql,
    upgrade,
    writing,
)

pytestmark = pytest.mark.runtimes("hosts")
_KEPT = "SELECT setting FROM pg_settings WHERE name = 'temp_buffers'"


def test_upgrade_loses_nothing_and_returns(folder):
    require_image(17)
    with old_cluster("hosts", 15, durability="sync") as cluster:
        haop(cluster, "switchover", "--yes")  # etcd then has a higher timeline than the new cluster
        fill(cluster)
        as_init_script = 'echo "temp_buffers = 1234" >"$PGDATA/haop-initial.conf"'
        on_node(cluster, support.primary_of(cluster), as_init_script)
        other_operator = Cluster.of(load(shutil.copytree(cluster.project.root, folder / "other")))
        project_folder.write(other_operator.project, other_operator.project.root)  # as after `haop join`

        with writing(cluster) as ledger:
            done = upgrade(cluster, "--to", "17")
            ledger.await_write()
        ledger.assert_whole(cluster)
        assert_contents(cluster, 17, unlogged_rows=0)
        assert "begin again: public.sessions of shop" in str(done["plan"]["warnings"])
        assert sql(cluster, _KEPT) == [("1234",)]
        assert not current(cluster).engine.pending()
        assert_up_keeps_version(other_operator, 17)
        assert_contents(cluster, 17, unlogged_rows=0)

        haop(cluster, "upgrade", "--back", "--yes", code=-9, interrupt=("kill", "start db"))
        assert "upgrade was interrupted in" in when_unlocked(other_operator)
        upgrade(cluster, "--back")
        assert_contents(cluster, 15, unlogged_rows=0)
        kept = {token for (token,) in sql(cluster, "SELECT token FROM public.ledger")}
        assert {*ledger.before_longest_gap} <= kept < {*ledger.acknowledged, *kept}

        upgrade(cluster, "--finish")
        for node in cluster.project.spec.nodes:
            assert "postgres-" not in on_node(cluster, node.name, 'ls "$PGDATA/.."')


def test_image_of_this_machine_is_sent_under_its_own_name_and_a_silent_host_refuses(folder):
    """The image is small, and the build on it is refused: test_minor.py has the whole upgrade."""
    require_hosts()
    name = f"haop-test-sent-{os.getpid()}:1"
    (folder / "Dockerfile").write_text(f"FROM {ETCD_IMAGE}\nLABEL sent={os.getpid()}\n")
    with hosts(1, [ETCD_IMAGE]) as (machine,):
        cluster = support.make_project(folder / "shop", runtime="hosts", hosts=[machine.option], postgres=15)
        there = cluster.runtime.containers("db1")
        there.tag(ETCD_IMAGE, name)
        old = there.image_id(name)
        run(("docker", "build", "--tag", name, str(folder)))
        origin = image_source(cluster, "db1", name)
        found = images.pull_newest(origin, name, support.Quiet(), may_pull=True)
        try:
            new, trial = (
                configuration.cluster_with(cluster.project, Programs(15, each)) for each in (name, found.own_name)
            )
            with pytest.raises(Refused, match="has no PostgreSQL"):
                stage(new, trial, found, origin, support.Quiet())
            assert there.image_id(found.own_name) == found.id != old == there.image_id(name)
        finally:
            run(("docker", "rmi", "--force", found.id))

        machine.power_off()
        assert "an upgrade needs every host" in haop(cluster, "upgrade", "--yes", code=2).stderr


def on_node(cluster, node, script):
    return current(cluster).runtime.containers(node).execute(node, "sh", "-euc", script, user="999")


def when_unlocked(cluster):
    """The refusal of `haop up`, once the lock of a killed command has expired in etcd."""

    def refusal():
        text = haop(cluster, "up", code=2).stderr
        return None if "has been running" in text else text

    return wait_until(refusal, deadline=60, pause=1, waiting_for="the lock to expire")
