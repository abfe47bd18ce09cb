"""The records of a cluster's configuration: what is rendered, staged and applied, and from which project folder."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from haop.core.state.record import Deleted, Entry, Kind, Location, Record
from haop.model.hint import Hint

RENDERED_DIGESTS = Record(
    "rendered.json",
    dict[str, str],
    about="The digests of the files in `stack/`, which show whether you have edited one.",
    location=Location.PROJECT,
)
EDITED_STACK = Entry(
    "edited-*",
    about="Edited files of `stack/` that a command had to replace.",
    kind=Kind.TREE,
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
)


@dataclass(frozen=True, slots=True)
class Programs:
    """The settings that chose programs at the last `haop up`, with its user and its local time."""

    by: str
    at: str
    programs: Mapping[str, str]


PROGRAMS = Record(
    "programs.json",
    Programs,
    about="The images and programs of the last `haop up`, so that the next one can name a change.",
    location=Location.PROJECT,
    durable=False,
    reserved=True,
)
DATA_VERSION = Record("data-version", int, about="The major version of the data.", deleted=Deleted.WITH_CONFIGURATION)
APPLIED = Entry(
    "applied",
    about="The applied configuration. A state directory is complete once it has this folder.",
    kind=Kind.TREE,
    deleted=Deleted.WITH_CONFIGURATION,
    mirrored=False,  # `apply.sh` writes it into the mirror's volume
    moved=False,
    linked=True,
)
CURRENT, NEXT = ".current", ".new"  # links to the versions of each part of `applied`: see `haop.core.project.applied`
APPLIED_CONFIGURATION = Entry(
    "applied/project/.current",
    about="The applied `haop.toml`, `.env` and certificates.",
    kind=Kind.TREE,
    deleted=Deleted.WITH_CONFIGURATION,
    secret=True,
    mirrored=False,
    moved=False,
)
STAGED_CONFIGURATION = Record(
    "secrets/project.json",
    dict[str, str],
    about="The files that are applied next, by their paths in the project folder.",
    location=Location.PROJECT,
    secret=True,
    repair=Hint("write it again: haop up", "up"),
)
STAGED_ENV = Record(
    "secrets/project.env",
    bytes,
    about="The `.env` among those files, for Compose.",
    location=Location.PROJECT,
    secret=True,
)
TLS_FOLDER = Entry(
    "tls",
    about="The cluster's certificate authority, and the certificates that it has signed.",
    kind=Kind.FOLDER,
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
)
CERTIFICATE = Entry(
    "tls/*.crt", about="A certificate; `ca.crt` is the authority's.", location=Location.PROJECT, deleted=Deleted.BY_USER
)
PRIVATE_KEY = Entry(
    "tls/*.key",
    about="The private key of a certificate.",
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
    secret=True,
)


@dataclass(frozen=True, slots=True)
class ProjectFolder:
    """The folder from which a cluster was first started, as opposed to copies of that folder."""

    path: str  # its bytes as UTF-8, because the next command may have another locale
    stamp: str | None  # see `haop.core.project.identity.folder_inode`


PROJECT_FOLDER = Record(
    "folder.json",
    ProjectFolder,
    about="The cluster's project folder. `.haop` has the record too, so that a copied folder names its original.",
    deleted=Deleted.WITH_CONFIGURATION,
    moved=False,
    repair=Hint("delete it; then, in the cluster's main folder: haop up", "up"),
    reserved=True,
    indented=True,
)
DEFAULT_SOCKET = "/var/run/docker.sock"


@dataclass(frozen=True, slots=True, kw_only=True)
class Placement:
    """The differences between this machine and the default."""

    socket: str = DEFAULT_SOCKET  # of Docker
    is_cgroupfs: bool = False  # Docker's cgroup driver; the default is systemd
    no_home: str | None = None  # why the records stay in `.haop`
    no_service: str | None = None  # why the guard is a process of the host; never None without a home
    reports_stops: bool = True  # whether the engine tells that a service is asked to stop, which Podman does not
    has_former_defaults: bool = False  # an earlier release has started the cluster, and `haop up` has not run since


PLACEMENT = Record(
    "placement.json",
    Placement,
    about="On Compose: Docker's socket, and why this machine has no state directory or no guard service.",
)
# The core copies these two into the applied configuration; `haop.application.adoption_record` knows the content.
ADOPTION = Record(
    "adopt.json",
    dict[str, Any],
    about="Which container and volume the cluster has adopted, and how far the adoption has come.",
    location=Location.BOTH,
    deleted=Deleted.BY_USER,
    repair="delete it, and write it again from the cluster: haop join",
    reserved=True,
    indented=True,
)
ORIGINAL_COMPOSE_FILE = Entry(
    "*.before-haop",
    about="A Compose file as it was before the override was appended.",
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
    secret=True,
)
PROTECTED_CONTAINER = Record(
    "protected-container.json",
    dict[str, Any],
    about="How a protected container was defined at the last `haop up`, for `haop restore machine URL`.",
    location=Location.PROJECT,
    secret=True,
)
