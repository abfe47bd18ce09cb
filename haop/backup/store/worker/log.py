"""The program's log, in the format of PostgreSQL's, which `haop logs` reads."""

import os
from contextlib import suppress
from datetime import UTC, datetime


def write(level: str, text: str) -> None:
    """Write a line; a fatal one to standard error, where the caller of a command looks for it."""
    stamp = datetime.now(UTC).replace(tzinfo=None).isoformat(" ", "milliseconds")
    line = f"{stamp} UTC [{os.getpid()}] {level}:  haop: {text}\n"
    with suppress(OSError):  # A log on a full disk must not end the uploads.
        os.write(2 if level == "FATAL" else 1, line.encode(errors="replace"))
