"""What `haop move` asks of the engines of both clusters."""

from typing import Protocol, runtime_checkable

from haop.model.lsn import Lsn
from haop.system.progress import Progress


@runtime_checkable
class Replaceable(Protocol):
    """An engine whose cluster can take the place of another cluster, or give its place to one."""

    def follow(self, progress: Progress) -> None:
        """Copy the cluster that `moved.source` names, and go on replicating from it. Nobody can write here.

        Raises:
            Refused: it has data that cannot follow.
        """

    def await_last(self, last: Lsn) -> None:
        """Wait until every node of the copy that runs has the record at that position.

        Raises:
            HaopError: it does not arrive, or no node runs.
        """

    def retire(self, progress: Progress) -> Lsn:
        """Stop all nodes cleanly. Returns the position of the primary's last record. `up` would undo it.

        Raises:
            HaopError: the primary did not shut down cleanly.
        """

    def seal(self) -> None:
        """From now on no node becomes a primary by itself, whoever starts it and from where.

        Raises:
            HaopError: that is not possible now.
        """

    def unsealable(self) -> str | None:
        """Why `seal` is not possible now; None if it is."""

    def take_over(self, last: Lsn, progress: Progress) -> None:
        """Promote a node that has that record, unless it was done before.

        Raises:
            HaopError: none has it; nothing was promoted.
        """
