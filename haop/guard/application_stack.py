"""Follows the Compose project of an adopted application: `[endpoint] stop_with_stack`, and `[compose] networks`.

The guard learns from Docker's events that the endpoint's service is asked to stop. That container waits meanwhile, so
`docker compose stop` returns when the nodes are at rest. It has no access to Docker, and tells the guard nothing.
"""

import logging
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import repeat
from pathlib import PurePosixPath

from haop.addons.endpoint.config import PrimaryEndpoint
from haop.clients.postgres import control, replication
from haop.core.cluster import Cluster, adopted_volume
from haop.core.cluster.feature import features
from haop.core.engines.base import ignore_event
from haop.core.operations import down
from haop.core.project import Project, guard_hold, locks
from haop.core.project.audit import audited
from haop.core.state.records.failover import PAUSE_REPLACING, PAUSE_STOPPED
from haop.errors import DeadlineExceeded, HaopError, Refused
from haop.guard.failed_services import backups_await_up, has_its_role
from haop.guard.records import STOPPED_WITH_STACK
from haop.model.config.sections import image_layout
from haop.model.config.sidecar import LINK
from haop.model.config.sidecar_roles import ReceivesWal
from haop.model.config.spec import node_image
from haop.model.service import Request, Service, State
from haop.model.status import NoAnswer, Unreachable
from haop.system.alongside import alongside
from haop.system.tolerance import tolerated
from haop.system.waiting import repeat_in_background, wait_until

_LOG = logging.getLogger(__name__)
_ENDPOINT = PrimaryEndpoint.name
_INCOMPLETE = "INCOMPLETE.txt"  # in the adopted volume, until its node starts again
_ENGINE_SECONDS = 0.4  # a shutdown of the engine signals the guard at about the same time
_BEAT_SECONDS = 2.0  # the endpoint stops waiting after 10 s of silence
_ACTION_SECONDS, _LAST_BYTES_SECONDS = 120.0, 10.0
_EXAMINATION_SECONDS = 60.0
_USUAL_START = timedelta(seconds=30)  # after that the operator needs a hint, and no advice to wait


def is_followed(project: Project) -> bool:
    spec = project.spec
    return spec.application.shares_machine and bool(spec.application.stops_nodes or spec.compose.networks)


def stopped_at(project: Project) -> datetime | None:
    """Return when the nodes were stopped with the stack; None if they have been started since."""
    return datetime.fromisoformat(words[0]) if (words := _read(project)) else None


def is_starting(cluster: Cluster) -> bool:
    """Return whether the adopted service has just been started again, so that a running guard starts the nodes."""
    since = stopped_at(cluster.project)
    return bool(since and _runs_since(cluster, max(since, datetime.now(UTC) - _USUAL_START)))


def complete_nodes(project: Project) -> list[str]:
    """Return the nodes that had every commit when they were stopped with the application's stack."""
    return _read(project)[1:]


def forget(project: Project) -> None:
    STOPPED_WITH_STACK.remove(project)


def why_incomplete(cluster: Cluster, node: str) -> str | None:
    """Return why the adopted volume of a stopped node may lack commits; None if nothing says so."""
    content = cluster.runtime.containers(node).files.read(node, _note(cluster))
    return None if content is None else content.decode(errors="replace").strip().partition("\n")[0]


def follow(cluster: Cluster, until: threading.Event) -> None:
    """Stop and start the nodes with the application's stack, until the event is set or Docker stops."""
    from haop.clients.docker.stop_requests import adopted_service_requests  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    for request, at in adopted_service_requests(cluster.project.spec.name, until):
        if request is Request.START:
            _start(cluster)
        elif cluster.project.spec.application.stops_nodes and not until.wait(_ENGINE_SECONDS):
            _tell(cluster, "stopping")
            try:
                with repeat_in_background(
                    lambda: _tell(cluster, "stopping"), repeat(_BEAT_SECONDS), name="stop of the nodes"
                ):
                    result = _stop(cluster, at)
            except (HaopError, OSError) as error:
                result = f"nodes may still run, so a copy of the volume is not safe: {error}"
            if not result:
                continue
            _LOG.info("the application's stack stops: %s", result)
            _tell(cluster, "stopped", result)


@contextmanager
def _after_commands(project: Project) -> Iterator[None]:
    """Wait until no command of haop runs, and hold the guard's action lock during the block.

    A running command could start nodes on a volume that is said to be at rest, and has its own order of starts.
    """
    wait_until(
        lambda: not locks.command_record(project),
        deadline=_ACTION_SECONDS,
        pause=0.2,
        waiting_for="a command of haop to end",
    )
    with guard_hold.acquire_for_guard(project, _ACTION_SECONDS):
        yield


