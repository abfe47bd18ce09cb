"""What only the second machine's code stores; `haop.core.state.records.pairing` has the core's records."""

from collections.abc import Mapping
from dataclasses import dataclass

from haop.core.state.record import Deleted, Entry, Kind, Location, Record
from haop.model.application_report import ServicesReport


@dataclass(frozen=True, slots=True)
class Consent:
    """The operator's consent to start the application's services, which outlasts an interrupted promotion."""

    term: int  # of that promotion
    services: tuple[str, ...]


CONSENT_TO_START = Record(
    "application-to-start.json",
    Consent,
    about="The application's services that a promotion has yet to start.",
    deleted=Deleted.WITH_DATA,
    repair="delete it, then: haop promote",
    reserved=True,
    indented=True,
)


@dataclass(frozen=True, slots=True)
class StaleService:
    image: str
    fingerprint: str | None  # any other image that the service gets later is the operator's choice
    is_rebuilt: bool
    wanted: str  # the digest or ID of the source's image


@dataclass(frozen=True, slots=True)
class StaleServices:
    term: int
    services: Mapping[str, StaleService]


STALE_SERVICES = Record(
    "link/stale_services.json",
    StaleServices,
    about="The services that a promotion has left with another image than the former source ran.",
    deleted=Deleted.WITH_PAIRING,
    reserved=True,
    indented=True,
)
OWN_SERVICES = Record(
    "link/services.json",
    ServicesReport,
    about="This machine's report of the application's images.",
    deleted=Deleted.WITH_PAIRING,
)
SOURCE_SERVICES = Record(
    "link/their_services.json",
    ServicesReport,
    about="The source's last report of the application's images.",
    deleted=Deleted.WITH_PAIRING,
)
SOURCE_SERVICES_LOCK = Entry(
    "link/lock",
    about="The link or a command holds it while it stores the source's report of images.",
    kind=Kind.LOCK,
    deleted=Deleted.WITH_PAIRING,
)
GUARD_SOCKET = Entry(
    "link/guard", about="The guard answers the link here.", kind=Kind.SOCKET, deleted=Deleted.WITH_PAIRING
)
IMAGE_SOCKET = Entry(
    "link/images",
    about="The source's guard answers the link's requests for the application's images here.",
    kind=Kind.SOCKET,
    deleted=Deleted.WITH_PAIRING,
)


@dataclass(frozen=True, slots=True)
class FetchedImage:
    name: str
    id: str


FETCHED_IMAGES = Record(
    "fetched-images.json",
    list[FetchedImage],
    about="The images that the follower's guard has fetched, and removes once the source no longer runs them.",
    deleted=Deleted.WITH_PAIRING,
    repair="delete it",
)
FOLLOWER_HOLD = Entry(
    "link/held",
    about="Until its time of change, the link refuses the follower's sessions.",
    deleted=Deleted.WITH_PAIRING,
    durable=False,
)
PROMOTE_LOCK = Entry(
    "link/promoting", about="`haop promote` holds it while it runs.", kind=Kind.LOCK, deleted=Deleted.WITH_PAIRING
)
REPLACED_FILE = Record(
    "*.before-follow",
    bytes,
    about="A `haop.toml` or `.env` that `haop follow` has replaced with the source's.",
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
    secret=True,
)
EARLIER_PASSWORDS = Record(
    "link/earlier_passwords.json",
    dict[str, list[str]],
    about="The source's last five passwords for each key of `.env`.",
    deleted=Deleted.WITH_PAIRING,
    secret=True,
)
