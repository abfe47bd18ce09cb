"""Examines this machine: its memory, and the programs that haop needs."""

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import closing

from haop.errors import HaopError
from haop.model.diagnosis import Gap, MachineSeen
from haop.operations.cluster import Cluster
from haop.postgres import binaries
from haop.project import Project
from haop.runtimes.local import preflight


def examine(project: Project, cluster: Cluster | Gap) -> MachineSeen:
    """Examine the machine that the servers run on: Docker's, with containers."""
    memory, engine = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"), None
    if project.spec.places:
        problems = tuple(_problems(_check_compose))  # the engines are on the hosts
    elif project.spec.runtime == "compose":
        problems = tuple(_problems(_check_docker, _check_compose))
        if not problems and not isinstance(cluster, Gap):
            memory, engine = _docker_machine(project, cluster) or (memory, None)
    else:
        problems = tuple(_missing_programs(project))
    return MachineSeen(system=sys.platform, memory_bytes=memory, problems=problems, engine=engine)


def _problems(*checks: Callable[[], None]) -> Iterator[tuple[str, str]]:
    for check in checks:
        try:
            check()
        except HaopError as problem:
            yield problem.message, problem.hint or ""


def _check_compose() -> None:
    from haop.docker import compose  # noqa: PLC0415 - 150 ms, only for users of Docker

    compose.check_version()


def _check_docker() -> None:
    from haop.docker import engine  # noqa: PLC0415 - see above

    with closing(engine.connect()):
        pass


def _docker_machine(project: Project, cluster: Cluster) -> tuple[int, int] | None:
    from haop.docker import examination  # noqa: PLC0415 - see above
    from haop.docker.containers import Containers  # noqa: PLC0415 - see above

    try:
        return examination.machine(Containers(project.spec.name, cluster.secrets.cluster_id))
    except (HaopError, ValueError):
        return None


def _missing_programs(project: Project) -> Iterator[tuple[str, str]]:
    try:
        binaries.installation(project.spec.postgres, project.spec.local.bindir, preflight.of(project))
    except HaopError as problem:
        yield problem.message, problem.hint or ""
