"""Looks for other clusters that have written to the store since this cluster's lineage began.

Each look is one request, in turn for the names of the lineages and for each other lineage. An idle cluster thereby also
notices that its key no longer works.
"""

from datetime import UTC, datetime

from haop.backup.store.rules import lineages
from haop.backup.store.rules.objects import WRITER
from haop.backup.store.worker import journals, log
from haop.backup.store.worker.folder import Folder
from haop.backup.store.worker.session import ANNOUNCED, Session
from haop.backup.store.worker.writer import LineageWriter

_WATCHED = "watched"
_DAY = 86400
_EARLY_SECONDS = 5  # Rounds do not begin at exact minutes, and a look must not slip to the next one.


class Rivals:
    def __init__(self, session: Session, writer: LineageWriter) -> None:
        self._session, self._writer = session, writer
        self._waiting: list[str] = []
        self._batches: dict[str, int] = {}  # the newest of each lineage that has been looked at; 0: it has no journal
        self._last_writes: dict[str, int] = {}

    def watch(self, round_began: int) -> None:
        """Take the next look if it is due: every two minutes while this cluster writes, and else every five."""
        timers = self._session.timers
        if timers.is_recent(_WATCHED, minutes=2 if timers.is_recent(ANNOUNCED, minutes=1) else 5):
            return
        if self._waiting:
            self._look_at(self._waiting[0])
            del self._waiting[0]
        else:
            self._waiting = self._look_for_lineages()
        timers.times[_WATCHED] = round_began - _EARLY_SECONDS

    def hurry(self) -> None:
        """Make the next look due."""
        if _WATCHED in self._session.timers.times:
            self._session.timers.times[_WATCHED] = 0

    def _look_for_lineages(self) -> list[str]:
        session = self._session
        names = journals.lineage_names(session.rclone)  # This comes first: a lineage is recorded after its start.
        own = {session.lineage, *_former_lineages(session.folder)}
        others = [name for name in names if name not in own]
        for name in others:
            if name in self._batches:
                continue
            # A restore takes a lineage for ended if it has no entry from after the start of a newer one.
            if _WATCHED in session.timers.times:
                self._writer.verify()
                self._writer.write_entry()
            self._look_at(name)
        return others

    def _look_at(self, lineage: str) -> None:
        session, written_at = self._session, self._last_write(lineage)
        if self._writer.claim.predates(written_at):
            if lineage not in self._last_writes and written_at > session.timers.now() - _DAY:
                log.write("WARNING", f"another cluster has written to the store, as the backup history {lineage}")
            self._last_writes[lineage] = written_at
        if self._last_writes:
            latest, name = max((moment, name) for name, moment in self._last_writes.items())
            session.folder.record("rival", f"{latest} {name}")
        else:
            session.folder.remove("rival")

    def _last_write(self, lineage: str) -> int:
        """Return when a lineage was last written to; 0 if that is unknown."""
        rclone, batch = self._session.rclone, self._batches.get(lineage, 0)
        if not batch:
            lines = rclone.names(lineages.prefix_of(lineage), "--use-server-modtime", "--format=pt")
            top = {name: moment for name, _, moment in (line.rpartition(";") for line in lines)}
            if "journal/" not in top:  # Before format 10, the object `writer` was rewritten instead.
                self._batches[lineage] = 0
                return int(datetime.fromisoformat(top[WRITER]).replace(tzinfo=UTC).timestamp()) if WRITER in top else 0
        entries = journals.last_entries(rclone, lineage, batch)
        self._batches[lineage] = entries[-1].batch if entries else 0
        return entries[-1].written_at if entries else 0


def _former_lineages(folder: Folder) -> list[str]:
    """Return the lineages of the histories before upgrades, also of the pruned ones."""
    records = ("offsite.expired", *(f"former/{name}/offsite.line" for name in folder.names("former")))
    return [name for record in records for name in lineages.recorded_names(folder.text(record))]
