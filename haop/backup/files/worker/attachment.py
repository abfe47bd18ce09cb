"""Stores the container's input as an attachment, and writes an attachment to its output."""

import os
import sys
from dataclasses import replace

from haop.backup.files.protocol import ATTACHED_FILE, ATTACHMENT, WORK, Attach, Fetch
from haop.backup.files.worker.repositories import Repositories, remember_objects
from haop.system import programs


def store(repositories: Repositories, job: Attach) -> str:
    """Return the ID of the new snapshot."""
    # The sender reads the output only at the end, so progress would fill its connection.
    restic = replace(repositories.open_for_writing(job.opening), report=lambda _: None)
    tag, source = f"--tag={ATTACHMENT}={job.name.replace(',', ' ')}", ("cat", f"/proc/{os.getpid()}/fd/0")
    output = restic.back_up(tag, f"--stdin-filename={ATTACHED_FILE}", "--stdin-from-command", "--", *source)
    remember_objects(restic, is_verified=not repositories.is_suspect)
    (summary,) = output.of_type("summary")
    return str(summary["snapshot_id"])


def fetch(repositories: Repositories, job: Fetch) -> bool:
    backend = repositories.holding(job.snapshot).backend
    argv = ("restic", *backend.options, "dump", job.snapshot, ATTACHED_FILE)
    environment = {"TMPDIR": WORK, "RESTIC_CACHE_DIR": f"{WORK}/cache", **backend.environment}
    sys.stdout.buffer.writelines(programs.stream(argv, lambda _: None, environment=environment))
    sys.stdout.buffer.write(job.end.encode())
    sys.stdout.buffer.flush()
    sys.stdin.read()  # It ends if the reader is killed.
    return True
