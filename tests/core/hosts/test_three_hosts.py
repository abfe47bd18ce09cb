"""A cluster over three hosts, reached by ssh, with real Docker daemons, networks and failures.

A fourth machine is a client at first, and later replaces a host.
"""

import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import psycopg
import pytest
import yaml
from psycopg.conninfo import make_conninfo

from haop.clients.etcd import client
from haop.core.cluster import Cluster
from haop.core.engines.base import ignore_event
from haop.core.engines.patroni import etcd_members, survey
from haop.core.operations import failover, status
from haop.core.operations.up import up
from haop.core.project import load_folder
from haop.errors import Refused
from haop.model.config.hosts import PACES
from haop.model.health import Health
from haop.model.service import State
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import with_repository
from tests.conftest import Haop
from tests.core.hosts.lab import Host
from tests.core.hosts.site import Clients, Site
from tests.core.hosts.site import machines as lab_of
from tests.core.hosts.support import doctor_findings, set_fast_failover
from tests.drills.deployments import ON_THREE_HOSTS, REFUSED, obstacles
from tests.findings import problems

CLIENT = "import psycopg, sys; print(psycopg.connect(sys.stdin.read().strip()).execute('SELECT 42').fetchone()[0])"
CONNECT = "import socket, sys; socket.create_connection((sys.argv[1], int(sys.argv[2])), 1)"


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with lab_of(4) as made, support.folder() as folder:
        yield Site(folder, made)


@pytest.fixture
def lab(site: Site) -> tuple[Cluster, list[Host]]:
    return site.cluster, [*site.hosts.values()]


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


def on(machine, *argv, given=None):
    return subprocess.run((*machine.inside, *argv), input=given, capture_output=True, text=True, check=False)


def test_pg_hba_admits_only_allowed_networks(site):
    config, outsider = site.root / "haop.toml", site.machines[3]
    script = site.haop("dsn", "--script", "/run/app's/ca.crt", "--show-password").stdout
    assert str(site.root) not in script
    connect = partial(on, outsider, sys.executable, "-c", CLIENT, given=on(outsider, "sh", given=script).stdout)
    assert "no pg_hba.conf entry" in connect().stderr
    before = config.read_text()
    config.write_text(before.replace("\nallow = []", f'\nallow = ["{outsider.address}/32"]', 1))
    try:
        site.ok("up")
        wait_until(lambda: connect().stdout == "42\n", deadline=30, waiting_for="the application")
    finally:
        config.write_text(before)
    site.ok("up")


def test_firewall_that_doctor_prints_admits_the_cluster_and_no_other_machine(site):
    first, *_, outsider = site.machines
    ports = ["22", "2379", "2380", "5432", "8008"]

    def open_ports():
        return [
            each for each in ports if not on(outsider, sys.executable, "-c", CONNECT, first.address, each).returncode
        ]

    rules = re.search(r"(?ms)^# Firewall of h1, h2, h3:.*^RULES$", site.haop("doctor").stdout)[0]
    assert open_ports() == ports
    try:
        for machine in (*site.hosts.values(), first):  # the rules are idempotent
            assert (done := on(machine, "sh", "-e", given=rules)).returncode == 0, done.stderr
        assert open_ports() == ["22"]
        site.ok("switchover", "--yes")
        site.await_health()
    finally:
        for machine in site.hosts.values():
            machine.run("nft", "flush ruleset")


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


def test_a_standbys_host_gets_another_address_while_clients_write(site):
    primary = site.primary
    with Clients(site) as clients:
        site.machine(support.standby_of(site.cluster)).add_address(site.number())
        site.edit()
        assert "changed in the folder, and not applied: hosts." in " ".join(site.ok("status").split())
        assert {"member-not-in-haop-toml", "etcd-members-differ"} <= {each.code for each in problems(site.cluster)}
        site.ok("up", "--yes")
        assert (site.primary, clients.lost()) == (primary, set())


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
    assert {address for (address,) in rules} == {operator, *(machine.address for machine in site.hosts.values())}


def test_three_hosts_refuse_only_the_drills_that_need_a_guard_or_a_backup(lab):
    assert obstacles(lab[0]) == REFUSED["three hosts"]


