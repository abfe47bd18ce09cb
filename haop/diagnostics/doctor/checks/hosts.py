"""Checks of a cluster over several hosts: etcd, Patroni's settings, the network between the hosts, their images."""

from functools import partial

from haop.diagnostics.doctor.check import Group, Results, checking, error, info, warning
from haop.diagnostics.doctor.facts import Facts
from haop.model.config.hosts import PACES, VOTER, watchdog_hint
from haop.model.config.spec import Durability
from haop.model.diagnosis import EtcdMemberFacts
from haop.model.finding import Gap
from haop.model.hint import Hint

_check = partial(checking, Group.CLUSTER, runtime="hosts")
_SLOW_DISK_SECONDS = 0.01  # the limit in etcd's documentation, "Hardware recommendations"
_NAMED_PACKAGES = 3  # a message names this many differing packages, and counts the rest
_REFUSED = "Connection refused"  # also from a host without a listener; a firewall drops silently
_UP = Hint("haop up sets it again", "up")


@_check("etcd-slow")
def etcd_slow(facts: Facts) -> Results:
    """Members whose disk is slower than etcd's own limit."""
    for name, member in facts.etcd_members.items():
        if isinstance(member, Gap):
            yield member
        elif member.fsync_seconds > _SLOW_DISK_SECONDS:
            yield warning(
                f"etcd on {name} waits {1000 * member.fsync_seconds:.0f} ms for each write to its disk",
                node=name,
                hint='give it a faster disk, or set pace = "calm" in [patroni] of haop.toml',
            )


@_check("etcd-versions-differ")
def etcd_versions(facts: Facts) -> Results:
    """Members of etcd with different versions."""
    yield from (member for member in facts.etcd_members.values() if isinstance(member, Gap))
    versions = {name: member.version for name, member in facts.etcd_members.items() if not isinstance(member, Gap)}
    if len(set(versions.values())) > 1:
        names = ", ".join(f"{name} {version}" for name, version in versions.items())
        yield warning(f"etcd has different versions: {names}", hint=Hint("complete the upgrade: haop up --yes", "up"))


@_check("patroni-settings")
def patroni_settings(facts: Facts) -> Results:
    """Patroni settings in etcd that were changed to unsafe values."""
    settings = facts.patroni
    if isinstance(settings, Gap):
        yield settings
        return
    ttl, needed = settings["ttl"], settings["loop_wait"] + 2 * settings["retry_timeout"]
    if needed > ttl:
        yield error(f"ttl is {ttl} s, and loop_wait + 2 * retry_timeout is {needed} s", hint=_UP)
    if not settings.get("failsafe_mode"):
        yield warning("failsafe_mode is off: without etcd there is no primary", hint=_UP)
    if facts.spec.durability is Durability.SYNC and not settings.get("synchronous_mode"):
        yield error("durability is sync, but synchronous_mode is off: a failover can lose commits", hint=_UP)
    if facts.spec.sync_strict and not settings.get("synchronous_mode_strict"):
        yield error("sync_strict is on, but synchronous_mode_strict is off: commits may have one copy", hint=_UP)


@_check("hosts-far")
def host_latency(facts: Facts) -> Results:
    """Hosts whose round trips take longer than the pace in haop.toml allows for."""
    pace = facts.spec.hosts.pace
    limit = PACES[pace].round_trip
    for node, probe in facts.node_probes.items():
        if isinstance(probe, Gap):
            yield probe
        elif (trip := max(probe.round_trips.values(), default=0.0)) > limit:
            calmer = 'set pace = "calm" in [patroni] of haop.toml, or ' if limit < PACES["calm"].round_trip else ""
            yield warning(
                f'a round trip from {node} to another host takes {1000 * trip:.0f} ms; pace "{pace}" allows for '
                f"{1000 * limit:.0f} ms",
                node=node,
                hint=f"{calmer}use hosts that are closer together",
            )


