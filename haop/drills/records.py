"""What drills store. `*` is the ID of a drill."""

from haop.core.state.record import Deleted, Entry, Record

DRILL_REPORT = Entry("drills/*.json", about="The report of a drill.", deleted=Deleted.BY_USER)
DRILL_PAGE = Record(
    "drills/*.html", str, about="The report of a drill or a suite as a web page.", deleted=Deleted.BY_USER
)
DRILL_LEDGER = Entry(
    "drills/*.ledger.gz",
    about="What each client of a drill saw, with the bodies of failed pages.",
    deleted=Deleted.BY_USER,
    secret=True,
)
