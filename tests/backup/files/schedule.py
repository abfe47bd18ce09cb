"""Lets the interval between two scheduled snapshots pass at once."""

import time
from dataclasses import replace

from haop.backup.files.status import StatusStore
from haop.system.waiting import wait_until


def make_snapshot_due(project, since):
    """Date the newest snapshot back by one interval, unless it began after that time."""
    due = since - project.spec.sidecars["backup"].files_seconds

    def dated_back(status):
        return replace(status, taken_at=due) if due < status.taken_at <= since else status

    StatusStore.of(project).update(dated_back)


def await_scheduled_snapshot(project):
    """Wait for a snapshot that begins after this call. No command takes it."""

    def is_taken():
        make_snapshot_due(project, called)  # each time: a snapshot that was already running begins the interval anew
        return StatusStore.of(project).read().taken_at > called

    called = time.time()
    wait_until(is_taken, deadline=180, pause=1, waiting_for="a scheduled snapshot")
