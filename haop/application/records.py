"""What haop stores about the application, besides `adopt.json`."""

from haop.application.override import Override
from haop.state.record import Deleted, Location, Record

HOSTS_OVERRIDE = Record(
    "service.json",
    Override,
    about="Over hosts: the Compose project and the override of the adopted application on this machine.",
    location=Location.PROJECT,
    deleted=Deleted.WITH_DATA,
    repair="delete it; then in the application's folder: haop join",
    reserved=True,
    indented=True,
)
