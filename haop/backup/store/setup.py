"""`--offsite`: tests a store, and plans its use. `hooks.py` gives it to the cluster."""

import secrets
import shlex
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from haop.backup.config import Offsite
from haop.backup.defaults import DRILL_DAYS
from haop.backup.space import Estimate
from haop.backup.store import recovery_file
from haop.backup.store.access import ENDPOINT, PASSWORD, STORE, StoreAccess, is_same_store, is_sftp
from haop.backup.store.client import StoreClient
from haop.core.project import CONFIG, Edit, Project, toml_text
from haop.errors import HaopError, Refused
from haop.model.hint import Hint
from haop.system.progress import Progress

_NEW_DATABASE_BYTES = 30 * 2**20


@dataclass(frozen=True, slots=True, kw_only=True)
class Owner:
    """The database that shall use a store."""

    project: Project | None = None  # None: it has none yet
    identifier: Callable[[], str | None] = lambda: None  # asks for its system identifier; None: a new database
    bytes: Callable[[], int | None] = lambda: _NEW_DATABASE_BYTES  # asks for its size; None: unknown
    in_container: bool = True  # where its offsite service runs


@dataclass(frozen=True, slots=True, kw_only=True)
class StorePlan:
    """A store that has passed its test."""

    access: StoreAccess
    includes_configuration: bool
    is_password_new: bool
    refuses_deletion: bool
    replaces: str | None  # the URL of the project's present store, if that is another one
    drill_seconds: float  # between two scheduled drills; 0: the owner has turned them off
    database_bytes: int | None  # without compression; None: unknown
    file_bytes: int = 0  # of the application's files, if the command has measured them
    space: Estimate | None = None  # for a project that has backups; the plan of a new one has its own


@dataclass(frozen=True, slots=True)
class StoreResult:
    """A store that a project uses."""

    url: str
    recovery_file: Path
    has_backup: bool


def plan(access: StoreAccess, owner: Owner, progress: Progress, *, writes: bool) -> StorePlan:
    """Test a store with a read and, if `writes`, a write. Choose a password if it has none. Changes no project.

    Raises:
        Refused: the test has failed, or the store has anything else than this database's backups.
    """
    present = recovery_file.variables(owner.project) if owner.project else {}
    is_present = is_same_store(present, access.variables)
    tested = replace(access, password=access.password or secrets.token_urlsafe(32))
    client = (
        StoreClient.for_project(tested, owner.project) if owner.project else StoreClient(tested, owner.in_container)
    )
    with progress.step("test the offsite store" if writes else "read the offsite store"):
        content, _, identifier = run_test(client, "survey").partition(" ")
        if content == "unreadable":
            raise _unreadable_error(access, is_present=is_present)
        # After an upgrade, a project's store has the identifier of the previous version.
        if content == "backups" and not is_present and identifier != owner.identifier():
            raise Refused(f"--offsite: {access.url} has the backups of another database", hint=_way_out(access))
        refuses_deletion = writes and run_test(client, "probe") == "kept"
    offsite = owner.project.spec.sidecars.get(Offsite.name) if owner.project else None
    chosen = offsite.drill_seconds if isinstance(offsite, Offsite) else None
    is_declined = isinstance(offsite, Offsite) and not offsite.include_configuration
    return StorePlan(
        drill_seconds=DRILL_DAYS * 86400 if chosen is None else chosen,
        database_bytes=owner.bytes(),
        access=client.access,
        includes_configuration=not is_declined,
        is_password_new=not access.password,
        refuses_deletion=refuses_deletion,
        replaces=None if is_present else present.get(STORE),
    )


def drill_edit(*, is_on: bool) -> Edit:
    """Return the edit that schedules the offsite drill, or declines it."""
    values = {"drill_every": f"{DRILL_DAYS}d" if is_on else "0s"}
    return Edit(CONFIG, partial(toml_text.with_table, table=Offsite.name, values=values))


def run_test(client: StoreClient, command: str) -> str:
    """Run a command of the store's program for `--offsite`, and return its output. Any failure is a refusal."""
    try:
        return client.run(command).strip()
    except Refused:
        raise
    except HaopError as error:
        place = client.access.endpoint or f"Amazon S3 (another provider needs {ENDPOINT})"
        check = f"the bucket exists at {place}, and that the key may list, write and read"
        if is_sftp(client.access.url):
            check = "the user can log in, and write to that folder; /~/FOLDER is one in the user's home"
        raise Refused(f"--offsite: {error.message}", hint=f"nothing was changed; check that {check}") from error


def _unreadable_error(access: StoreAccess, *, is_present: bool) -> Refused:
    backups = f"backups with another {PASSWORD}" if access.password else f"backups, and {PASSWORD} is not set"
    hint = f"for this database's own backups, set their {PASSWORD}; else " + _way_out(access)
    if is_present:
        hint = f"set the {PASSWORD} of the recovery file again; a new password needs a new path after --offsite"
    return Refused(f"--offsite: {access.url} has other files, or {backups}", hint=hint)


def _way_out(access: StoreAccess) -> str:
    return Hint(
        f"choose an empty prefix; to bring a lost database back: haop restore machine {shlex.quote(access.url)}",
        "restore",
    )
