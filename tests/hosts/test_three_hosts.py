"""A cluster over three hosts, reached by ssh, with real Docker daemons, networks and failures."""

import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from unittest.mock import DEFAULT, patch

import psycopg
import pytest
import yaml
from psycopg.conninfo import make_conninfo

from haop.cluster import Cluster
from haop.docker.compose import Compose
from haop.engines.base import ignore_event
from haop.errors import CommandFailed
from haop.etcd import client
from haop.model.health import Health
from haop.model.service import State
from haop.move import hand_over
from haop.operations import failover, status
from haop.operations.up import up
from haop.project import intent, load
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import take_backup, with_repository, write
from tests.conftest import Haop
from tests.drills.deployments import ON_THREE_HOSTS, REFUSED, obstacles
from tests.findings import assert_outcome, backup_disk
from tests.hosts.lab import Host
from tests.hosts.site import Clients, Site
from tests.hosts.site import machines as lab_of
from tests.hosts.support import Writer, doctor_findings, set_fast_failover


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with lab_of(3) as made, support.folder() as folder:
        yield Site(folder, made, "sync")


@pytest.fixture
def lab(site: Site) -> tuple[Cluster, list[Host]]:
    return site.cluster, site.machines


@pytest.mark.ci
def test_up_ends_with_a_healthy_cluster_on_all_hosts(haop: Haop, lab: tuple[Cluster, list[Host]]) -> None:
    cluster, machines = lab
    assert status.observe(cluster).health is Health.HEALTHY, "at once: also the first failure may be a bad one"
    assert [node.endpoint.host for node in cluster.engine.observe().reachable] == [host.address for host in machines]
    images = {cluster.runtime.state(node.name).image for node in cluster.project.spec.nodes}
    assert not [image for image in images if "@" in str(image)], "the digest of what each host builds is its own"
    assert not [each for each in doctor_findings(haop, cluster).values() if each["severity"] == "error"]


@pytest.mark.parametrize("option", [(), ("--physical",)], ids=["import", "physical"])
def test_cnpg_export_has_working_connection_parameters(
    haop: Haop, lab: tuple[Cluster, list[Host]], option: tuple[str, ...]
) -> None:
    cluster, _ = lab
    done = haop("-C", str(cluster.project.root), "export", "cnpg", *option)
    assert done.code == 0, done.err
    asked = re.search(r"\^(\w+)=", done.out)
    assert asked, "it says which password the secret has"
    password = cluster.secrets.values[asked[1]]
    assert password not in done.out
    (source,) = yaml.safe_load(done.out)["spec"]["externalClusters"]
    more = {"password": password, "sslrootcert": str(cluster.project.tls / "ca.crt")}
    psycopg.connect(make_conninfo("", **source["connectionParameters"], **more, replication=str(bool(option)))).close()


@pytest.mark.slow
def test_doctor_finds_latency_closed_port_and_package_drift(haop: Haop, lab: tuple[Cluster, list[Host]]) -> None:
    cluster, (first, _, third) = lab

    def finding_message(code: str, node: str) -> str:
        return doctor_findings(haop, cluster)[code, node]["message"]

    assert not {"hosts-far", "host-port-closed", "packages-differ"} & {
        code for code, _ in doctor_findings(haop, cluster)
    }
    with third.latency_to(first, 0.08):
        trip = re.search(r"takes (\d+) ms", finding_message("hosts-far", "db3"))
        assert trip
        assert int(trip[1]) >= 80
    third.run(
        "nft",
        "add table inet closed; add chain inet closed in { type filter hook input priority 0; };"
        "add rule inet closed in tcp dport 2380 drop",
    )
    assert "port 2380 of etcd-h3" in finding_message("host-port-closed", "db1")
    third.run("nft", "delete table inet closed")
    inside = ("docker", "-H", third.engine, "exec", "--user", "0", f"{cluster.project.spec.name}-db3-1")
    run((*inside, "dpkg", "--purge", "nftables"))
    assert "nftables" in finding_message("packages-differ", "db3")
    support.await_health(cluster)


