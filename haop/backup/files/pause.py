"""Pauses the snapshots while a protected container has other data than its backups.

The files then belong to the other data. A restore would pair them with the backed-up database.
"""

from contextlib import suppress
from dataclasses import replace

from haop.backup.files.status import StatusStore
from haop.core.cluster import Cluster
from haop.errors import DeadlineExceeded, HaopError
from haop.model.config.container import NODE
from haop.model.service import State
from haop.system.waiting import wait_until

_START_SECONDS = 30.0  # a deployment makes a snapshot due while the image may still be creating an empty database


def is_paused(cluster: Cluster) -> bool:
    """Return whether the server has other data; if it does not answer, whether it had them at the last look."""
    if not cluster.project.spec.container:
        return False
    store = StatusStore.of(cluster.project)

    def is_settled() -> bool:
        status = cluster.engine.observe()
        service = status.node(NODE).service
        if service.other_data or status.primary:
            store.update(lambda old: replace(old, is_paused=bool(service.other_data)))
            return True
        return service.state is not State.RUNNING

    with suppress(DeadlineExceeded):  # the files matter also while the database is down
        wait_until(is_settled, deadline=_START_SECONDS, pause=1, waiting_for="the database")
    return store.read().is_paused


def require_going_on(cluster: Cluster) -> None:
    """Raise `HaopError` during a pause."""
    if is_paused(cluster):
        raise HaopError("the database has other data than its backups", hint="haop explain other-data")
