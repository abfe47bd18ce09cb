"""Reads and writes the result of the last offsite drill: a record on one machine, and a key of etcd over hosts."""

import hashlib
import json

from haop.backup.config import archive_with_files
from haop.backup.records import LAST_OFFSITE_DRILL, OffsiteDrill
from haop.backup.store import recovery_file
from haop.backup.store.access import ENDPOINT, PASSWORD, STORE, normalised_url
from haop.core.project import Project
from haop.core.project.shared_record import SharedRecord


class LastDrill(SharedRecord[OffsiteDrill]):
    """The place of the result."""

    record, key_name = LAST_OFFSITE_DRILL, "offsite-drill"


def store_digest(project: Project) -> str:
    """Return a digest of what a drill proves: the store, its password, and whether it gets the application's files.

    A new key keeps the digest.
    """
    variables, has_files = recovery_file.variables(project), bool(archive_with_files(project.spec.sidecars))
    address = [normalised_url(variables.get(name, "")) for name in (STORE, ENDPOINT)]
    return hashlib.sha256(json.dumps([*address, variables.get(PASSWORD, ""), has_files]).encode()).hexdigest()[:16]