@_check("host-port-closed")
def host_port_closed(facts: Facts) -> Results:
    """Ports of running services that another host cannot connect to, except servers that do not listen yet."""
    members = {f"{VOTER}{name}" for name, member in facts.etcd_members.items() if isinstance(member, EtcdMemberFacts)}
    listening = members | facts.reachable_servers.keys()
    for node, probe in facts.node_probes.items():
        if isinstance(probe, Gap):
            yield probe
            continue
        for target, why in probe.closed.items():
            service, _, port = target.partition(":")
            if why != _REFUSED or service in listening:
                yield error(
                    f"{node} cannot connect to port {port} of {service}: {why}",
                    node=node,
                    hint="open it in the firewall between the hosts; haop doctor prints the rules",
                )


@_check("large-packets-dropped")
def large_packets_dropped(facts: Facts) -> Results:
    """Paths whose MTU is lower than the sender knows, as in a VPN whose ICMP messages are filtered."""
    for node, probe in facts.node_probes.items():
        if isinstance(probe, Gap):
            yield probe
            continue
        for address in probe.narrow:
            yield error(
                f"small packets of {node} reach {address}, but large ones do not",
                node=node,
                hint="lower the MTU of that network's interface on each host, as in: ip link set wg0 mtu 1280",
            )


@_check("packages-differ")
def packages_differ(facts: Facts) -> Results:
    """Nodes whose image has other packages than that of the first one."""
    yield from (probe for probe in facts.node_probes.values() if isinstance(probe, Gap))
    packages = {node: probe.packages for node, probe in facts.node_probes.items() if not isinstance(probe, Gap)}
    first, *others = packages or [""]
    for node in others:
        if names := sorted({name for name, _ in packages[first].items() ^ packages[node].items()}):
            versions = (
                f"{name} {packages[first].get(name, 'missing')} and {packages[node].get(name, 'missing')}"
                for name in names[:_NAMED_PACKAGES]
            )
            more = f", and {len(names) - _NAMED_PACKAGES} more" if len(names) > _NAMED_PACKAGES else ""
            yield warning(
                f"the images of {first} and {node} differ: {', '.join(versions)}{more}",
                node=node,
                hint="give all hosts the same image: haop upgrade; if nothing is new: haop upgrade --image IMAGE",
            )


@_check("no-watchdog")
def no_watchdog(facts: Facts) -> Results:
    """Report that with asynchronous replication an isolated primary acknowledges writes that are lost.

    A watchdog limits the time in which writes are lost, and does not prevent the loss.
    """
    if facts.spec.durability is not Durability.SYNC:
        which = "also with" if facts.spec.hosts.watchdog else "without"
        yield info(
            f"{which} a watchdog, a primary that is cut off acknowledges writes for some seconds, and they are lost",
            hint='set durability = "sync" in haop.toml: it then acknowledges nothing without a standby',
        )


@_check("watchdog-unusable")
def watchdog_unusable(facts: Facts) -> Results:
    """Nodes without a usable device, and a primary that has not armed it."""
    if not (device := facts.spec.hosts.watchdog):
        return
    for node, probe in facts.node_probes.items():
        if isinstance(probe, Gap):
            yield probe
            continue
        problems = {
            "missing": (f"the container of {node} does not have {device}", "haop up --yes"),
            "read-only": (f"{node} may not write {device}", f"{watchdog_hint(device)}; then restart its container"),
            "other": (f"{device} of {node} is no watchdog", "correct watchdog under [patroni] in haop.toml"),
        }
        if facts.primary and facts.primary.name == node:
            hint = "end the program that holds it, such as systemd with RuntimeWatchdogSec; then restart its container"
            problems["idle"] = (f"the primary {node} has not armed {device}", hint)
        if problem := problems.get(probe.watchdog):
            yield warning(problem[0], node=node, hint=problem[1])


HOSTS = (
    etcd_slow,
    etcd_versions,
    patroni_settings,
    host_latency,
    host_port_closed,
    large_packets_dropped,
    packages_differ,
    no_watchdog,
    watchdog_unusable,
)
