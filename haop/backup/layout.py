"""The entries at the top of a backup repository, for haop and for `backup.sh`. The names are stored: never change one.

README.txt in the repository (templates/backup/readme.sh) describes what a restore without haop needs.
"""

from enum import Flag, auto


class _Entry(Flag):
    HISTORY = auto()  # it belongs to one system identifier: an upgrade moves it to former/ (former.sh)
    EARLY = auto()  # it may exist before system_identifier does, after an interrupted start or fetch


IDENTIFIER = "system_identifier"  # of the cluster; it makes the folder a repository
FETCHING = "fetching"  # the folder is being filled from the offsite store (store/worker/fetch.py)
SWITCHING = "switching"  # an upgrade is moving a history (former.sh)
PROVISIONAL = "provisional"  # in a history of former/: it has the backups of other data (provisional.sh)
OTHER_DATA = "other_data"  # names the provisional history that is being written
FILE_SNAPSHOTS = "haop-files"  # restic's repository, here or at the top of the offsite store; only root may read it

_ENTRIES = {
    "wal": _Entry.HISTORY | _Entry.EARLY,  # segments and timeline history files
    "backups": _Entry.HISTORY | _Entry.EARLY,  # base backups, each with its ID.info
    "abandoned": _Entry.HISTORY | _Entry.EARLY,  # WAL that is not in the current history
    "received": _Entry.HISTORY,  # copies of partial segments, to compare with the complete ones
    "names": _Entry.HISTORY,  # of databases and tables (names.sh)
    "points": _Entry.HISTORY | _Entry.EARLY,  # restore points
    "undone": _Entry.HISTORY | _Entry.EARLY,  # periods that a restore has taken back
    "damaged": _Entry.HISTORY,  # the names of damaged segments
    "gaps": _Entry.HISTORY | _Entry.EARLY,  # in the WAL (gaps.sh)
    "drilled": _Entry.HISTORY | _Entry.EARLY,  # the last backup that a drill has restored
    "segment_size": _Entry.HISTORY | _Entry.EARLY,
    "version": _Entry.HISTORY | _Entry.EARLY,  # PostgreSQL's major version
    "ended": _Entry.HISTORY | _Entry.EARLY,  # when an upgrade has set this history aside
    "current": _Entry.HISTORY,  # up to when the WAL is archived
    "anew": _Entry.HISTORY,  # the repository was initialised although the cluster had an archive before
    "failed": _Entry.HISTORY,  # why the last scheduled backup has failed
    "untried": _Entry.HISTORY,  # why the last restore test has failed
    "tried": _Entry.HISTORY | _Entry.EARLY,  # the backup of the last restore test or drill that has passed
    "unsound": _Entry.HISTORY | _Entry.EARLY,  # the backup in which a later one has found damaged data; else empty
    "suspect": _Entry.HISTORY | _Entry.EARLY,  # backups that may have damaged data, although a later one has passed
    "periodic": _Entry.HISTORY | _Entry.EARLY,  # the weekly and monthly backups of the last prune (periodic.sh)
    "scheduled": _Entry.HISTORY,  # its time is that of the last scheduled backup, or of the check in its place
    "README.txt": _Entry.HISTORY | _Entry.EARLY,
    "offsite.begun": _Entry.HISTORY,  # there is an offsite backup, so backup.sh records what it moves and removes
    "offsite.line": _Entry.HISTORY,  # this cluster's lineage in the store (store/rules/lineages.py)
    "offsite.restored": _Entry.HISTORY,  # a restored cluster has taken over, and needs a new lineage
    "offsite.removed": _Entry.HISTORY,  # pruned files, to remove from the store
    "offsite.aside": _Entry.HISTORY,  # files that were set aside here, and not yet in the store
    "offsite.going": _Entry.HISTORY,  # those of them that the offsite service is working on
    "offsite.backups": _Entry.HISTORY,  # the newest backup in the store
    "offsite.stored": _Entry.HISTORY,  # the objects that the store had at the last look (store/rules/losses.py)
    "offsite.entry": _Entry.HISTORY,  # the last entry that this cluster has written to the store's journal
    "offsite.complete": _Entry.HISTORY,  # the time up to which the last upload has all WAL
    "offsite.position": _Entry.HISTORY,  # the timeline and the LSN up to which the last upload has all WAL
    "offsite.lacking": _Entry.HISTORY,  # the first object that a restore from the store would miss
    "offsite.unmendable": _Entry.HISTORY,  # backups that the store cannot get whole; a full one has to follow
    "relatives": _Entry.EARLY,  # the system identifiers that upgrades have made of each other
    "former": _Entry.EARLY,  # the backups of previous versions, each in a repository of its own
    "lost+found": _Entry.EARLY,  # of a new disk
    FILE_SNAPSHOTS: _Entry.EARLY,
    FETCHING: _Entry.EARLY,
    OTHER_DATA: _Entry.EARLY,
}
# Temporary files, and the offsite service's, such as offsite.rival: the last write of a second cluster to the store.
_EARLY_PREFIXES = ("offsite.", ".offsite-", ".fetch", ".new.", "drilled")

HISTORY_FILES = tuple(name for name, entry in _ENTRIES.items() if _Entry.HISTORY in entry)


def may_precede_identifier(name: str) -> bool:
    """Return whether a folder with this entry can still become a new repository."""
    return _Entry.EARLY in _ENTRIES.get(name, _Entry(0)) or name.startswith(_EARLY_PREFIXES)
