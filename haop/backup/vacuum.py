"""Rebuilds the visibility maps that a restore has left out: see `delete_maps` in `templates/backup/restore.sh`."""

from haop.core.cluster import Cluster, sessions
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

_IN_BACKGROUND = 3  # databases; each takes one of the application's connections
# Only system catalogs are asked: a prepared transaction may have locked a table.
_SIZE_IF_WITHOUT_MAPS = """
SELECT pg_database_size(oid) FROM pg_database WHERE datname = current_database() AND NOT datistemplate AND EXISTS (
    SELECT FROM pg_class
    WHERE CASE WHEN relnamespace = 'pg_catalog'::regnamespace AND NOT relisshared AND relallvisible > 0
        THEN pg_relation_size(oid, 'vm') = 0 END)
"""
_VACUUM = "VACUUM (SKIP_LOCKED, TRUNCATE false)"
# The pace of autovacuum. A message to a client that has left would end the session.
_UNATTENDED = "SET vacuum_cost_delay = 2; SET client_min_messages = error; SET client_connection_check_interval = 0"


def rebuild_visibility_maps(cluster: Cluster, progress: Progress) -> None:
    """Vacuum the databases that lack their visibility maps, without which index-only scans read the table.

    The server goes on with the largest databases after this function has returned. A failure is only a warning.
    """
    with tolerated("queries may be slow until you run VACUUM in each restored database"):
        sizes = {
            name: size
            for name, link in sessions.each_database(cluster)
            for (size,) in link.execute(_SIZE_IF_WITHOUT_MAPS)
        }
        if not sizes:
            return
        with progress.step("begin a VACUUM, which goes on in the background"):
            for rank, name in enumerate(sorted(sizes, key=sizes.__getitem__, reverse=True)):
                with sessions.on_primary(cluster, name) as link:
                    link.execute("SET synchronous_commit = local")
                    if rank < _IN_BACKGROUND:
                        link.execute(_UNATTENDED)
                        link.leave_running(_VACUUM)
                    else:
                        link.execute(_VACUUM)
