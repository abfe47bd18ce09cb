"""`haop failover`: fence a failed primary, then promote the most advanced standby."""

from collections.abc import Collection

from haop.core.cluster import Cluster, orphans
from haop.core.cluster.feature import features
from haop.core.engines import blindness
from haop.core.engines.base import EventCallback, Promotion
from haop.core.project import guard_hold
from haop.core.project.audit import audited
from haop.errors import HaopError, Refused
from haop.model.status import refusal_hint, refusal_message
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import NO_PROGRESS
from haop.system.tolerance import tolerated

_FOLLOW_SECONDS = 60.0


def plan(cluster: Cluster, to: str | None, *, accept_loss: bool = False) -> Promotion:
    """Return which node a failover would promote and which nodes it would fence. Changes nothing.

    Raises:
        Refused: a primary answers; or acknowledged writes may be lost, and the operator has not accepted that.
        NoPrimary: no standby answers.
    """
    if to:
        cluster.require_node(to)
    orphans.find(cluster)  # refuses if one of them is the primary: it would not be fenced
    if cluster.deployment.has_service_network:
        status = blindness.observe(cluster.engine.observe, cluster.runtime, cluster.engine.role_on_disk)
        if working := status.refusing_primary:
            raise Refused(
                f"{refusal_message(working)}; a failover only replaces a failed primary", hint=refusal_hint(working)
            )
    return cluster.replication.failover(to, accept_loss=accept_loss).plan


def execute(
    cluster: Cluster, to: str | None, note: EventCallback, *, accept_loss: bool = False, without: Collection[str] = ()
) -> Promotion:
    """Fence the failed primary, promote a standby, and return what was done.

    Args:
        cluster: a cluster without a reachable primary.
        to: a standby; None: the most advanced.
        note: gets each event.
        accept_loss: whether acknowledged writes may be lost.
        without: the unreachable hosts that the operator has agreed to abandon.

    Raises:
        Refused: another host would have to be abandoned.
        HaopError: no standby was promoted; the message says whether the old primary is fenced.
    """
    orphans.find(cluster)
    with audited(cluster.project, "failover") as outcome:
        operation = cluster.replication.failover(to, accept_loss=accept_loss)
        if unconfirmed := sorted({*operation.plan.without} - {*without}):
            raise Refused(f"meanwhile {' and '.join(unconfirmed)} does not answer either", hint="repeat the command")
        with guard_hold.hold(cluster.project):
            done = operation.run(NO_PROGRESS, note)
            outcome.detail, outcome.loss = str(done), done.loss
            for feature in features(cluster.deployment):
                feature.after_failover(cluster, done)
        if not done.reinstated:
            _await_standbys(cluster, {done.node, *done.fence}, note)
    return done


def _await_standbys(cluster: Cluster, except_for: set[str], note: EventCallback) -> None:
    """Wait until the other standbys stream from the new primary; only report those that do not."""
    started = SYSTEM_CLOCK.monotonic()
    for name in [node.name for node in cluster.engine.observe().standbys if node.name not in except_for]:
        seconds = max(1.0, started + _FOLLOW_SECONDS - SYSTEM_CLOCK.monotonic())
        try:
            replay_hold = cluster.replication.await_streaming(frozenset({name}), seconds).replay_hold(name)
        except HaopError as error:
            note(f"is not streaming: {error.message}", name)
        else:
            note(f"is not streaming yet: {replay_hold}" if replay_hold else "is streaming", name)
    # A primary without standbys must stop waiting for the lost ones.
    with tolerated("commits may still wait for a lost standby"):
        cluster.replication.await_streaming(frozenset(), _FOLLOW_SECONDS)
