"""Backups, offsite backups, alerts and the pooler during a move: only the cluster that accepts writes runs them."""

from collections.abc import Iterator, Mapping
from contextlib import nullcontext

from haop.addons.endpoint import network
from haop.addons.pooler.config import poolers
from haop.backup import post_restore
from haop.backup.config import Archive, Offsite, archive_with_files, archives
from haop.backup.files.records import SELECTION
from haop.clients.docker import compose, helpers
from haop.core.cluster import Cluster
from haop.core.project import Project, moved
from haop.core.runtimes.hosts import ssh
from haop.core.runtimes.hosts.runtime import HostsRuntime
from haop.errors import CommandFailed, HaopError, HostUnreachable
from haop.model.config.endpoint import PRIMARY_NAME, REPLICA_NAME
from haop.model.config.hosts import TUNNEL
from haop.model.config.sections import HEARTBEAT, NOTIFY_URLS, PROGRAM
from haop.model.config.sidecar_roles import adopted_service_of
from haop.model.config.spec import ClusterSpec, node_image, platform_of
from haop.model.service import Kind, Service, State
from haop.monitoring.config import notifiers, service_name
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

# The findings of a repository that the move has just begun. They do not make a completed move look failed.
NEW_REPOSITORY_FINDINGS = ("backup-none", "backup-disk")
_STAYING = {"redis", "web"}


def prepare_sidecars(new: Cluster, progress: Progress) -> dict[str, str]:
    """Get the sidecars' images onto the new hosts, and create the folder of the backups.

    Returns the reason for each table of `haop.toml` whose sidecars could not be prepared.

    Raises:
        HaopError: no host answers, or the nodes' own image cannot be built.
    """
    sidecars, services, failed = new.project.spec.sidecars, new.services(), {}
    if not sidecars:
        return {}
    # First: what keeps the nodes from running is no reason to give up a sidecar.
    _prepare_hosts(
        new, {name: each for name, each in services.items() if each.kind is Kind.NODE}, "the nodes", progress
    )
    tables = {name: sidecar.table or sidecar.name for name, sidecar in sidecars.items()}
    tables |= dict.fromkeys(notifiers(new.project.spec), service_name(new.project.spec) or "")
    for table in dict.fromkeys(tables.values()):
        table_services = {name: services[name] for name in sidecars if tables[name] == table}
        try:
            _prepare_hosts(new, table_services, f"[{table}]", progress)
        except HostUnreachable:
            raise
        except HaopError as error:
            failed[table] = (error.__cause__ if isinstance(error.__cause__, CommandFailed) else error).message
    if Archive.name in failed and Offsite.name in sidecars:
        failed[Offsite.name] = "it needs [backup]"
    return failed


def _prepare_hosts(cluster: Cluster, services: Mapping[str, Service], purpose: str, progress: Progress) -> None:
    runtime, spec = cluster.runtime, cluster.project.spec
    assert isinstance(runtime, HostsRuntime)
    with progress.step(f"prepare the hosts for {purpose}") as report:
        runtime.build(services, lambda _title: nullcontext(report))
        for name, service in services.items():
            containers, image = runtime.containers(name), str(service.image)
            if not containers.has_image(image):
                compose.pull(image, ssh.engine(spec.hosts.host(spec.host_of(name))), report, platform_of(spec, image))
            if service.volume and service.volume.source:
                helpers.ensure_folder(containers, image, service.volume.source)


def occupied_repository(new: Cluster) -> str | None:
    """Return the path of the new cluster's repository, if that folder has files already."""
    image = node_image(new.project.spec)
    for name, archive in archives(new.project.spec.sidecars).items():
        if helpers.ensure_folder(new.runtime.containers(name), image, archive.repository) - {"lost+found"}:
            return archive.repository
    return None


def lost_protection(old: ClusterSpec, new: ClusterSpec) -> list[str]:
    """Return which of backups, offsite backups and alerts only the old cluster has."""
    before, after = (
        {
            "backups": Archive.name in spec.sidecars,
            "offsite copy": Offsite.name in spec.sidecars,
            "alerts": spec.notify or service_name(spec),
        }
        for spec in (old, new)
    )
    return [name for name in before if before[name] and not after[name]]


