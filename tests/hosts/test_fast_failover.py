"""`fast_failover` over three hosts, turned on in a running cluster."""

import json
import re
import time
from collections.abc import Iterator
from functools import partial

import pytest

from haop.agent.transport import encoded
from haop.engines.patroni import survey
from haop.etcd import client
from haop.model.config.hosts import PACES
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests import support
from tests.hosts.site import Clients, Site, machines
from tests.hosts.support import set_fast_failover

pytestmark = pytest.mark.timeout(900)
ENDED = "its key is deleted"


@pytest.fixture(scope="module")
def running() -> Iterator[Site]:
    with machines(3) as made, support.folder() as folder:
        site = Site(folder, made, "sync")
        set_fast_failover(site.root)
        assert "restart" not in site.ok("up"), "a watcher in its old container would lack NET_ADMIN"
        assert re.search(r"connect_timeout=2&.*tcp_user_timeout=2000", site.ok("dsn"))
        yield site


@pytest.fixture
def site(running: Site) -> Iterator[Site]:
    """Healthy and without a cut before and after each test, with a leader key that is a lease old."""
    wait_until(
        lambda: len(survey.read(running.cluster.engine).last_leader.synchronous) == 2, deadline=30, waiting_for="voters"
    )
    time.sleep(PACES["lan"].ttl + 2)
    yield running
    running.await_health(180)
    wait_until(lambda: not cut(running), deadline=30, waiting_for="every cut to end")


def standbys(site):
    return sorted({*site.nodes} - {site.primary})


def docker(site, node, *arguments):
    done = run(("docker", "-H", site.machine(node).engine, *arguments))
    return done.stdout + done.stderr


def watcher(site, node):
    return f"{site.name}-watch-{site.nodes[node]}-1"


def logged(site, nodes, text):
    return sum(docker(site, node, "logs", watcher(site, node)).count(text) for node in nodes)


def cut(site):
    """The nodes whose hosts are cut off from a leader."""
    on = [node for node in site.nodes if site.machine(node).is_on]
    return [node for node in on if "haop_fence" in run((*site.machine(node).inside, "nft", "list", "tables")).stdout]


def vote(site, node):
    return survey.read(site.cluster.engine).document(f"votes/{node}")


def test_lease_of_a_lost_host_is_ended_early_and_nothing_is_lost(site):
    old, others = site.primary, standbys(site)
    before = logged(site, others, ENDED)
    with Clients(site) as clients:
        site.machine(old).power_off()
        clients.await_more()
        assert clients.lost() == set()
        assert logged(site, others, ENDED) == before + 1
        wait_until(lambda: not cut(site), deadline=30, waiting_for="the cuts to end on the new timeline")
        site.machine(old).start()
    print(f"write gap: {clients.longest_gap:.1f} s")


def test_primary_that_only_its_clients_reach_acknowledges_nothing_beside_the_new_one(site):
    old, others = site.primary, standbys(site)
    before = logged(site, others, ENDED)
    with Clients(site) as clients:
        with site.deaf(old, others):
            wait_until(lambda: logged(site, others, ENDED) > before, deadline=60, waiting_for="the lease to be ended")
            clients.await_more()
        site.await_health(180)
        assert site.primary in others
        assert (clients.lost(), clients.two_primaries()) == (set(), [])
    print(f"write gap: {clients.longest_gap:.1f} s")


@pytest.mark.slow
def test_old_leader_with_a_stale_view_of_etcd_is_not_promoted_again(site):
    """Its own member of etcd stays cut off and still shows its key; its lease is renewed through another member."""
    old, others, cluster = site.primary, standbys(site), site.cluster
    voters = [each for each in cluster.engine.voters() if each.host != site.machine(old).address]
    ask = partial(client.request, voters, cluster.project.tls)
    (key,) = ask("kv/range", {"key": encoded(f"/haop/{site.name}/leader")})["kvs"]
    ended, begun = logged(site, others, ENDED), str(time.time())

    def has_logged(pattern):
        ask("lease/keepalive", {"ID": key["lease"]})  # on a busy machine it would expire too soon
        return re.search(pattern, docker(site, old, "logs", "--since", begun, f"{site.name}-{old}-1"), re.DOTALL)

    rules = "type filter hook input priority -20; tcp dport 2380 drop; tcp sport 2380 drop;"
    with Clients(site) as clients:
        with site.deaf(old, others):
            site.machine(old).run("nft", f"table ip raft {{ chain in {{ {rules} }}; }}")
            wait_until(lambda: logged(site, others, ENDED) > ended, deadline=60, waiting_for="the lease to be ended")
            renewing = f"demoted self because DCS.*Lock owner: {old};"
            wait_until(partial(has_logged, renewing), deadline=90, waiting_for="a renewal after the demotion")
        try:
            wait_until(partial(has_logged, "because I had the session lock"), deadline=30, waiting_for="its attempt")
        finally:
            site.machine(old).run("nft", "delete table ip raft")
        wait_until(partial(has_logged, "following a leader"), deadline=90, waiting_for=f"{old} to follow")
        assert not has_logged("selected new timeline")
        assert (clients.lost(), clients.two_primaries()) == (set(), [])


