"""With a cluster on another machine, the guard promotes and starts nodes only while this one takes the writes."""

import time

from haop.core.project import Project
from haop.core.state.record import Damaged
from haop.core.state.records import pairing
from haop.core.state.records.pairing import BOOT_SECONDS, Stage

_FRESH_SECONDS = 3.0  # a contact that is older was written before a reboot


class OtherMachine:
    def __init__(self, project: Project) -> None:
        self._records = project.records
        self._follows = project.spec.follows
        self._is_related = project.spec.has_link or project.spec.follows
        self._undecided_until = time.monotonic() + 2 * BOOT_SECONDS

    def why_wait(self) -> str | None:
        """Return why the guard may not act; None if it may."""
        if not self._is_related:
            return None
        try:
            found = pairing.read(self._records)
        except Damaged as error:
            return error.message
        if self._follows or (found and found.stage is not Stage.SOURCE):
            return f"this cluster does not take the writes{f'; {found.peer} does' if found else ''}"
        if pairing.is_lost(self._records):
            return "the record of which machine takes the writes is missing"
        if found and time.monotonic() < self._undecided_until:
            contact = pairing.read_contact(self._records)
            if not (contact and contact.is_decided and abs(time.time() - contact.at) < _FRESH_SECONDS):
                return f"the nodes wait to hear whether {found.peer} was promoted"
            self._undecided_until = 0.0
        return None