def _runs_since(cluster: Cluster, at: datetime) -> bool:
    """Return whether the endpoint runs, and was started after that time."""
    found = cluster.runtime.containers(_ENDPOINT).inspect(_ENDPOINT)
    return bool(found and found["State"]["Running"] and datetime.fromisoformat(found["State"]["StartedAt"]) > at)


def _stop(cluster: Cluster, at: datetime) -> str | None:
    """Stop the sidecars, the primary, and then the standbys and the archive, which get all of its WAL.

    The link goes on: it serves the file sync, and without it the follower would take this machine for lost.

    Returns:
        The result, as a sentence; None if the endpoint has been started again since it was asked to stop.
    """
    project, spec = cluster.project, cluster.project.spec
    with audited(project, "guard stop with stack") as outcome, _after_commands(project):
        if _runs_since(cluster, at):
            outcome.detail = "the endpoint runs again; the nodes were not stopped"
            return None
        if not ((pause := guard_hold.current_pause(project)) and not pause.until):
            guard_hold.pause(project, None, PAUSE_STOPPED)
        STOPPED_WITH_STACK.write(project, at.isoformat())
        with tolerated("after a prune, only haop up can start the nodes"):
            cluster.runtime.start_placeholders()
        adopted_volume.count_stop(cluster)
        nodes, status = [node.name for node in spec.nodes], cluster.engine.observe()
        possible = [each.name for each in status.primaries] or [*filter(cluster.may_be_primary, nodes)]
        primary = possible[0] if len(possible) == 1 else None
        complete = {primary} if primary else set()
        due = [name for name in down.stop_order(cluster, nodes) if name not in {LINK, *spec.application.sidecars}]
        receivers = [name for name in due if isinstance(spec.sidecars.get(name), ReceivesWal)]
        for name in (name for name in due if name not in {*nodes, *receivers}):
            cluster.runtime.stop(name)
        _tell(cluster, "stopping", "closing")
        if primary in due:
            _stop_primary(cluster, primary)
        with alongside(*(partial(cluster.runtime.stop, name) for name in receivers)):
            for name in (name for name in due if name in nodes and name != primary):
                if primary and status.streams(name) and _has_all_wal(cluster, name, primary):
                    complete.add(name)
                cluster.engine.stop(name)
        STOPPED_WITH_STACK.write(project, " ".join([at.isoformat(), *complete]))
        outcome.detail = "the nodes have stopped; the volume is at rest, and has every commit"
        for name in spec.application.volumes.keys() - complete:
            why = f"{name} was not following the primary{f' {primary}' if primary else ''} when the stack was stopped"
            outcome.detail = f"the nodes have stopped, but the volume is INCOMPLETE: {why}"
            advice = "A copy of this volume may lack commits. For a complete one: haop up, then stop the stack again."
            cluster.runtime.containers(name).files.ensure(name, _note(cluster), f"{why}\n{advice}\n")
        return outcome.detail


def _stop_primary(cluster: Cluster, name: str) -> None:
    """Stop the primary within the hooks of a planned stop.

    Its shutdown must not wait for a follower. The services of the other features, but for the archive, have stopped.
    """
    with ExitStack() as hooks:
        for feature in features(cluster.deployment, of_follower=True):
            hook = feature.around_planned_stop(cluster, ignore_event, force=True, cancellable=False)
            hooks.enter_context(hook)("stopping", name)
        cluster.engine.stop(name)


def _has_all_wal(cluster: Cluster, standby: str, primary: str) -> bool:
    """Return whether a running standby has flushed the shutdown checkpoint of the stopped primary."""
    assert cluster.runtime.data
    with suppress(HaopError), cluster.connected(standby) as connection:  # the caller reports an incomplete volume
        found = control.parse(cluster.runtime.data.read(primary, control.PATH) or b"")
        return found.clean and wait_until(
            lambda: replication.has_received(connection, found.checkpoint),
            deadline=_LAST_BYTES_SECONDS,
            waiting_for="the last WAL",
        )
    return False


