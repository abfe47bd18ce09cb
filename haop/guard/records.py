"""What only the guard stores; `haop.core.state.records.failover` has the records that it shares with commands."""

from typing import Any

from haop.core.state.record import Deleted, Entry, Record

# Earlier releases have written it after any answer to their question, so it counts only while nothing is installed.
BOOT_DECLINED = Record(
    "guard/offered", str, about="A marker that `haop up` must not let the guard start at boot.", deleted=Deleted.BY_USER
)
CRON_FOLDER = Record("guard/cron", bytes, about="The project folder for which the crontab starts the guard.")
BOOT_SCRIPT = Entry("guard/boot.sh", about="The script with which cron starts the guard at boot.", secret=True)
VERSION_IN_EFFECT = Record(
    "guard/in-effect",
    str,
    about="The version of the applied configuration whose passwords and settings the servers have.",
    durable=False,
)
STOPPED_WITH_STACK = Record(
    "guard/stopped-with-stack",
    str,
    about="When the nodes stopped with the application's stack, and which adopted volumes have every commit.",
)
GUARD_LOG = Entry("guard/log", about="The log of a guard that is a process.", durable=False, mirrored=False)
ROTATED_GUARD_LOG = Entry("guard/log.1", about="The older part of that log.", durable=False, mirrored=False)
GUARD_STATUS = Record(
    "guard/state.json",
    dict[str, Any],
    about="The guard's heartbeat, its activity, and the primary's last WAL position.",
    deleted=Deleted.WITH_ALL_DATA,
    durable=False,
    reserved=True,
)
