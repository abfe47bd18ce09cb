"""Restarts the services that are not nodes, such as the endpoint, the pooler and the WAL archive."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from haop.core.cluster import Cluster, routes
from haop.core.cluster.feature import features
from haop.core.engines.base import Replicating
from haop.core.operations import images
from haop.core.project import claims
from haop.core.project.audit import audited
from haop.errors import DeadlineExceeded, HaopError
from haop.model.config.sidecar_roles import ReceivesWal
from haop.model.service import State
from haop.model.settings import ARCHIVE
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_STREAMING_SECONDS = 60.0


def restart_sidecars(cluster: Cluster, names: Sequence[str], progress: Progress) -> None:
    """Restart these services that are not nodes, recreating outdated ones, and wait until they work again.

    They restart one after the other: the replication engine may need a majority of them.
    """
    services, engine = cluster.services(), cluster.engine

    def problems() -> set[str]:
        return {finding.message for finding in engine.findings(engine.observe())}

    def works(name: str) -> bool:
        if problems() <= before:
            return True
        if cluster.runtime.state(name).state is State.STOPPED:
            raise HaopError(f"{name} has ended after its restart", hint=f"haop logs --node {name}")
        return False

    images.before_stop(cluster, names, progress)
    before = problems()
    with audited(cluster.project, "restart") as outcome:
        outcome.detail = ", ".join(names)
        for name in names:
            with progress.step(f"restart {name}"), claims.claim(cluster.project, [name]):
                cluster.runtime.stop(name)
                cluster.runtime.create({name: services[name]}, progress.step)
                cluster.runtime.start(services[name])
                wait_until(partial(works, name), deadline=60, pause=0.2, waiting_for=f"{name} to work again")
        _await_service(cluster, names)
        if isinstance(engine, Replicating):
            engine.await_streaming(frozenset(), _STREAMING_SECONDS)  # commits may wait for one of them


def _await_service(cluster: Cluster, names: Sequence[str]) -> None:
    """Wait until the restarted archives, poolers and endpoints have found the primary; else the status says why."""

    def is_archiving() -> bool:
        observed = cluster.engine.observe()
        sender = observed.sender(ARCHIVE)
        return not observed.primary or (sender is not None and sender.state == "streaming")

    archives = ReceivesWal.among(cluster.project.spec.sidecars)
    if any(archive.zero_loss for name, archive in archives.items() if name in names):
        with suppress(DeadlineExceeded):
            wait_until(is_archiving, deadline=_STREAMING_SECONDS, pause=0.2, waiting_for="the archive")
    for feature in features(cluster.deployment):
        feature.after_restart(cluster, names)
    own = [
        each
        for feature in features(cluster.deployment)
        for each in feature.routes(cluster)
        if each.failure.node in names
    ]
    _ = [*routes.failures(cluster, own)]
