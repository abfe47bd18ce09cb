"""Stops the adopted application on the machine that gives up the writes, and undoes that.

The adopted service keeps running: with `stop_with_stack` the nodes would stop with it. Each change is recorded first.
"""

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import replace

from haop.application.override_record import override_of
from haop.application.records import STOPPED_APPLICATION, StoppedContainers
from haop.clients.docker import other_project
from haop.clients.docker.other_project import Container, OtherProject, stop_order
from haop.core.project import Project
from haop.errors import DeadlineExceeded, HaopError, Refused
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_STARTS_AT_BOOT = ("always", "on-failure")  # also after `docker stop`
_HEALTH_SECONDS = 60.0


def stopped_services(project: Project) -> list[str]:
    """Return the services recorded as stopped for an unfinished switchover to the follower; Docker is not asked."""
    return sorted({*_read(project).services.values()})


def running_services(project: Project) -> list[str]:
    """Return the application's running services, without the adopted service."""
    with _application_containers(project) as (_, containers):
        return sorted({each.service for each in containers if each.runs and not each.is_one_off})


def stop(project: Project) -> None:
    """Stop the application as `docker compose stop` would, and keep it from starting at boot. Idempotent."""
    with _application_containers(project) as (docker, containers):
        before = _read(project)
        running = {each.id: each.service for each in containers if each.runs and not each.is_one_off}
        STOPPED_APPLICATION.write(project, replace(before, services={**before.services, **running}))
        _disable_restarts(project, docker, containers)
        for group in stop_order(containers):
            with ThreadPoolExecutor(len(group), thread_name_prefix="stop") as pool:
                list(pool.map(docker.stop, [each for each in group if each.runs]))


def keep_stopped(project: Project) -> None:
    """Disable the restart policies of the application's containers, and forget which of them haop has stopped.

    Then neither the guard nor a boot starts the application here. Call it once the other machine takes the writes.
    """
    if (found := _read(project)).services:
        STOPPED_APPLICATION.write(project, replace(found, services={}))
    with _application_containers(project) as (docker, containers):
        _disable_restarts(project, docker, containers)


def restore_containers(project: Project, *, starts: bool) -> None:
    """Restore the containers' restart policies; with `starts`, also start the containers that haop has stopped.

    A container that does not start stays recorded.
    """
    if not (found := STOPPED_APPLICATION.read(project)):
        return
    with _application_containers(project) as (docker, containers):
        for each in containers:
            if each.id in found.policies:
                docker.set_restart(each, found.policies[each.id])
        left = {each.id: each.service for each in containers if starts and each.id in found.services}
        for group in reversed(stop_order(containers)):
            due = [each for each in group if each.id in left]
            await_dependencies(docker, due)
            for each in due:
                with tolerated(f"{each.service} was stopped for a hand-over, and does not run again"):
                    docker.start(each)
                    del left[each.id]
    STOPPED_APPLICATION.write(project, StoppedContainers(left) if left else None)


def restore_restart_policies(project: Project) -> None:
    """Let the application start at boot again, if a hand-over of an ended pairing has disabled that. Only warns."""
    with tolerated("the application's containers may not start at boot", HaopError, OSError):
        restore_containers(project, starts=False)


def _read(project: Project) -> StoppedContainers:
    return STOPPED_APPLICATION.read(project) or StoppedContainers()


@contextmanager
def _application_containers(project: Project) -> Iterator[tuple[OtherProject, list[Container]]]:
    if not (override := override_of(project)):
        raise Refused("its application is unknown", hint="see why, there: haop status")
    with other_project.opened(override.project.name) as docker:
        yield docker, [each for each in docker.containers() if each.service != override.service]


def _disable_restarts(project: Project, docker: OtherProject, containers: Sequence[Container]) -> None:
    if due := [each for each in containers if each.restart.startswith(_STARTS_AT_BOOT)]:
        before = _read(project)
        STOPPED_APPLICATION.write(
            project, replace(before, policies={**before.policies, **{each.id: each.restart for each in due}})
        )
        for each in due:
            docker.set_restart(each, "no")


def await_dependencies(docker: OtherProject, containers: Sequence[Container]) -> None:
    """Wait for the first health checks of the services on which these containers depend."""
    needed = {name for each in containers for name in each.needs}
    with suppress(DeadlineExceeded):  # then they start as after a boot
        wait_until(
            lambda: not any(each.service in needed and each.health == "starting" for each in docker.containers()),
            deadline=_HEALTH_SECONDS,
            pause=0.2,
            waiting_for="the application's health checks",
        )