@pytest.mark.parametrize("drill", ON_THREE_HOSTS)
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
    if drill in {"etcd-member", "etcd-majority"}:
        assert (support.primary_of(cluster), report["new_primary"]) == (old, None)
    else:
        assert (report["old_primary"], report["promoted_by"]) == (old, "patroni")
        assert report["new_primary"] != old


def test_only_up_moves_the_backup_service_to_its_new_host(site, tmp_path):
    config, (first, second, *_) = site.root / "haop.toml", site.machines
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


@contextmanager
def powered_off(site, node, _others):
    site.machine(node).power_off()
    try:
        yield
    finally:
        site.machine(node).start()


def test_primary_that_is_cut_off_loses_no_acknowledged_commit_by_default(site):
    """Its clients still reach it. It first loses only its standbys' streams, and must not go on alone."""
    site.await_health()
    old = site.primary
    others, begun = sorted(site.nodes.keys() - {old}), str(int(time.time()))

    def has_missed_the_standbys():
        log = run(("docker", "-H", site.machine(old).engine, "logs", "--since", begun, f"{site.name}-{old}-1"))
        return "No active replication connections" in log.stdout + log.stderr

    def is_replaced():
        return any(site.sql("SELECT pg_is_in_recovery()", node) == [(False,)] for node in others)

    with Clients(site) as clients:
        with site.deaf(old, others, "tcp dport 5432"):
            site.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_replication", old)
            wait_until(has_missed_the_standbys, deadline=60, pause=0.5, waiting_for="Patroni to miss the standbys")
        clients.await_more()
        site.await_health()
        with site.deaf(old, others):
            wait_until(is_replaced, deadline=90, pause=0.5, waiting_for="another primary")
            clients.await_more()
        site.await_health(180)
        assert (site.primary in others, clients.lost(), clients.two_primaries()) == (True, set(), [])


def test_fast_failover_ends_the_lease_of_a_primary_that_is_cut_off_or_powered_off(site):
    """Its clients still reach the one that is cut off."""
    config = site.root / "haop.toml"
    before = config.read_text()

    def ended_leases(nodes):
        logs = (
            run(("docker", "-H", site.machine(node).engine, "logs", f"{site.name}-watch-{site.nodes[node]}-1"))
            for node in nodes
        )
        return sum((log.stdout + log.stderr).count("its key is deleted") for log in logs)

    def has_voters():
        return len(survey.read(site.cluster.engine).last_leader.synchronous) == 2

    def is_cut():
        return any("haop_fence" in on(machine, "nft", "list", "tables").stdout for machine in site.hosts.values())

    def fail_over(fault):
        old = site.primary
        others = sorted(site.nodes.keys() - {old})
        wait_until(has_voters, deadline=30, waiting_for="voters")
        time.sleep(PACES["lan"].ttl + 2)  # the watchers end only a key that is a lease old
        ended = ended_leases(others)
        with Clients(site) as clients:
            with fault(site, old, others):
                wait_until(
                    lambda: ended_leases(others) > ended, deadline=60, pause=0.5, waiting_for="the end of the lease"
                )
                clients.await_more()
            site.await_health(180)
            assert site.primary in others
            assert (clients.lost(), clients.two_primaries()) == (set(), [])
        wait_until(lambda: not is_cut(), deadline=30, waiting_for="every cut to end")

    set_fast_failover(site.root)
    try:
        assert "restart" not in site.ok("up"), "a watcher in its old container would lack NET_ADMIN"
        assert re.search(r"connect_timeout=2&.*tcp_user_timeout=2000", site.ok("dsn"))
        fail_over(Site.deaf)
        fail_over(powered_off)
    finally:
        config.write_text(before)
    site.ok("up", "--yes")


@pytest.fixture
def under_load(site):
    """Clients write during the test. Afterwards no write is lost, and etcd has the members of haop.toml."""
    with Clients(site) as clients:
        yield
        assert (clients.lost(), clients.two_primaries()) == (set(), [])
    print(f"longest gap: {clients.longest_gap:.1f} s")
    cluster = site.cluster
    members = etcd_members.list_members(cluster.engine.voters(), cluster.project.tls)
    assert {member.endpoint for member in members if member.joined} == {*cluster.engine.voters()}


