"""Asks a server whether it can still write to its disk; unlike `df`, that includes quotas and inodes."""

from haop.model.endpoint import Endpoint
from haop.postgres.answers import DISK_FULL, Unanswered
from haop.postgres.connection import Login, connected
from haop.postgres.queries import query


def is_disk_full(endpoint: Endpoint, admin: Login) -> bool:
    """Whether the server says so; False if it does not answer, which the next observation reports."""
    try:
        with connected(endpoint, admin) as link:
            link.execute(query("room"))
    except Unanswered as error:
        return error.code == DISK_FULL
    return False