def remarks(old: Cluster, new: Cluster) -> Iterator[str]:
    """Yield a sentence for each change to backups, routes and alerts that the configuration's keys do not show."""
    spec, secrets = new.project.spec, new.secrets.values
    before, after = _repository_location(old.project.spec), _repository_location(spec)
    if before and after and before != after:
        yield f"[backup]: new backups go to {after}; the earlier ones stay in {before}"
    if old.project.spec.application.hosts_endpoint and spec.endpoint:
        elsewhere = "on other machines, afterwards: haop join" if spec.hosts else "stop the copies elsewhere"
        yield f"{spec.endpoint.service or PRIMARY_NAME}: only this machine's is changed; {elsewhere}"
    if not spec.hosts:
        if old.project.spec.endpoint and (aliases := old.project.spec.endpoint.aliases):
            yield f"until the hand-over, {', '.join(aliases)} may lead to the copy, which takes no writes; db does not"
        return
    if service := spec.application.service:
        yield f"{service}: its container is replaced within about a second; then its clients wait for the hand-over"
        yield _about_files(old.project, spec)
    if spec.endpoint and (name := spec.endpoint.network):
        names = ", ".join((PRIMARY_NAME, REPLICA_NAME, *spec.endpoint.aliases))
        yield f"[endpoint]: on this machine's network {name} these names lead to the new cluster: {names}"
    if poolers(spec.sidecars):
        yield "[pooler]: it listens on 127.0.0.1 of each host; for applications elsewhere: haop dsn --route direct"
    if Offsite.name in spec.sidecars:
        yield f"[offsite]: {spec.host_of(Offsite.name)} uploads, and must reach the store"
    if notifier := service_name(spec):
        yield f"[{notifier}]: the hosts send the messages; afterwards, try that: haop notify test"
        if any(url.startswith(PROGRAM) for url in secrets.get(NOTIFY_URLS, "").split()):
            yield f"{NOTIFY_URLS}: exec:// gets no messages: the notifier's container lacks your program; replace it"
    elif secrets.get(HEARTBEAT):
        yield f"{HEARTBEAT}: no heartbeat is sent; over several hosts it needs [notify] or [monitoring]"


def _about_files(old: Project, new: ClusterSpec) -> str:
    """Say which copy the application's files have after a move to hosts."""
    stay = "the application's files, such as uploads, stay on this machine"
    if not archive_with_files(new.sidecars):
        return f"{stay}, and have no copy; for one, set files = true under [backup], with [offsite]"
    if Offsite.name in new.sidecars:
        return f"{stay}, which goes on backing them up to the offsite store"
    folder = selection.repository if (selection := SELECTION.read(old)) else "its folder for backups"
    return f"{stay}, and so do their snapshots, in {folder}; for a copy elsewhere, add [offsite]"


def _repository_location(spec: ClusterSpec) -> str | None:
    """Describe the folder and the machines of the cluster's backups; return None without backups."""
    if not isinstance(archive := spec.sidecars.get(Archive.name), Archive):
        return None
    host = spec.hosts.host(spec.host_of(Archive.name)) if spec.hosts else None
    machine = f"{host.name} ({host.address})" if host and not ssh.is_this_machine(host) else "this machine"
    return f"{archive.repository} on {machine}{f' and {archive.second_host}' if archive.second_host else ''}"


def begin_offsite_lineage(old: Cluster, new: Cluster) -> None:
    """Begin a new lineage of offsite backups for the new cluster, so that a restore treats the old lineage as ended."""
    both_upload = all(Offsite.name in each.project.spec.sidecars for each in (old, new))
    if both_upload and _repository_location(old.project.spec) != _repository_location(new.project.spec):
        post_restore.begin_offsite_lineage(new)


def remaining_services(project: Project) -> list[str]:
    """Return the configured sidecars that `haop move` leaves running in the old project; none before a move."""
    return sorted(_STAYING & project.spec.sidecars.keys()) if moved.departure(project) else []


def stop_sidecars(cluster: Cluster) -> None:
    """Stop the cluster's sidecars and tunnels, to free the offsite store and the ports for the other cluster.

    Redis and the application keep running.
    """
    spec = cluster.project.spec
    network.remove(cluster)
    sidecars = [
        name
        for name, sidecar in spec.sidecars.items()
        if sidecar.name not in _STAYING and not adopted_service_of(sidecar)
    ]
    for name in (*reversed(sidecars), *(f"{TUNNEL}{host}" for host in spec.tunnel_hosts)):
        # A broken host must not keep the other cluster from starting.
        with tolerated(f"{name} of the cluster in {cluster.project.root} may still run"):
            if cluster.runtime.state(name).state is State.RUNNING:
                cluster.runtime.stop(name)
