"""Random histories of a cluster over three hosts, while clients write.

`HAOP_SOAK=1 pytest tests/soak/test_hosts.py` runs thirty, and twenty with `fast_failover` (`-k fast`). Each has its
seed in its name.
"""

import random
import re
import time
from contextlib import suppress

import pytest

from haop.errors import DeadlineExceeded
from haop.model.config.hosts import PACES
from tests import support
from tests.hosts.site import Clients, Site, machines

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(1200)]


def down_and_up_with_a_host_late(site, rng):
    site.ok("down")
    late = rng.choice([*site.hosts.values()])
    late.power_off()
    site.haop("up")
    late.start()


def power_cut(site, rng):
    for act in ("power_off", "start"):
        for machine in rng.sample([*site.hosts.values()], len(site.hosts)):
            getattr(machine, act)()
            time.sleep(rng.choice((0, 0, 1, 6)))


def etcd_lost_on_one(site, rng):
    host = rng.choice(site.cluster.project.spec.hosts.voters)
    site.delete(host, f"etcd-{host}")


def etcd_lost_on_all(site, rng):
    if is_down := rng.choice((False, True)):
        site.ok("down")
    for host in site.cluster.project.spec.hosts.voters:
        site.delete(host, f"etcd-{host}")
    if is_down:
        node = rng.choice([*site.nodes])
        site.delete(site.nodes[node], node)


def host_replaced(site, rng):
    name = rng.choice([*site.hosts])
    former, site.hosts[name] = site.hosts[name], site.spare()
    if rng.choice((False, True)):
        former.power_off()
    site.edit()
    site.haop("up", "--yes", "--prune")


def host_renumbered(site, rng):
    machine = rng.choice([*site.hosts.values()])
    machine.power_off()
    machine.renumber(site.number())
    machine.start()
    site.edit()


def host_added_or_removed(site, rng):
    if len(site.hosts) == 3:
        number = site.number()
        site.hosts[f"h{number}"], site.nodes[f"db{number}"] = site.spare(), f"h{number}"
        site.edit()
        site.ok("up", "--yes")
    if rng.choice((False, True, True)):
        del site.hosts[site.nodes.pop(rng.choice([*site.nodes]))]
        site.edit()
        site.ok("up", "--yes", "--prune")


def passwords_rotated_with_a_host_off(site, rng):
    off = rng.choice([*site.hosts.values()])
    off.power_off()
    site.rotate_passwords()
    site.haop("up")
    off.start()


def node_killed(site, rng):
    site.cluster.runtime.kill(rng.choice((site.primary, *site.nodes)))


def primary_once_settled(site):
    """The watchers end a lease early only if they have seen it for its whole length."""
    time.sleep(PACES["lan"].ttl + 2)
    return site.primary


def host_down(site, rng):
    machine = site.machine(primary_once_settled(site))
    machine.power_off()
    time.sleep(rng.choice((0, 2, 10)))
    machine.start()


def partition(site, rng):
    """The primary's host loses what one or all others send, for about as long as the watchers take, or longer."""
    primary = primary_once_settled(site)
    others = sorted({*site.nodes} - {primary})
    with site.deaf(primary, rng.choice((others, others, others[:1])), rng.choice(("", "", "tcp dport 5432"))):
        time.sleep(rng.choice((1.5, 2, 3, 10, 30)))


def partition_and_a_reboot(site, rng):
    primary = primary_once_settled(site)
    others = sorted({*site.nodes} - {primary})
    with site.deaf(primary, others, "tcp dport { 5432, 8008 }"):
        time.sleep(rng.uniform(1.5, 3))
        machine = site.machine(rng.choice(others))
        machine.power_off()
        machine.start()


EVENTS = (
    down_and_up_with_a_host_late,
    power_cut,
    etcd_lost_on_one,
    etcd_lost_on_all,
    host_replaced,
    host_renumbered,
    host_added_or_removed,
    passwords_rotated_with_a_host_off,
    node_killed,
)
SILENCES = (host_down, partition, partition_and_a_reboot)
# A primary may crash in these, and an asynchronous one may have acknowledged what no standby has.
CRASHES = (power_cut, host_replaced, host_renumbered, passwords_rotated_with_a_host_off, node_killed)


def heal(site):
    """Follow the hints of `haop status`, but never accept data loss."""
    for _ in range(4):
        if not (found := site.findings()):
            return
        named = [re.search(r"haop (up|rebuild db\d+|guard resume)\b", each["hint"] or "") for each in found.values()]
        if command := next((each[1] for each in named if each), None):
            site.haop(*command.split(), "--yes")
        else:
            with suppress(DeadlineExceeded):
                site.await_health(30)
    assert site.findings() == {}


@pytest.fixture(scope="module")
def lab():
    with machines(5) as made:
        yield made


@pytest.mark.parametrize("seed", range(30))
def test_a_history_over_hosts_loses_nothing_and_ends_healthy(lab, folder, seed):
    rng, durability = random.Random(seed), ("sync", "async")[seed % 2]
    play(new_site(lab, folder, durability), rng.choices(EVENTS, k=3), rng, durability)


@pytest.mark.parametrize("seed", range(20))
def test_a_history_with_fast_failover_loses_nothing_and_ends_healthy(lab, folder, seed):
    rng, site = random.Random(seed), new_site(lab, folder, "sync", fast_failover=True)
    play(site, rng.sample([*rng.choices(SILENCES, k=2), rng.choice(EVENTS)], 3), rng, "sync")


def new_site(lab, folder, durability, **options):
    for machine in lab:
        machine.power_off()
        machine.lose_data()
    for machine in lab[:3]:
        machine.start()
    return Site(folder, lab, durability, **options)


def play(site, events, rng, durability):
    excused = set()
    try:
        with Clients(site) as clients:
            for event in events:
                print(f"--- {event.__name__}", flush=True)
                event(site, rng)
                heal(site)
                if durability == "async" and event in CRASHES:
                    excused |= clients.lost()
                assert (clients.lost() - excused, clients.two_primaries()) == (set(), [])
    except BaseException:
        support.print_logs(site.cluster)
        raise
