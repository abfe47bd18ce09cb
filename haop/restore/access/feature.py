"""The hook of a whole restore in `haop up`, which may be the command that completes the restore."""

from haop.clients.postgres import roles
from haop.core.cluster import Cluster, sessions
from haop.core.cluster.feature import Feature
from haop.core.project.audit import record
from haop.core.state.records import replacement
from haop.restore.access.records import DUE_PASSWORDS
from haop.system.progress import Progress


class AccessFeature(Feature):
    def before_clones(self, cluster: Cluster, progress: Progress) -> None:
        _set_due_passwords(cluster)

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """Give the application's roles the passwords of its containers, once a server runs on the restored data."""
        # A protected container may not have started.
        if DUE_PASSWORDS.exists(cluster.project) and cluster.engine.observe().primary:
            _set_due_passwords(cluster)
            DUE_PASSWORDS.remove(cluster.project)


def _set_due_passwords(cluster: Cluster) -> None:
    due = DUE_PASSWORDS.read_if_intact(cluster.project)
    if not (due and replacement.pending(cluster.project)):  # without the latter, the restore was cancelled
        return
    with sessions.on_primary(cluster) as session:
        if changed := roles.ensure_verifiers(session, due):
            record(cluster.project, "change passwords", ", ".join(changed))


FEATURE = AccessFeature()
