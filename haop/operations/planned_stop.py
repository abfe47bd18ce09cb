"""Clients of the pooler and of the endpoint wait while the primary is stopped on purpose."""

from collections.abc import Iterator
from contextlib import contextmanager

from haop.cluster import Cluster
from haop.endpoint import control
from haop.engines.base import Note, ignored
from haop.pooler import control as pooler


@contextmanager
def waiting_clients(
    cluster: Cluster, note: Note = ignored, *, force: bool = False, patient: bool = True
) -> Iterator[Note]:
    """The note for the command that stops it; see `pooler.waiting_clients`, which is first: it may refuse."""
    with (
        control.waiting_clients(cluster, note) as inner,
        pooler.waiting_clients(cluster, inner, force=force, patient=patient) as outer,
    ):
        yield outer
