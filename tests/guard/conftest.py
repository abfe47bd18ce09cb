"""Clusters with a guard: one per runtime and module, healthy before and after each test."""

import json
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.operations.up import up
from haop.core.project import guard_hold
from haop.errors import DeadlineExceeded
from haop.guard import process
from haop.model.health import Health
from haop.system.waiting import wait_until
from tests import support
from tests.support import Quiet


@pytest.fixture(scope="module")
def shared(runtime: str) -> Iterator[Cluster]:
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime=runtime, guard=True)) as cluster,
    ):
        yield cluster


@pytest.fixture
def shop(shared: Cluster) -> Iterator[Cluster]:
    guard_hold.resume(shared.project)
    with guard_hold.hold(shared.project, "up"):
        assert up(shared, Quiet()).health is Health.HEALTHY
    assert process.running_guard(shared.project)
    await_watching(shared)
    yield shared
    await_healthy(shared)


def await_watching(cluster: Cluster) -> None:
    """Wait until the guard is active and has identified the primary."""
    wait_until(lambda: _watches(cluster), deadline=60, waiting_for="the guard to watch")


def _watches(cluster: Cluster) -> bool:
    """The state file is missing if the guard has only just started."""
    try:
        seen = json.loads((cluster.project.dot_haop / "guard" / "state.json").read_text())
    except FileNotFoundError:
        return False
    return bool(seen["doing"] == "watches" and seen["primary"] == support.primary_of(cluster))


def guard_log(cluster: Cluster) -> str:
    if cluster.project.spec.guard_is_service:
        return "\n".join(cluster.runtime.containers("guard").log("guard", None, follow=False))
    return process.log(cluster.project).read_text()


def await_healthy(cluster: Cluster) -> None:
    """Wait until the guard has repaired the cluster without help."""
    with _diagnostics_on_timeout(cluster):
        wait_until(
            lambda: status.observe(cluster).health is Health.HEALTHY,
            deadline=120,
            pause=0.2,
            waiting_for="a healthy cluster",
        )


def await_primary(cluster: Cluster, *, but: str) -> str:
    """Wait until a node other than `but` is primary, and return its name."""

    def found() -> str | None:
        return next((node.name for node in cluster.engine.observe().primaries if node.name != but), None)

    with _diagnostics_on_timeout(cluster):
        return wait_until(found, deadline=60, pause=0.05, waiting_for=f"another primary than {but}")


@contextmanager
def _diagnostics_on_timeout(cluster: Cluster) -> Iterator[None]:
    """On a timeout, fail with the findings, the latest events and the guard's log."""
    try:
        yield
    except DeadlineExceeded as error:
        findings = (f"{found.code}: {found.message}" for found in status.observe(cluster).findings)
        events = (str(event) for event in [*cluster.project.events()][-20:])
        log = guard_log(cluster).splitlines()[-30:]
        pytest.fail("\n".join((str(error), *findings, *events, *log)))
