"""Promotes the node of a follower, whichever settings and passwords its WAL has."""

import logging
from contextlib import ExitStack

from haop.clients.postgres import settings
from haop.clients.postgres.connection import BoundedConnection, connected
from haop.core.cluster import Cluster
from haop.core.engines import primary_setup
from haop.core.operations.apply import apply
from haop.errors import ConnectionFailed
from haop.model.status import FULL, Unreachable
from haop.steps.follow import adoption_steps, follower, passwords
from haop.system.progress import NO_PROGRESS
from haop.system.tolerance import tolerated

_LOG = logging.getLogger(__name__)
_ATTEMPTS = 12


def promote(cluster: Cluster, *, is_lossless: bool) -> Cluster:
    """Promote the follower's node, and return the cluster with the new primary's passwords. Safe to repeat."""
    name, reconciled = cluster.project.spec.nodes[0].name, cluster
    try:
        with ExitStack() as access:
            _end_recovery(cluster, access, is_lossless=is_lossless)
            with connected(cluster.runtime.endpoint(name), cluster.accounts.admin, answer_seconds=30) as primary:
                reconciled = passwords.reconcile(cluster, primary)
                _warn_of_limits(primary)
    finally:
        if not is_lossless:  # Only now, because the certificate admits haop to one database only.
            with tolerated(f"{name} may refuse clients until haop up"):
                follower.engine_of(reconciled).finish_skip(name)
    if reconciled is not cluster:
        reconciled = apply(reconciled, NO_PROGRESS).cluster
    if reconciled.project.spec.application.shares_machine:
        with tolerated("the application's password was not examined"):
            adoption_steps.set_new_passwords(reconciled)
    return reconciled


def _end_recovery(cluster: Cluster, access: ExitStack, *, is_lossless: bool) -> None:
    """Promote the node, with retries, and with a certificate if the node refuses haop's password.

    Until the last record is replayed, haop's password may change, and a raised setting may end the server.
    """
    for left in reversed(range(_ATTEMPTS)):
        try:
            follower.engine_of(cluster).promote_follower(is_lossless=is_lossless)
        except ConnectionFailed:
            if not left:
                raise
            node = cluster.engine.observe().nodes[0]
            is_refused = isinstance(node, Unreachable) and node.refuses and node.code != FULL
            if is_refused and not cluster.accounts.certified:
                _use_certificate(cluster, access)
        else:
            return


def _use_certificate(cluster: Cluster, access: ExitStack) -> None:
    apply(cluster, NO_PROGRESS)  # the rule is applied together with the folder's `stack/`, which may be stale
    login = primary_setup.certified_login(cluster.project, cluster.runtime, cluster.accounts.admin)
    cluster.accounts.certified = access.enter_context(login)
    access.callback(setattr, cluster.accounts, "certified", None)


def _warn_of_limits(primary: BoundedConnection) -> None:
    """Warn of limits, such as `max_connections`, that the next restart would lower.

    The node script raises them only for a standby. Whether the source has lowered one on purpose is unknown.
    """
    if limits := [f"{each.name} = {each.current}" for each in settings.read_pending(primary) if each.lowered]:
        _LOG.warning(
            "the next restart lowers limits that the other machine had; to keep them, write under "
            "[postgres.parameters] in haop.toml: %s; then: haop up",
            ", ".join(limits),
        )
