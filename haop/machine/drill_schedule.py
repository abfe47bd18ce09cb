"""Says when the offsite drill of a stack without a project runs by itself."""

import time

from haop.backup.defaults import DRILL_DAYS
from haop.backup.files.records import SELECTION
from haop.backup.files.retention import DAY
from haop.backup.records import LAST_OFFSITE_DRILL
from haop.machine import home
from haop.machine.file_stack import FileStack
from haop.restore.drill import schedule
from haop.restore.drill.records import FRUITLESS_DOWNLOADS, Downloads


def is_due(stack: FileStack) -> bool:
    """Return whether a stack's store needs a drill, and has the snapshot of its present containers."""
    records, every, now = stack.records, DRILL_DAYS * DAY, time.time()
    return bool(
        stack.member.store
        and schedule.is_due(LAST_OFFSITE_DRILL.read(records), stack.store_digest, every, now)
        and schedule.may_download(FRUITLESS_DOWNLOADS.read(records) or Downloads(), every, now)
        and SELECTION.exists(records)
        and not (home.running_command(records) or stack.task().awaits_snapshot())
    )
