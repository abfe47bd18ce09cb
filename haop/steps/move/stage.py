"""How far a move has come, according to the records of its two clusters."""

from enum import Enum, auto

from haop.core.project import Project, intent, moved


class Stage(Enum):
    """The stages of a move, in their order.

    Each begins with one durable write, so a move that is killed is at exactly one of them.
    """

    NOT_BEGUN = auto()
    COPYING = auto()  # the new cluster has an arrival; the old one takes the writes
    STOPPING = auto()  # the old cluster has an intent; nothing is promoted, and `haop up` starts it again
    DEPARTED = auto()  # the old cluster has a departure; only the new one may take writes


def stage_of(old: Project, new: Project) -> Stage:
    """Return how far `haop move` has come, according to the stored records of the two projects.

    The latest record decides: those of earlier stages are removed only afterwards.

    Raises:
        Damaged: a record cannot be read.
    """
    if moved.departure(old):
        return Stage.DEPARTED
    if intent.read(old):
        return Stage.STOPPING
    if moved.arrival(new):
        return Stage.COPYING
    return Stage.NOT_BEGUN
