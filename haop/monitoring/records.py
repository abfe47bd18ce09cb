"""What metrics and alerts store."""

from haop.core.state.record import Deleted, Entry, Kind

NOTIFIER_STATE = Entry(
    "guard/notifier.json",
    about="The open problems and unsent messages of a notifier that has no container.",
    deleted=Deleted.WITH_DATA,
    secret=True,
)
METRICS_SOCKET = Entry("metrics/socket", about="The guard answers the notifier's container here.", kind=Kind.SOCKET)
PLANNED_STOP = Entry(
    "metrics/planned-stop", about="A command holds it while the guard is stopped on purpose.", kind=Kind.LOCK
)
PLANNED_RESTART = Entry(
    "metrics/restart", about="Its time says when the guard last announced a restart.", durable=False
)
