"""`haop up` over three hosts chooses the primary by the nodes' data, also when hosts are lost or late."""

import json
import shutil

import pytest

from haop.system.programs import run
from tests import support
from tests.core.hosts.site import Site, machines
from tests.polling import poll


@pytest.fixture(scope="module")
def site():
    with machines(3) as made, support.folder() as folder:
        yield Site(folder, made, "async")


def test_up_without_the_last_primary_needs_accept_loss_and_keeps_new_writes(site):
    primary = site.primary
    site.sql("CREATE SEQUENCE invoices")
    site.ok("down")
    site.machine(primary).power_off()
    refusal = site.refused("up")
    assert f"{primary} does not answer: it may have later data" in refusal
    assert "haop up --accept-loss" in refusal
    assert not list(site.cluster.engine.observe().reachable)
    assert site.haop("up", "--accept-loss").returncode == 3
    assert f"in the WAL of {primary}" in site.ok("acknowledge")
    assert site.sql("SELECT last_value >= 100000 FROM invoices") == [(True,)]
    site.sql("CREATE TABLE afterwards AS SELECT 1 AS n")
    site.machine(primary).start()
    site.ok("down")
    site.ok("up")
    assert site.sql("SELECT n FROM afterwards", primary) == [(1,)]


def docker(machine, *arguments):
    return run(("docker", "-H", machine.engine, *arguments), timeout=120).stdout


def messages(site):
    return " | ".join(each["message"] for each in json.loads(site.haop("status", "--json").stdout)["findings"])


def test_status_names_what_a_prune_has_removed_and_up_restores_it(site):
    node = support.standby_of(site.cluster)
    machine = site.machine(node)
    watcher, member = f"watch-{machine.name}", f"etcd-{machine.name}"
    docker(machine, "stop", f"{site.name}-{watcher}-1")
    assert f"{watcher} is not running" in messages(site)
    assert not site.findings()
    docker(machine, "stop", *docker(machine, "ps", "--quiet").split())
    docker(machine, "system", "prune", "--force")
    docker(machine, "volume", "rm", *docker(machine, "volume", "ls", "--quiet").split())
    assert f"the volumes {site.name}_{node}, {site.name}_{member} and the containers" in messages(site)
    site.ok("up")
    assert "missing" not in messages(site)
    assert site.sql("SELECT count(*) FROM ballast", node) == [(50000,)]


def test_up_replaces_an_etcd_member_whose_former_data_have_returned(site):
    """`haop up` has replaced the member while its disk was not mounted."""
    machine = site.machine(support.standby_of(site.cluster))
    member, disk = f"etcd-{machine.name}", machine.folder / "disk-of-etcd"
    container, data = f"{site.name}-{member}-1", machine.volume(f"{site.name}_{member}") / "etcd"
    docker(machine, "stop", container)
    data.rename(disk)
    site.ok("up")
    docker(machine, "stop", container)
    shutil.rmtree(data)
    disk.rename(data)
    site.ok("up")


def test_node_leaves_an_empty_mount_point_alone_and_starts_with_its_disk(site):
    node = support.standby_of(site.cluster)
    machine, container = site.machine(node), f"{site.name}-{node}-1"
    point, disk = machine.volume(f"{site.name}_{node}"), machine.folder / "disk"
    mount = ("mount", "--bind", str(disk), str(point))
    docker(machine, "stop", container)
    point.rename(disk)
    point.mkdir()
    shutil.chown(point, disk.stat().st_uid)
    run((*machine.inside, *mount))
    site.ok("up")
    machine.power_off()
    machine.start()
    poll(lambda: "not mounted" in messages(site), deadline=60, waiting_for="the cause")
    assert not [*point.iterdir()]
    run((*machine.inside, *mount))
    site.await_health()

    machine.power_off()  # the disk is lost
    machine.start()
    docker(machine, "rm", "--force", container)
    site.ok("up")


def test_up_names_the_missing_folder_of_the_backups(site):
    machine, config = site.machines[0], site.root / "haop.toml"
    before, folder = config.read_text(), site.root.with_name("backups")
    config.write_text(f'{before}\n[backup]\nrepository = "{folder}"\naccept_same_disk = true\n')
    without_container = site.haop("up", "--yes")
    folder.mkdir()
    site.ok("up", "--yes")
    docker(machine, "stop", f"{site.name}-backup-1")
    shutil.rmtree(folder)
    with_container = site.haop("up", "--yes")
    config.write_text(before)
    site.ok("up", "--yes", "--prune")
    for done in (without_container, with_container):
        assert (done.returncode, f"there is no folder {folder} on {machine.name}" in done.stderr) == (1, True)
    assert not folder.exists()


def test_up_refuses_initdb_if_cluster_had_data(site):
    site.ok("down")
    for node, host in site.nodes.items():
        run(("docker", "-H", site.hosts[host].engine, "rm", "--force", f"{site.name}-keeper"))  # as the manual says
        site.delete(host, node)
        site.delete(host, f"etcd-{host}")
    assert "has had a database, but no node has its data" in site.refused("up")
