"""What haop stores about the application, besides `adopt.json`."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from haop.application.override import Override
from haop.core.state.record import Deleted, Entry, Location, Record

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


@dataclass(frozen=True, slots=True)
class DeclaredImage:
    """The adopted service's image without the override, for one version of the Compose files."""

    files: str  # a digest of the Compose files and their variables
    image: str | None  # None: Compose builds it


DECLARED_IMAGE = Record(
    "service-image.json",
    DeclaredImage,
    about="A cache of the image that the application's own files declare for the adopted service.",
    location=Location.PROJECT,
    durable=False,
)
TRIAL_OVERRIDE = Entry(
    "rehearsal.yaml",
    about="An override, while a second container tries it.",
    location=Location.PROJECT,
    secret=True,
    durable=False,
)
TRIAL_CONFIGURATION = Entry(
    "secrets/rehearsal.json",
    about="The Compose file of the container that tries an override.",
    location=Location.PROJECT,
    secret=True,
    durable=False,
)
FILE_WITHOUT_OVERRIDE = Entry(
    "secrets/*.yaml",
    about="A Compose file of the application without the override, while a command reads it.",
    location=Location.PROJECT,
    secret=True,
    durable=False,
)


@dataclass(frozen=True, slots=True)
class StoppedContainers:
    """What a hand-over has changed in the application's containers, by their IDs."""

    services: Mapping[str, str] = field(default_factory=dict)  # that start again unless the hand-over is completed
    policies: Mapping[str, str] = field(default_factory=dict)  # that return when this machine takes the writes


STOPPED_APPLICATION = Record(
    "application-stopped.json",
    StoppedContainers,
    about="The application's containers that a hand-over has stopped, and their original restart policies.",
    repair="delete it; when this machine takes the writes: docker compose up --detach --force-recreate",
    reserved=True,
    indented=True,
)
