"""`haop move`: replace this cluster by another one that has all of its data; or move back.

The new cluster begins as a copy that keeps replicating. Writes stop only from the clean shutdown of the old primary,
whose last WAL record the new one must have, until the new one is promoted. The old cluster is kept, and cannot start.
"""

import ipaddress
import re
from collections.abc import Callable, Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace
from pathlib import Path

from haop.cluster import Cluster
from haop.cluster.feature import stop_features
from haop.engines import work
from haop.engines.base import Replaceable
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.config.spec import ClusterSpec, slot_of
from haop.model.lsn import Lsn
from haop.model.service import Endpoint, State
from haop.operations import declared, render, status, up
from haop.operations.init import InitOptions, hosts_spec, name_from, specification, write_project
from haop.postgres import examine, replication
from haop.postgres.connection import connected
from haop.project import CONFIG, ENV, Project, guard_hold, intent, load, moved, rendering
from haop.project.audit import audited
from haop.runtimes.hosts import ssh
from haop.runtimes.hosts.runtime import HostsRuntime
from haop.system import state_file
from haop.system.progress import Progress

_CLUSTER_ID_KEY = "CLUSTER_ID"
_ASSIGNMENT = re.compile(r"\s*(?:export\s+)?(\w+)\s*=")
_CA_FILES = ("ca.key", "ca.crt")


def successor(old: Cluster, folder: Path, options: InitOptions) -> Project:
    """The project of the new cluster; created if it is missing, with the passwords and the CA of the old one.

    Applications keep their password, and trust the new servers.

    Raises:
        Refused: the folder cannot be used, or the old cluster has no TLS.
    """
    if folder == old.project.root:
        raise Refused("that is this cluster", hint="name another folder")
    if old.project.spec.guests:
        hint = "first remove its database service from its Compose files, and [endpoint] from haop.toml"
        raise Refused("the application uses the endpoint of this machine, which would lead nowhere", hint=hint)
    if not old.runtime.tls:
        raise Refused("the servers have no TLS: hosts refuse to replicate from them", hint="move the data with pg_dump")
    if (folder / CONFIG).exists():
        project = load(folder)
        _require_successor(project, old, options)
    elif options.hosts:
        declared.check(old)
        _primary(old)
        old.runtime.check_image()
        project = write_project(folder, _files(old, folder, options))
    else:
        raise Refused("which hosts?", hint="name each: haop move ../shop-hosts --host h1=ssh://ops@h1,10.0.0.1")
    project.tls.mkdir(parents=True, exist_ok=True)
    for name in _CA_FILES:
        if not (project.tls / name).exists():
            state_file.replace(project.tls / name, (old.project.tls / name).read_bytes(), mode=0o600)
    return project


def move(old: Cluster, new: Cluster, progress: Progress, confirm: Callable[[], None]) -> status.Assessment:
    """Replace the old cluster by the new one. Safe to repeat after a failure.

    Args:
        old: the source, which accepts writes until the new one is ready.
        new: the target: empty, a copy of the source, or the source of an earlier move.
        progress: reports each step.
        confirm: called before writes stop; if it refuses, a repeated move continues from the copy.

    Raises:
        Refused: not confirmed, or one of the clusters cannot take part in a move.
        NoPrimary: the old cluster has no primary.
        HaopError: a step failed; the hint says what to do.
    """
    with audited(old.project, "move") as outcome:
        outcome.detail = f"to {new.project.root}"
        departure = moved.departure(old.project)
        if departure and Path(departure.to) != new.project.root:
            raise Refused(
                f"this cluster has moved to {departure.to}", hint=f"move that one: haop -C {departure.to} move ..."
            )
        if departure is None:
            departure = _hand_over(old, new, progress, confirm)
        if not new.engine.observe().primary:
            if old.engine.observe().primary:
                moved.set_departure(old.project, None)  # it was started again; clients may have written since
                raise HaopError(f"the cluster in {old.project.root} accepts writes again", hint="repeat the command")
            _engine(old).seal()
            intent.clear(old.project)
            moved.set_departure(new.project, None)  # before promotion: both must never be marked as moved
            _engine(new).take_over(Lsn.parse(departure.last), progress)
    moved.set_departure(new.project, None)
    moved.set_arrival(new.project, None)
    return up.up(new, progress, lambda _plan: True, declarations=False)


def unfenceable_reason(cluster: Cluster) -> str | None:
    """Why the abandoned cluster cannot be fenced, or None if haop can keep it from accepting writes.

    Raises:
        Refused: the cluster is accepting writes.
    """
    observed, root = cluster.engine.observe(), cluster.project.root
    if observed.primary:
        hint = f"move back with its writes: haop move --back; or stop it: haop -C {root} down"
        raise Refused(f"the cluster in {root} accepts writes", hint=hint)
    if unreachable := [node.name for node in observed.nodes if node.service.state is State.UNKNOWN]:
        return f"the hosts of {', '.join(unreachable)} do not answer"
    return _engine(cluster).unsealable_reason()


