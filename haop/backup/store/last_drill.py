"""Reads and writes the result of the last offsite drill: a record on one machine, and a key of etcd over hosts."""

import hashlib
import json
from collections.abc import Mapping
from contextlib import AbstractContextManager
from dataclasses import replace
from pathlib import Path

from haop.backup.config import archive_with_files
from haop.backup.records import LAST_OFFSITE_DRILL, SCHEDULED_DRILL_LOCK, OffsiteDrill
from haop.backup.store import recovery_file
from haop.backup.store.access import ENDPOINT, PASSWORD, STORE, normalised_url
from haop.core.project import Project, locks
from haop.core.project.shared_record import SharedRecord
from haop.model.offsite_verdict import OffsiteVerdict


class LastDrill(SharedRecord[OffsiteDrill]):
    """The place of the result."""

    record, key_name = LAST_OFFSITE_DRILL, "offsite-drill"


def store_digest(project: Project) -> str:
    """Return a digest of what a drill proves: the store, its password, and whether it gets the application's files.

    A new key keeps the digest.
    """
    return digest_of(recovery_file.variables(project), has_files=bool(archive_with_files(project.spec.sidecars)))


def digest_of(variables: Mapping[str, str], *, has_files: bool) -> str:
    """Return that digest for the variables of a recovery file."""
    address = [normalised_url(variables.get(name, "")) for name in (STORE, ENDPOINT)]
    return hashlib.sha256(json.dumps([*address, variables.get(PASSWORD, ""), has_files]).encode()).hexdigest()[:16]


def showing_scheduled_drill(records: Path) -> AbstractContextManager[object]:
    """Return a context in which the verdict on the store says that a scheduled drill is running."""
    return locks.locked(records.parent, SCHEDULED_DRILL_LOCK.path(records), {})


def with_running_drill(verdict: OffsiteVerdict, records: Path) -> OffsiteVerdict:
    """Return the verdict with whether a scheduled drill of this machine is running."""
    return replace(verdict, is_drill_running=bool(locks.holder(SCHEDULED_DRILL_LOCK.path(records))))
