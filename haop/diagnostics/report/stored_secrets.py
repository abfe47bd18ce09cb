"""The secrets that only the records have: former passwords, and those of the other machine. Logs may be as old."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from haop.core.project import CONFIG, ENV
from haop.core.state.records.pairing import BASE_FILES, PEER_FILES
from haop.core.state.records.passwords import HELD_PASSWORDS, RETIRED_PASSWORDS, SUPERUSER_PASSWORDS
from haop.diagnostics.report import configuration
from haop.steps.adoption.records import AGREED_PASSWORDS
from haop.steps.follow import peer_files

_DAMAGED = (OSError, ValueError, TypeError)


def read(records: Path) -> Iterator[str]:
    """Yield the passwords and other secrets in the records.

    A damaged record costs only its own secrets.
    """
    yield from (SUPERUSER_PASSWORDS.read_if_intact(records) or "").splitlines()
    for record in (AGREED_PASSWORDS, HELD_PASSWORDS, RETIRED_PASSWORDS):
        yield from (record.read_if_intact(records) or {}).values()
    with suppress(*_DAMAGED):
        for passwords in peer_files.earlier_passwords(records).values():
            yield from map(str, passwords)
    for name in (PEER_FILES, BASE_FILES):
        with suppress(*_DAMAGED):
            files = peer_files.read(records, name)
            yield from configuration.secrets(configuration.parse(str(files.get(CONFIG, ""))), files.get(ENV, ""))
