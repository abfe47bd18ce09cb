"""`haop up` and `haop rebuild` on a follower, and `haop follow` on a former source."""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from haop.application import database_service
from haop.backup.config import archives
from haop.clients.docker import helpers
from haop.core.cluster import Cluster
from haop.core.cluster.feature import features
from haop.core.engines import primary_setup
from haop.core.engines.base import Following
from haop.core.operations import placement, render, sizing, status
from haop.core.operations.apply import apply
from haop.core.project import Project, data_version
from haop.core.project.audit import audited
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Contact
from haop.errors import ConnectionFailed, DeadlineExceeded, HaopError, Refused
from haop.model.config.spec import node_image
from haop.model.service import State
from haop.model.text import size
from haop.steps.file_sync.findings import is_outdated
from haop.steps.follow import adoption_steps, config_merge, findings
from haop.steps.follow.exchange import INTERVAL_SECONDS
from haop.system.progress import Progress, Work
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_STREAMING_SECONDS = 30.0

# Called before a clone replaces the node's data; it raises `Refused` if they may be the only good copy of a table.
type SourceCheck = Callable[[Cluster], object]


def engine_of(cluster: Cluster) -> Following:
    """Return the cluster's replication engine, asserting that it supports a follower."""
    assert isinstance(cluster.engine, Following), "only a Compose cluster has [follow]"
    return cluster.engine


def up(cluster: Cluster, progress: Progress) -> status.Assessment:
    """Take the source's settings and passwords, start what is not running, and wait until the node streams."""
    cluster = adoption_steps.apply_rename(cluster, progress)
    return _start(*prepare(cluster, progress), progress, rebuild=False)


def rebuild(cluster: Cluster, progress: Progress, check_source: SourceCheck) -> status.Assessment:
    """Do what `up` does, and replace the node's data by a new clone, once that is complete."""
    cluster, outdated = prepare(adoption_steps.apply_rename(cluster, progress), progress)
    check_source(cluster)
    return _start(cluster, outdated, progress, rebuild=True)


def _start(cluster: Cluster, outdated: Sequence[str], progress: Progress, *, rebuild: bool) -> status.Assessment:
    project, name = cluster.project, cluster.project.spec.nodes[0].name
    with audited(project, "rebuild" if rebuild else "up", node=name if rebuild else None):
        stop_source_services(cluster)
        cluster.runtime.refresh([name])
        if name in outdated or (cluster.runtime.state(name).state is State.RUNNING and _needs_restart(cluster)):
            cluster.runtime.stop(name)
            cluster.runtime.create({name: cluster.services()[name]}, progress.step)
        is_clone = rebuild or cluster.engine.role_on_disk(name) is None
        with progress.step(f"clone the source to {name}" if is_clone else f"start {name}"):
            engine_of(cluster).start_follower(lambda: [*clone_progress(project)], rebuild=rebuild)
        cluster.runtime.release_data()
        for service in (each for each in cluster.services().values() if each.name != name):
            if not (service.supervises or service.is_adopted):
                cluster.runtime.start(service)
        for feature in features(cluster.deployment, of_follower=True):
            feature.beside_after_up(cluster)
            feature.after_up(cluster, progress)
        with progress.step(f"wait for {name} to stream"):
            await_contact(project, is_caught_up_or_stuck)
        if cluster.engine.observe().standbys:
            primary_setup.remember(project, cluster.secrets)
            data_version.write(project)
        with tolerated("a promotion may fail to start the adopted service", HaopError, OSError):
            database_service.create(cluster, progress)
        cluster.replication.save_discarded_wal()
        render.remember_programs(project.whole)
    return status.observe(cluster)


def prepare(cluster: Cluster, progress: Progress) -> tuple[Cluster, Sequence[str]]:
    """Merge the source's changed settings, apply the configuration, and start the service `link`.

    Returns the updated cluster, and the running services whose configuration was outdated.
    """
    if changes := config_merge.pending(cluster.project):
        with progress.step(f"take over from the source: {', '.join(changes.names)}"):
            cluster = cluster.edited(changes.variables, changes.settings(changes.parts))
    cluster = placement.for_up(cluster, progress)
    project, runtime, hooks = cluster.project, cluster.runtime, features(cluster.deployment, of_follower=True)
    for feature in hooks:
        feature.before_up(cluster)
    runtime.check(cluster.settings())
    sizing.require_memory(project.spec)
    Cluster.of(project.whole).services()  # a promotion must find their certificates in the applied configuration
    services = cluster.services()
    cluster, outdated = apply(cluster, progress, services)
    if changes:
        changes.note_applied(project)
    config_merge.advance_merge_base(project)
    for name in (name for name in outdated if name in project.spec.sidecars and not services[name].supervises):
        runtime.stop(name)
        runtime.create({name: services[name]}, progress.step)
    for feature in hooks:
        feature.before_start(cluster, ())
    create_repositories(cluster)  # a promotion must not wait for them
    return cluster, outdated