def reinstate(old: Cluster, new: Cluster | None, progress: Progress, *, assume_fenced: bool) -> status.Assessment:
    """Put the source of a move back into service, without the writes of its successor.

    Args:
        old: the cluster to reinstate.
        new: its successor, if its folder still exists.
        progress: reports each step.
        assume_fenced: the operator has confirmed that the successor will never accept writes.

    Raises:
        HaopError: the successor could not be fenced, and `assume_fenced` is false.
    """
    departure = moved.departure(old.project) or (moved.departure(new.project) if new else None)
    assert departure, "one has moved to the other"
    if new:
        with suppress(HaopError) if assume_fenced else nullcontext():
            _engine(new).seal()
        moved.set_departure(new.project, moved.Departure(str(old.project.root), departure.primary, departure.last))
    if moved.arrival(old.project):  # it has followed its successor since, and has some of its writes
        _engine(old).take_over(Lsn.parse(departure.last), progress)
    else:
        intent.begin(old.project, "move", departure.primary)  # `up` makes that node the primary again
    moved.set_arrival(old.project, None)
    moved.set_departure(old.project, None)
    return up.up(old, progress, lambda _plan: True, declarations=False)


def uncopied_slots(old: Cluster) -> Sequence[str]:
    """The replication slots that haop did not create, which the new cluster will not have."""
    spec, observed = old.project.spec, old.engine.observe()
    known = {node.slot for node in spec.nodes} | {
        slot_of(name) for name in (spec.hosts.followers if spec.hosts else ())
    }
    return [slot.name for slot in observed.primary.server.slots if slot.name not in known] if observed.primary else []


def interruption_message(old: Cluster, new: Cluster) -> str:
    """The message after Ctrl-C: which cluster accepts writes, and how to complete the move."""
    writable = next((each.project.root for each in (old, new) if each.engine.observe().primary), None)
    state = f"the cluster in {writable} accepts writes" if writable else "writes are stopped"
    return f"{state}; to complete the move, repeat the same command"


def _require_successor(project: Project, old: Cluster, options: InitOptions) -> None:
    """Refuse a folder that has another cluster."""
    same = project.spec.hosts and project.secrets().postgres_password == old.secrets.postgres_password
    for name in _CA_FILES:
        known = project.tls / name
        same = same and (not known.exists() or known.read_bytes() == (old.project.tls / name).read_bytes())
    if not same:
        raise Refused(f"{project.root} has another cluster", hint="name a folder that does not exist yet")
    if options.hosts and project.spec.hosts and hosts_spec(options).machines != project.spec.hosts.machines:
        hint = "omit --host to use these; to start over, delete that folder: haop down --volumes there, then rm -r"
        raise Refused(f"{project.root} has other hosts", hint=hint)


def _files(old: Cluster, folder: Path, options: InitOptions) -> dict[str, str]:
    """The files of the new project. Its nodes have the numbers after those of the old one."""
    spec, names = old.project.spec, tuple(node.name for node in old.project.spec.nodes)
    new_options = replace(options, postgres=spec.postgres, engine="patroni", durability=str(spec.durability))
    new_spec = specification(folder, new_options, "hosts")
    renamed = tuple(replace(node, name=f"db{len(names) + i}") for i, node in enumerate(new_spec.nodes, 1))
    new_spec = replace(
        new_spec,
        name=options.name or name_from(folder),
        database=spec.database,
        owner=spec.owner,
        extensions=spec.extensions,
        databases=spec.databases,
        roles=spec.roles,
        nodes=renamed,
        parameters=spec.parameters,
        hosts=replace(new_spec.hosts, followers=names, allow=_client_networks(spec)),
        sync_strict=spec.sync_strict,
        compose=replace(new_spec.compose, image=spec.compose.image),  # its extensions, and how it sorts text
    )
    files = rendering.project(new_spec)
    files[ENV] = _with_passwords_of((old.project.root / ENV).read_text(encoding="utf-8"), files[ENV])
    return files


def _client_networks(spec: ClusterSpec) -> tuple[str, ...]:
    """The networks of clients that the old cluster names, unless that is every address."""
    named = (*((spec.hosts and spec.hosts.allow) or ()), *(spec.endpoint.allow if spec.endpoint else ()))
    return tuple(dict.fromkeys(network for network in named if ipaddress.ip_network(network).prefixlen))


