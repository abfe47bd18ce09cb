"""What `haop restore deployment` stores."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from haop.backup.files.manifest import Manifest
from haop.core.state.record import Deleted, Record


@dataclass(frozen=True, slots=True, kw_only=True)
class BegunReturn:
    """A return that has begun, with all that a repeated command needs to complete or cancel it."""

    summary: str
    destination: str  # see `Returns`
    manifest: Manifest = field(repr=False)  # of the earlier version; `running` has the services to start
    keeps_data: bool
    sets_passwords: bool
    point: str  # The name of the restore point that leads back.
    tops: Mapping[str, str]  # the snapshots' path of each folder and volume that gets staged files
    link: tuple[str, str] | None = None  # A symbolic link, and the release to which it must lead again.
    bad_images: Mapping[str, str] = field(default_factory=dict)
    saved_at: float = 0  # when the point's snapshot began
    stopped: tuple[str, ...] = ()  # IDs of containers
    swapping_since: float = 0  # From then on the return is completed, unless the database is still as it was.
    position: str = ""  # TIMELINE:LSN of the point
    sequences: Mapping[str, list[str]] = field(default_factory=dict)
    has_files: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Returns:
    """The returns that are complete."""

    periods: tuple[tuple[float, float], ...] = ()  # A container that was created in one is no deployment.
    points: tuple[str, ...] = ()  # The restore points that lead back.
    destination: str = ""  # The moment and the options of the last return, which changes nothing if it is repeated.
    running: tuple[str, ...] = ()  # The services that it has started.
    bad_images: Mapping[str, str] = field(
        default_factory=dict
    )  # The names of the images that it has taken back, by ID.


BEGUN_RETURN = Record(
    "deployment-begun.json",
    BegunReturn,
    about="The `haop restore deployment` that has begun, with the containers that it creates.",
    deleted=Deleted.WITH_DATA,
    secret=True,
)
RETURNS = Record(
    "deployment-returns.json",
    Returns,
    about="When `haop restore deployment` has run, and the images that it has taken back.",
    deleted=Deleted.WITH_DATA,
)