@pytest.mark.ci
def test_host_failure_loses_no_acknowledged_row(haop: Haop, lab: tuple[Cluster, list[Host]]) -> None:
    cluster, machines = lab
    old = support.primary_of(cluster)
    support.sql(cluster, old, "CREATE TABLE kept AS SELECT generate_series(1, 1000) AS n", database="shop")
    machine = machines[int(old.removeprefix("db")) - 1]
    machine.power_off()

    def replaced() -> str | None:
        primary = cluster.engine.observe().primary
        return primary.name if primary and primary.name != old else None

    try:
        new = wait_until(replaced, deadline=90, waiting_for="another primary")
        assert support.sql(cluster, new, "SELECT count(*) FROM kept", database="shop") == [(1000,)]
        assert cluster.runtime.state(old).state is State.UNKNOWN, "the host is unreachable"
        assert status.observe(cluster).health is Health.DEGRADED
        done = haop("-C", str(cluster.project.root), "up", "--yes")
        assert done.code == 3, done.err
        assert machine.name in done.out
    finally:
        machine.start()  # the other tests share the hosts
    wait_until(lambda: cluster.engine.observe().streams(old), deadline=120, waiting_for=f"{old} to stream again")
    support.await_health(cluster)


@pytest.mark.ci
def test_most_advanced_node_becomes_primary_after_loss_of_etcd(site):
    """The standby that stopped first lacks the last writes, and the first node of haop.toml has no data."""
    if site.primary == "db1":
        site.ok("switchover", "--to", "db3", "--yes")
    primary = site.primary
    behind = next(name for name in site.nodes if name not in {"db1", primary})
    with Clients(site) as clients:
        site.cluster.runtime.stop(behind)
        clients.await_more()
        site.cluster.runtime.kill(primary)  # its control file has only the last checkpoint
        site.cluster.runtime.kill("db1")
        for host in site.hosts:
            site.delete(host, f"etcd-{host}")
        site.delete("h1", "db1")
        site.ok("up")
        assert (site.primary, clients.lost(), clients.two_primaries()) == (primary, set(), [])
    assert "choose primary" in site.ok("events")


@pytest.mark.ci
def test_a_standbys_host_gets_another_address_while_clients_write(site):
    primary = site.primary
    with Clients(site) as clients:
        site.machine(support.standby_of(site.cluster)).add_address(site.number())
        site.edit()
        assert {"member-not-in-haop-toml", "etcd-members-differ"} <= site.findings().keys()
        site.ok("up", "--yes")
        assert (site.primary, clients.lost()) == (primary, set())


@pytest.mark.ci
def test_etcd_nospace_alarm_is_reported_and_doctor_clears_it(site):
    cluster = site.cluster
    ask = partial(client.request, cluster.engine.voters(), cluster.project.tls)
    member = ask("maintenance/status", {})["header"]["member_id"]
    ask("maintenance/alarm", {"action": "ACTIVATE", "memberID": member, "alarm": "NOSPACE"})
    assert site.findings()["etcd-full"]["hint"] == "haop doctor --fix"
    site.haop("doctor", "--fix")
    site.await_health()


@pytest.mark.ci
def test_a_new_cluster_admits_only_its_hosts_and_its_operator(site):
    rules = site.sql("SELECT DISTINCT address FROM pg_hba_file_rules WHERE address LIKE '10.%' OR address = 'all'")
    operator = f"{site.machines[0].address.rpartition('.')[0]}.254"
    assert {address for (address,) in rules} == {operator, *(machine.address for machine in site.machines)}


def test_etcd_member_without_data_is_replaced(haop: Haop, lab: tuple[Cluster, list[Host]]) -> None:
    cluster, machines = lab
    name = f"{cluster.project.spec.name}"
    run(("docker", "-H", machines[2].engine, "rm", "--force", f"{name}-etcd-h3-1"))
    run(("docker", "-H", machines[2].engine, "volume", "rm", f"{name}_etcd-h3"))
    assert "etcd-silent" in {finding.code for finding in status.observe(cluster).findings}
    done = haop("-C", str(cluster.project.root), "up", "--yes")
    assert done.code == 0, done.err
    assert status.observe(cluster).health is Health.HEALTHY


def test_three_hosts_refuse_only_the_drills_that_need_a_guard_or_a_backup(lab):
    assert obstacles(lab[0]) == REFUSED["three hosts"]