def _start(cluster: Cluster) -> None:
    """Start what was stopped with the adopted service, and connect the nodes to the application's networks."""
    project, runtime = cluster.project, cluster.runtime
    since = stopped_at(project)
    if not since and runtime.has_placeholders():  # the record was lost with the state directory
        since = datetime.fromtimestamp(0, UTC)
    if not since:
        if project.spec.compose.networks and not guard_hold.idle_reason(project):
            for node in project.spec.nodes:
                runtime.reconnect(node.name)
        return
    if not _runs_since(cluster, since) or (
        (pause := guard_hold.current_pause(project)) and pause.why == PAUSE_REPLACING
    ):
        return
    try:
        with _after_commands(project), audited(project, "guard start with stack"):
            _replace_lost_image(cluster)
            for node in project.spec.nodes:
                runtime.reconnect(node.name)  # its creation after a prune may have been interrupted
            services = [each for each in cluster.services().values() if not (each.supervises or each.is_adopted)]
            primaries = [each for each in services if _is_primary(cluster, each.name)]
            # A node examines its own volume when it starts; any other node must wait for that examination.
            if [each.name for each in primaries] != [*project.spec.application.volumes]:
                adopted_volume.require_own_files(cluster)
            for primary in primaries:
                _start_service(cluster, primary)
                _await_server(cluster, primary.name)
            adopted_volume.require_own_files(cluster)
            for service in (each for each in services if each not in primaries):
                _start_service(cluster, service)
            runtime.remove_placeholders()
            forget(project)
    except HaopError as error:
        problem = f"the nodes were not started: {error.message}; {error.hint or 'in your folder: haop up'}"
        _LOG.warning("%s", problem)
        _tell(cluster, "say", problem)
        if not isinstance(error, Refused):
            raise  # it is tried again


def _replace_lost_image(cluster: Cluster) -> None:
    """Name the adopted service's image as the nodes' image, if Compose has built that and it is gone.

    With the containerd store, `docker compose down --rmi local` can delete an image that is in use. The nodes'
    containers start without it, but the examination of the volume needs a new container.
    """
    from haop.clients.docker import images  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    spec = cluster.project.spec
    if not (image := node_image(spec)).startswith("haop-adopted-"):
        return
    docker = cluster.runtime.containers(spec.nodes[0].name)
    for node in spec.nodes:
        cluster.runtime.state(node.name)  # gives the name back to an image that has only lost that
    if docker.has_image(image) or not (service := docker.inspect(_ENDPOINT)):
        return
    if f"PG_MAJOR={spec.postgres}" in docker.image_environment(built := images.nearest(docker, service)):
        docker.tag(built, image)


def _start_service(cluster: Cluster, service: Service) -> None:
    """Start a service that does not run. The guard repairs a fenced node afterwards."""
    found = cluster.runtime.state(service.name)
    if found.state is not State.RUNNING and not found.fenced and _may_run(cluster.project, service.name):
        cluster.runtime.start(service)


def _await_server(cluster: Cluster, name: str) -> None:
    """Wait until a node has examined its volume: its server answers in any way, or it has refused to start."""

    def is_decided() -> bool:
        found = cluster.runtime.state(name)
        if found.put_back or found.fenced or found.state is not State.RUNNING:
            return True
        node = cluster.engine.observe().node(name)
        return not isinstance(node, Unreachable) or node.kind in {NoAnswer.STARTING, NoAnswer.DENIED}

    with suppress(DeadlineExceeded):  # as at a boot, the other nodes then find out by themselves
        wait_until(is_decided, deadline=_EXAMINATION_SECONDS, pause=0.1, waiting_for=f"{name} to start")


def _may_run(project: Project, name: str) -> bool:
    """Return whether the guard may start the named service.

    A demoted machine must write no backups. Asked before each start: the link may just have learnt of it.
    """
    if any(name in feature.late_sidecars for feature in features(project.spec.deployment)) and backups_await_up(
        project
    ):
        return False
    return name in project.spec.as_follower().sidecars or has_its_role(project)


def _is_primary(cluster: Cluster, name: str) -> bool:
    return any(node.name == name for node in cluster.project.spec.nodes) and cluster.may_be_primary(name)


def _tell(cluster: Cluster, *arguments: str) -> None:
    with suppress(HaopError):  # it was killed meanwhile, or logs that the guard does not answer
        cluster.runtime.containers(_ENDPOINT).inspect(_ENDPOINT)  # Compose may have created another one
        cluster.runtime.run_script(cluster.sidecar(_ENDPOINT), *arguments)


def _note(cluster: Cluster) -> PurePosixPath:
    return PurePosixPath(image_layout(cluster.project.spec.postgres).mount, _INCOMPLETE)


def _read(project: Project) -> list[str]:
    return (STOPPED_WITH_STACK.read_if_intact(project) or "").split()
