"""The commands that haop runs beside the service, or without one."""

import os
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from haop.backup.store import failures
from haop.backup.store.failures import StoreFailed
from haop.backup.store.worker import description, fetch, index, ownership, verification
from haop.backup.store.worker.fetch import Fetch
from haop.backup.store.worker.folder import Folder
from haop.backup.store.worker.ownership import Owner
from haop.backup.store.worker.rclone import Rclone
from haop.backup.store.worker.settings import Settings
from haop.errors import HaopError


def run(settings: Settings, arguments: Sequence[str]) -> list[str]:
    """Run a command, and return the lines of its output."""
    if [*arguments] == ["discard"]:
        fetch.discard(Folder(settings.repository))
        return []
    if settings.store.as_of and settings.store.sftp:
        raise HaopError("an SFTP store keeps no earlier versions of its files: leave out --store-as-of")
    with tempfile.TemporaryDirectory(prefix="haop.") as name:
        work = Path(name)
        rclone = replace(Rclone.connect(settings.store, key_file=settings.secrets / "key", work=work), list_attempts=3)
        try:
            if arguments[0] == "index":
                return index.run(rclone, settings.secrets / "input" if arguments[1:] == ["put"] else None)
            return _output(settings, rclone, work, arguments)
        except StoreFailed as error:
            raise HaopError(failures.why_unreadable(settings.store, error)) from error


def prepare_process() -> None:
    """Clean up after a signal, and print a dot every five seconds: the caller takes silence for a hung Docker."""

    def print_dots() -> None:
        while True:
            time.sleep(5)
            try:
                os.write(2, b".\n")
            except OSError:
                return

    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda received, _frame: sys.exit(128 + received))
    threading.Thread(target=print_dots, daemon=True).start()


def _output(settings: Settings, rclone: Rclone, work: Path, arguments: Sequence[str]) -> list[str]:
    folder, state, lines = Folder(settings.repository), settings.state, []
    # A store that does not answer must not hold up `haop up`.
    impatient = replace(rclone.configured(LOW_LEVEL_RETRIES="1", TIMEOUT="10s"), list_attempts=1)
    match arguments:
        case ["survey", *quickly]:
            lines = [ownership.survey(impatient if quickly else rclone)]
        case ["probe"]:
            lines = [] if ownership.probe(rclone, work) else ["kept"]
        case ["check"]:
            _check(impatient, folder, work)
        case ["has_files"]:
            lines = ["yes"] if ownership.has_files(rclone) else []
        case ["list"]:
            lines = description.describe(rclone, work, state)
        case ["reached", lineage]:
            lines = description.reached(rclone, lineage)
        case ["configuration", lineage, *skipped]:
            count = int(skipped[0]) if skipped else 0
            lines = description.configuration(rclone, work, state, lineage, count).splitlines()
        case ["verify", lineage, segment, *backups]:
            lines = [str(verification.verify(rclone, work, lineage, segment, backups))]
        case ["fetch", lineage, segment, *backups]:
            Fetch(rclone, folder, lineage).for_recovery(segment, backups, state)
        case ["fetch_shared", shared, lineage, segment, *backups]:
            in_place = rclone.configured(INPLACE="true")  # The archive has to arrive in the file that is shared.
            Fetch(in_place, folder, lineage, shared).for_recovery(segment, backups, state)
        case ["fetch_rest", lineage, segment]:
            Fetch(rclone, folder, lineage).rest(segment, settings.keep_seconds)
        case _:
            raise HaopError(f"unknown command: {' '.join(arguments)}")
    return lines


def _check(rclone: Rclone, folder: Folder, work: Path) -> None:
    try:
        owner = ownership.owner_of(rclone, folder)
    except StoreFailed as error:
        raise HaopError(error.message) from error
    if owner is Owner.NOBODY:  # A bucket that does not exist is listed as empty.
        ownership.probe(rclone, work)