@pytest.mark.parametrize("drill", ON_THREE_HOSTS)
@pytest.mark.sampled(cases="partition]|host-down|etcd-majority")
def test_a_drill_over_hosts_loses_no_acknowledged_write(
    haop: Haop, lab: tuple[Cluster, list[Host]], drill: str
) -> None:
    cluster, _ = lab
    support.await_health(cluster)
    old = support.primary_of(cluster)
    done = haop("-C", str(cluster.project.root), "drill", "run", drill, "--yes", "--json")
    assert done.code == 0, done.out + done.err
    report = json.loads(done.out)
    assert report["lost"] == []
    if drill in {"etcd-member", "etcd-majority", "partition-standby"}:
        assert (support.primary_of(cluster), report["new_primary"]) == (old, None)
    else:
        assert (report["old_primary"], report["promoted_by"]) == (old, "patroni")
        assert report["new_primary"] != old


@pytest.mark.parametrize("drill", ["partition", "host-down"])
@pytest.mark.sampled(cases="partition")
def test_drill_fault_expires_if_haop_is_killed(lab: tuple[Cluster, list[Host]], drill: str) -> None:
    cluster, _ = lab
    support.await_health(cluster)
    old, root = support.primary_of(cluster), str(cluster.project.root)
    begun = subprocess.Popen((sys.executable, "-m", "haop", "-C", root, "drill", "run", drill, "--yes"))

    def is_cut() -> bool:
        found = cluster.runtime.state(old)
        return found.state is State.STOPPED or "disconnected" in str(found.remark)

    try:
        wait_until(is_cut, deadline=60, waiting_for="the cut")
    finally:
        begun.kill()
        begun.wait()
    assert intent.read(cluster.project), "the interrupted drill is on record"
    cut_at = time.monotonic()
    # The fault expires after a minute; on an idle machine the node streams about ten seconds later.
    wait_until(lambda: cluster.engine.observe().streams(old), deadline=180, waiting_for=f"{old} to stream, untouched")
    assert time.monotonic() - cut_at > 5, "it had been cut off"
    up(cluster, support.Quiet())
    support.await_health(cluster, deadline=180)  # the host's etcd member rejoins later
    assert intent.read(cluster.project) is None


@pytest.mark.slow
def test_restore_works_with_backups_on_a_standbys_host(
    haop: Haop, lab: tuple[Cluster, list[Host]], tmp_path: Path
) -> None:
    plain, (_, second, _) = lab
    config = plain.project.root / "haop.toml"
    before, where = config.read_text(), ("-C", str(plain.project.root))
    home = next(node.name for node in plain.project.spec.nodes if node.host == second.name)
    tmp_path.chmod(0o755)
    cluster = with_repository(plain, tmp_path / "backups", f'times = []\nhost = "{second.name}"')
    same_disk = backup_disk(cluster, data=second.folder)
    assert_outcome(haop(*where, "up", "--yes"), cluster, {"backup-none", *same_disk})
    if support.primary_of(cluster) == home:
        assert haop(*where, "switchover", "--yes").code == 0
    write(cluster, 1, 10)
    take_backup(cluster)
    assert haop(*where, "restore-point", "good").code == 0
    write(cluster, 11, 20)
    old = support.primary_of(cluster)
    done = haop(*where, "restore", "--to-name", "good", "--yes")
    assert_outcome(done, cluster, same_disk)
    assert f"docker exec {cluster.project.spec.name}-{old}-1 rm -rf" in done.out
    count = support.sql(cluster, support.primary_of(cluster), "SELECT count(*) FROM ledger", database="shop")
    assert count == [(10,)]
    config.write_text(before)
    assert haop(*where, "up", "--yes", "--prune").code == 0
    support.await_health(plain)


def test_only_up_moves_the_backup_service_to_its_new_host(site, tmp_path):
    config, (first, second, _) = site.root / "haop.toml", site.machines
    before = config.read_text()
    tmp_path.chmod(0o755)
    with_repository(site.cluster, tmp_path / "backups", f'times = []\nhost = "{first.name}"')
    site.haop("up", "--yes")
    config.write_text(config.read_text().replace(f'[]\nhost = "{first.name}"', f'[]\nhost = "{second.name}"'))
    site.haop("restart", support.standby_of(site.cluster))
    listed = site.haop("backup", "list")
    after_restart = ["backup" in site.containers(machine) for machine in (first, second)]
    site.haop("up", "--yes")
    after_up = ["backup" in site.containers(machine) for machine in (first, second)]
    config.write_text(before)
    site.ok("up", "--yes", "--prune")
    assert (after_restart, after_up) == ([True, False], [False, True])
    assert (listed.returncode, f"backup still runs on {first.name}" in listed.stderr) == (2, True)


