"""What only the guard stores; `haop.state.core.failover` has the records that it shares with commands."""

from haop.state.record import Deleted, Record

INSTALL_OFFERED = Record(
    "guard/offered", str, about="A marker that `haop up` has offered `haop guard install`.", deleted=Deleted.BY_USER
)