def _with_passwords_of(old: str, new: str) -> str:
    """The text of a new `.env`, with the values of an old one; CLUSTER_ID keeps its new value."""
    known = {found[1]: line for line in old.splitlines() if (found := _ASSIGNMENT.match(line))}
    lines = (
        known.get(key, line) if (key := line.partition("=")[0]) != _CLUSTER_ID_KEY else line
        for line in new.splitlines()
    )
    return "\n".join(lines) + "\n"


def _engine(cluster: Cluster) -> Replaceable:
    if not isinstance(cluster.engine, Replaceable):
        raise Refused(f"{cluster.project.root}: its engine cannot be moved", hint="move the data with pg_dump")
    return cluster.engine


def _hand_over(old: Cluster, new: Cluster, progress: Progress, confirm: Callable[[], None]) -> moved.Departure:
    """Clone the old cluster into the new one, then stop the old one permanently."""
    old_engine, new_engine, runtime = _engine(old), _engine(new), new.runtime
    if intent.read(old.project):
        # An earlier move was interrupted while it stopped the nodes.
        up.up(old, progress, lambda _plan: True, declarations=False)
    primary = _primary(old)
    endpoint = old.runtime.endpoint(primary)
    _check_target(new, endpoint)
    with runtime.reverse_tunnel(endpoint) as reachable:
        moved.set_arrival(new.project, moved.Arrival(str(old.project.root), reachable.host, reachable.port))
        render.write(new.project, new.stack())
        _admit(old, new, progress)
        with guard_hold.release(old.project, "move"):  # a copy may take hours
            new_engine.follow(progress)
            _require_same_collations(new)
            confirm()
        if _primary(old) != primary:
            raise HaopError("the primary has changed meanwhile", hint="repeat the same command")
        with progress.step("checkpoint; the new cluster catches up"):
            new_engine.await_final_record(_checkpoint(old, primary))
        stop_features(old)
        guard_hold.pause(old.project, None, guard_hold.DOWN)
        intent.begin(old.project, "move", primary)
        try:
            last = old_engine.retire(progress)
            new_engine.await_final_record(last)
        except HaopError as error:
            hint = f"nothing was promoted; start the old cluster again: haop -C {old.project.root} up"
            raise HaopError(f"the move failed: {error.message}", hint=hint) from error
        departure = moved.Departure(str(new.project.root), primary, str(last))
        moved.set_departure(old.project, departure)
        return departure


def _admit(old: Cluster, new: Cluster, progress: Progress) -> None:
    """Let the copy connect. Containers reach a host that is this machine from their own network, others through NAT."""
    if not isinstance(old.runtime, HostsRuntime) or not (hosts := old.project.spec.hosts):
        return
    addresses = {address for host in hosts.machines for address in ssh.resolved(host.address)}
    if new.deployment.has_service_network and ssh.routed(addresses) & addresses:
        new.runtime.create(new.services(), progress.step)
        old.runtime.admit(new.runtime.containers(new.project.spec.nodes[0].name).subnets(new.project.spec.name))
    else:
        old.runtime.admit()


def _primary(cluster: Cluster) -> str:
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("the cluster to be moved has no primary", hint=f"haop -C {cluster.project.root} status")
    return primary.name


def _checkpoint(cluster: Cluster, primary: str) -> Lsn:
    """Run a checkpoint, which makes the shutdown quick. Returns the primary's LSN after it."""
    work.checkpoint(cluster.runtime, primary, cluster.accounts.admin)
    with connected(cluster.runtime.endpoint(primary), cluster.accounts.admin, answer_seconds=300) as connection:
        last = replication.write_token(connection, "haop move")
        replication.write_token(connection, "haop move")  # a standby has all of a record once it has the next
        return last


def _check_target(new: Cluster, endpoint: Endpoint) -> None:
    """Refuse a move that would leave two primaries, or none."""
    root = new.project.root
    if new.engine.observe().primary:
        raise Refused(f"{root} is a running cluster with data of its own", hint="name another folder")
    if new.project.spec.deployment.has_service_network and endpoint.host.startswith("127."):
        hint = "give the hosts addresses of their own, or move the data with pg_dump"
        raise Refused(f"the containers of {root} cannot reach {endpoint} of this machine", hint=hint)


def _require_same_collations(new: Cluster) -> None:
    """Refuse servers that sort text differently: every index on text that was copied would be wrong."""
    standby = new.engine.observe().standbys[0]
    with connected(standby.endpoint, new.accounts.admin) as connection:
        if differing := examine.differing_collations(connection):
            hint = f"use the old image ([compose] image in {new.project.root / CONFIG}), or move the data with pg_dump"
            raise Refused(f"the new servers sort text differently: {', '.join(sorted(differing))}", hint=hint)
