"""Checks of the backups' schedule."""

from haop.backup import space
from haop.backup.config import Archive, Offsite
from haop.diagnostics.doctor.check import Group, Results, checking, info
from haop.diagnostics.doctor.facts import Facts
from haop.model.finding import Gap
from haop.model.hint import Hint
from haop.model.text import size


@checking(Group.PROJECT, code="backup-daily-full")
def daily_full(facts: Facts) -> Results:
    """A schedule that takes a full backup every day, although its owner has not chosen that."""
    archive, stored = facts.spec.sidecars.get(Archive.name), facts.protection.daily_full_backup_bytes
    if isinstance(stored, Gap):
        yield stored
    elif stored and isinstance(archive, Archive) and (saved := space.adaptive_saving(archive, stored)) > 0:
        places = " here, and as much in the offsite store" if Offsite.name in facts.spec.sidecars else ""
        yield info(
            f"each scheduled backup is a full one of {size(stored)}; backup.adaptive takes one only when it pays, "
            f"and would save about {size(saved)}{places}, with the same period to restore",
            hint=Hint(f"set adaptive = true under [backup] in {facts.path('haop.toml')}, then: haop up", "up"),
        )


BACKUPS = (daily_full,)
