"""The records that a failover depends on: locks, pauses, promotions, unconfirmed standbys and lost commits."""

from haop.state.record import Deleted, Entry, Kind

GUARD_FOLDER = Entry(
    "guard", about="The records of the guard and of failovers.", kind=Kind.FOLDER, deleted=Deleted.BY_USER, linked=True
)
GUARD_LOCK = Entry("guard/lock", about="The guard holds it as long as it runs.", kind=Kind.LOCK)
ACTING_LOCK = Entry(
    "guard/acting", about="The right to move the primary, for the guard or one command.", kind=Kind.LOCK
)
QUEUE_LOCK = Entry("guard/next", about="Its holder is the next to get the right to move the primary.", kind=Kind.LOCK)
PROMOTION_LOCK = Entry("guard/promotion-held", about="A drill holds it to delay a promotion.", kind=Kind.LOCK)
CLAIM = Entry("guard/claims/*", about="A command is changing the service of this name.", kind=Kind.LOCK)