def timeline(site):
    return site.cluster.engine.observe().primary.server.timeline


@pytest.mark.usefixtures("under_load")
def test_fourth_host_is_added_and_primarys_host_is_removed(site):
    before, primary = timeline(site), site.primary
    site.hosts["h4"], site.nodes["db4"] = site.spare(), "h4"
    site.edit()
    site.ok("up", "--yes")
    assert timeline(site) == before
    removed = site.hosts.pop(site.nodes.pop(primary))
    site.edit()
    assert "changed in the folder, and not applied" in " ".join(site.ok("status").split())
    found = {each.code for each in problems(site.cluster)}  # as `haop doctor`, which reads the folder
    assert found == {"primary-not-in-haop-toml", "etcd-members-differ", "etcd-silent"}
    with pytest.raises(Refused, match="is the primary"):
        failover.plan(site.cluster, None, accept_loss=True)
    assert f"{primary} is primary and accepts writes" in site.refused("failover", "--accept-loss", "--yes")
    assert "switch over" in site.refused("up")
    assert f"{primary} is not in haop.toml, but still exists" in site.ok("up", "--yes")
    assert (site.containers(removed), timeline(site)) == (set(), before + 1)
    site.ok("up", "--yes", "--prune")
    assert not list((removed.folder / "docker" / "volumes").glob(f"{site.name}_*"))


@pytest.mark.usefixtures("under_load")
def test_change_that_risks_etcd_quorum_is_refused_but_the_lost_host_is_replaced(site):
    primary, hosts = site.primary, dict(site.hosts)
    off, replaced = (host for node, host in site.nodes.items() if node != primary)
    site.hosts[replaced] = spare = site.spare()
    site.edit()
    spare.power_off()
    assert f"{replaced} does not answer" in site.refused("up", "--yes")
    spare.start()
    hosts[off].power_off()
    assert "majority would be at risk" in site.refused("up", "--yes")
    assert site.containers(spare) == set()
    site.hosts = hosts | {off: spare}
    site.edit()
    site.ok("up", "--yes", "--prune")
    assert site.primary == primary


def test_last_host_is_promoted_after_quorum_loss_and_new_hosts_join(haop: Haop, site: Site) -> None:
    cluster = site.cluster
    support.await_health(cluster)
    left = support.standby_of(cluster)
    support.sql(cluster, support.primary_of(cluster), "CREATE TABLE last_words AS SELECT 1 AS n", database="shop")
    wait_until(
        lambda: support.sql(cluster, left, "SELECT to_regclass('last_words')", database="shop") != [(None,)],
        deadline=30,
        waiting_for="the last write to arrive",
    )
    names = [name for name in site.hosts if name != site.nodes[left]]
    lost = [site.hosts[name] for name in names]
    for machine in lost:
        machine.power_off()
    refused = haop("-C", str(cluster.project.root), "failover", "--yes")
    assert (refused.code, "etcd has no majority" in refused.err) == (2, True), refused.err
    refused = haop("-C", str(cluster.project.root), "failover", "--accept-loss", "--yes")
    assert (refused.code, "a person's answer" in refused.err) == (2, True), refused.err
    assert failover.execute(cluster, None, ignore_event, accept_loss=True, without=names).node == left
    assert "acknowledged the loss" in haop("-C", str(cluster.project.root), "acknowledge").out
    assert support.sql(cluster, left, "SELECT n FROM last_words", database="shop") == [(1,)]
    assert "set sync_strict = false" in site.findings()["sync-unsatisfied"]["hint"]
    config = site.root / "haop.toml"
    config.write_text(config.read_text().replace("\nsync_strict", "\n# sync_strict"))
    assert site.haop("up", "--yes").returncode == 3
    assert site.sql("SHOW synchronous_standby_names", left) == [("",)]
    site.sql("INSERT INTO last_words VALUES (2)", left)
    for machine in lost:
        machine.lose_data()
        machine.start()
    up(
        Cluster.of(load_folder(cluster.project.root)), support.Quiet()
    )  # reload: the old object caches the unreachable hosts
    support.await_health(cluster)
    assert len(cluster.engine.observe().standbys) == 2