@pytest.mark.slow
def test_cuts_end_if_the_old_leader_takes_its_key_back(site):
    old, others = site.primary, standbys(site)
    before, lifted = logged(site, others, ENDED), logged(site, others, "no longer cut off")
    for node in others:  # they must lose the election
        docker(site, node, "pause", f"{site.name}-{node}-1")
    with site.deaf(old, others, "tcp dport 5432"):
        wait_until(lambda: logged(site, others, "no longer cut off") >= lifted + 2, deadline=60, waiting_for="no cuts")
        assert logged(site, others, ENDED) == before + 1
    for node in others:
        docker(site, node, "unpause", f"{site.name}-{node}-1")
    assert survey.read(site.cluster.engine).leader == old


@pytest.mark.slow
def test_one_vote_ends_nothing_and_its_node_waits_for_the_cut_after_a_reboot(site):
    old, (lone, _) = site.primary, standbys(site)
    with Clients(site) as clients, site.deaf(old, [lone], "tcp dport 5432"):
        wait_until(lambda: vote(site, lone), deadline=30, waiting_for="the vote")
        assert cut(site) == [lone]
        docker(site, lone, "stop", watcher(site, lone))  # it stays stopped after the reboot
        site.machine(lone).power_off()
        site.machine(lone).start()
        wait_until(
            lambda: "waiting for the watcher" in docker(site, lone, "logs", f"{site.name}-{lone}-1"),
            deadline=60,
            waiting_for="the node to wait",
        )
        assert "postgres " not in docker(site, lone, "top", f"{site.name}-{lone}-1", "-o", "pid,comm").replace(
            "\n", " "
        )
        docker(site, lone, "start", watcher(site, lone))
        assert clients.lost() == set()
    assert survey.read(site.cluster.engine).leader == old


def test_cut_outlasts_a_reload_of_the_firewall_and_status_shows_it(site):
    old, (lone, _) = site.primary, standbys(site)
    host, table = site.machine(lone), f"table ip haop_fence_{site.name}"

    def tables():
        return run((*host.inside, "nft", "list", "tables")).stdout.splitlines()

    with site.deaf(old, [lone], "tcp dport 5432"):
        wait_until(lambda: vote(site, lone) and f"{table}.held" in tables(), deadline=30, waiting_for="the cut")
        host.run("nft", "flush ruleset")
        assert f"{table}.held" in tables()
        wait_until(lambda: table in tables(), deadline=30, waiting_for="the table to be loaded again")
        assert site.findings()["fence-standing"]["node"] == lone
        docker(site, lone, "stop", watcher(site, lone))
        assert table in tables()
    assert "haop up" in site.findings()["fence-standing"]["hint"]
    site.ok("up")


@pytest.mark.slow
def test_failing_nft_is_a_finding_until_it_works_again(site):
    node = standbys(site)[0]
    docker(site, node, "exec", watcher(site, node), "mv", "/usr/sbin/nft", "/usr/sbin/gone")
    try:
        found = wait_until(lambda: site.findings().get("fence-failed"), deadline=90, pause=3, waiting_for="the finding")
        assert found["node"] == node
        checks = json.loads(site.haop("doctor", "--json").stdout)["checks"]
        assert "fence-failed" in {finding["code"] for check in checks for finding in check["findings"]}
    finally:
        docker(site, node, "exec", watcher(site, node), "mv", "/usr/sbin/gone", "/usr/sbin/nft")
