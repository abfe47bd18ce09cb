"""Asks the backup service which backups of the database it keeps. Only `prune.sh` has the rules for that."""

from collections.abc import Iterable
from contextlib import suppress

from haop.backup.files.protocol import RetainedBackup
from haop.backup.service import BackupService
from haop.core.cluster import Cluster
from haop.errors import Refused


def of_cluster(cluster: Cluster) -> tuple[RetainedBackup, ...]:
    """Return the database's backups, also those from before an upgrade.

    Returns none until `haop up` if the service is stopped or outdated; then no snapshot expires.

    Raises:
        HaopError: the service's script has failed.
    """
    with suppress(Refused):  # `haop status` reports a service that is stopped or outdated
        service = BackupService.of(cluster)
        lines = service.run("retention").splitlines()
        if f"place {service.archive.repository}" in lines:
            return parse(lines)
    return ()


def parse(lines: Iterable[str]) -> tuple[RetainedBackup, ...]:
    """Parse the output of `backup.sh retention`. Damaged lines are ignored, because the files are untrusted."""
    found = []
    for line in lines:
        with suppress(ValueError):
            match line.split():
                case ["backup", name, retention, ended]:
                    found.append(RetainedBackup(id=name, ended=float(ended), has_later_wal=retention != "alone"))
    return tuple(found)