@pytest.mark.slow
def test_failed_build_on_one_host_stops_no_watcher_on_another(site, monkeypatch):
    def build(compose, services, *_):
        if any(service.name == "watch-h2" for service in services):
            raise CommandFailed("no space left on device")

    config = site.root / "haop.toml"
    before = config.read_text()
    set_fast_failover(site.root)
    with monkeypatch.context() as patch:
        patch.setattr(Compose, "build", build)
        with pytest.raises(CommandFailed, match="no space"):
            up(site.cluster, support.Quiet())
    running = [f"watch-{machine.name}" in site.containers(machine) for machine in site.machines]
    config.write_text(before)
    site.ok("up", "--yes")
    assert running == [True] * 3


def test_last_host_is_promoted_after_quorum_loss_and_new_hosts_join(
    haop: Haop, lab: tuple[Cluster, list[Host]]
) -> None:
    cluster, machines = lab
    support.await_health(cluster)
    left = support.standby_of(cluster)
    support.sql(cluster, support.primary_of(cluster), "CREATE TABLE last_words AS SELECT 1 AS n", database="shop")
    wait_until(
        lambda: support.sql(cluster, left, "SELECT to_regclass('last_words')", database="shop") != [(None,)],
        deadline=30,
        waiting_for="the last write to arrive",
    )
    lost = [machine for machine in machines if machine.name != cluster.project.spec.host_of(left)]
    for machine in lost:
        machine.power_off()
    refused = haop("-C", str(cluster.project.root), "failover", "--yes")
    assert (refused.code, "etcd has no majority" in refused.err) == (2, True), refused.err
    refused = haop("-C", str(cluster.project.root), "failover", "--accept-loss", "--yes")
    assert (refused.code, "a person's answer" in refused.err) == (2, True), refused.err
    names = [machine.name for machine in lost]
    assert failover.execute(cluster, None, ignore_event, accept_loss=True, without=names).node == left
    assert "acknowledged the loss" in haop("-C", str(cluster.project.root), "acknowledge").out
    assert support.sql(cluster, left, "SELECT n FROM last_words", database="shop") == [(1,)]
    for machine in lost:
        machine.lose_data()
        machine.start()
    up(Cluster.of(load(cluster.project.root)), support.Quiet())  # reload: the old object caches the unreachable hosts
    support.await_health(cluster)
    assert len(cluster.engine.observe().standbys) == 2


def test_move_from_compose_to_hosts_and_back_loses_no_write(haop: Haop, lab: tuple[Cluster, list[Host]]) -> None:
    cluster, machines = lab
    cluster.runtime.down(volumes=True, report=print)
    with support.folder() as folder:
        old = support.make_project(folder / "old", runtime="compose", postgres=support.PATRONI_POSTGRES)
        new = folder / "new"
        hosts = [word for machine in machines for word in ("--host", machine.option)]
        with support.running(old):
            with (
                Writer(old, [(machine.address, 5432) for machine in machines]) as writer,
                # The last step before the old primary stops: until then, while the copy is made, it takes writes.
                patch.object(hand_over, "stop_features", wraps=hand_over.stop_features) as last_step,
            ):
                last_step.side_effect = lambda _: writer.await_more() or DEFAULT
                for options, left in (((str(new), *hosts), old.project.root), (("--back",), new)):
                    done = haop("-C", str(old.project.root), "move", *options, "--yes")
                    assert done.code == 0, done.err
                    writer.await_more(1000)
                    refused = haop("-C", str(left), "up", "--yes")
                    assert (refused.code, "has moved to" in refused.err) == (2, True), refused.err
            rows = support.sql(old, support.primary_of(old), "SELECT n FROM moved", database=old.project.spec.database)
            assert not {*writer.acknowledged} - {n for (n,) in rows}
            assert last_step.call_count == 2
            assert writer.longest_gap < 60, "no time limit was waited out"
            assert haop("-C", str(new), "down", "--volumes", "--yes").code == 0