def create_repositories(cluster: Cluster) -> None:
    """Create the folders of the backup repositories that the cluster needs after a promotion."""
    spec = cluster.project.whole.spec
    for archive in archives(spec.sidecars).values():
        helpers.ensure_folder(cluster.runtime.containers(archive.name), node_image(spec), archive.repository)


def plan_rebuild(cluster: Cluster, node: str) -> str:
    """Return the sentence that describes a rebuild of the follower's node.

    Raises:
        Refused: the source does not answer, or has data of another cluster.
    """
    project = cluster.project
    paired, contact = pairing.read(project.records), pairing.read_contact(project.records)
    assert paired
    cluster.require_node(node)
    if paired.is_ended or not (contact and contact.theirs and contact.theirs.position) or contact.is_silent:
        raise Refused(f"{paired.peer} has no primary that could be cloned", hint="see why: haop status")
    if contact.own.position and contact.own.position.system != contact.theirs.position.system:
        raise Refused(f"{paired.peer} has another database than this machine", hint="see what to do: haop status")
    return f"clone {paired.peer} to {node}, then delete the old data of {node}; WAL that only {node} has is kept"


def stop_source_services(cluster: Cluster, *, sidecars_only: bool = False) -> None:
    """Stop the nodes and sidecars that only a source may run: two machines would upload backups."""
    whole = cluster.project.whole.spec
    for name in reversed(whole.as_follower().resting):
        if name in whole.sidecars or not sidecars_only:
            cluster.runtime.stop(name)


def clone_progress(project: Project) -> Iterator[Work]:
    """Yield the bytes that the follower's base backup has copied, from the source's last stored report.

    Yields once, or not at all if the report has no base backup. The source is not asked.
    """
    if (contact := pairing.read_contact(project.records)) and contact.theirs and (cloned := contact.theirs.cloned):
        yield Work("clone", cloned[0], f"{size(cloned[0])} of about {size(cloned[1])}")


def await_contact(project: Project, is_enough: Callable[[Contact], bool], seconds: float = _STREAMING_SECONDS) -> None:
    """Wait until the service `link` stores a status that is newer than this call and satisfies `is_enough`.

    A timeout raises nothing: the cluster's status then says what is wrong.
    """
    begun = time.time()

    def has_come() -> bool:
        contact = pairing.read_contact(project.records)
        return bool(contact and contact.at > begun and is_enough(contact))

    def replay() -> Iterator[Work]:
        contact = pairing.read_contact(project.records)
        if contact and contact.lag_bytes:
            yield Work("lag", -contact.lag_bytes, size(contact.lag_bytes))

    with suppress(DeadlineExceeded):
        wait_until(
            has_come, deadline=seconds, pause=INTERVAL_SECONDS / 20, waiting_for="the service link", progress=replay
        )


def is_caught_up_or_stuck(contact: Contact) -> bool:
    """Return whether the node streams and has caught up, or waiting cannot help."""
    here, there = contact.own.position, contact.theirs and contact.theirs.position
    if contact.own.is_ended or (contact.is_silent and contact.problem):
        return True
    if not (here and there and contact.theirs) or contact.theirs.cloned:
        return False
    has_caught_up = here.is_streaming and contact.lag_seconds is not None and contact.lag_seconds < INTERVAL_SECONDS
    if (files := contact.own.files) and is_outdated(files.state, files.at) and not files.state.obstacle:
        has_caught_up = False  # its container may just have started
    return has_caught_up or findings.why_clone_needed(there, here) is not None


def _needs_restart(cluster: Cluster) -> bool:
    with tolerated("changed settings may not be in effect"), suppress(ConnectionFailed):
        return bool(cluster.engine.pending())
    return False


def become_follower(
    cluster: Cluster, progress: Progress, check_source: SourceCheck
) -> tuple[Cluster, status.Assessment]:
    """Make a demoted cluster the follower. Its node is rewound; if that is not possible, it is cloned."""
    project = cluster.project
    pairing.update(project.records, lambda each: replace(each, stage=pairing.Stage.FOLLOWER))
    cluster, outdated = prepare(cluster.in_its_role(), progress)
    name = project.spec.nodes[0].name
    if not cluster.runtime.state(name).needs_rebuild:
        try:
            return cluster, _start(cluster, outdated, progress, rebuild=False)
        except HaopError:
            if not cluster.runtime.state(name).needs_rebuild:
                raise
    check_source(cluster)
    return cluster, _start(cluster, outdated, progress, rebuild=True)
