"""What the endpoint stores."""

from haop.core.state.record import Location, Record

NETWORK_STACK = Record(
    "network.json",
    str,
    about="After a move: the Compose file of the endpoint on the old stack's network, while this machine runs it.",
    location=Location.PROJECT,
)
