"""The source's side of `haop follow`, which the other machine runs through ssh."""

import ipaddress
import os
import platform
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from haop import __version__
from haop.application import sizes
from haop.application.images import first_local_image as find_image
from haop.application.sizes import Size
from haop.clients.docker import engine, images
from haop.clients.postgres import replication
from haop.core.cluster import Cluster
from haop.core.operations import up
from haop.core.project import CONFIG, ENV, Edit, applied, toml_text, unfinished
from haop.core.project.audit import audited
from haop.core.runtimes.local.processes import port_holder
from haop.core.state.records import pairing
from haop.core.state.records.configuration import ADOPTION, ORIGINAL_COMPOSE_FILE
from haop.core.state.records.pairing import CONTACT, LINK_FOLDER, PEER_FILES, Pairing, Stage
from haop.errors import NoPrimary, Refused
from haop.model.application_report import Image
from haop.model.config.deployment import COMPOSE
from haop.model.config.sidecar import LINK
from haop.model.config.spec import node_image
from haop.model.hint import Hint, only_up
from haop.steps.file_sync import recording, survey
from haop.steps.file_sync.records import SYNCED_MOUNTS
from haop.steps.file_sync.survey import Survey
from haop.steps.follow import peer_files
from haop.steps.follow.prerequisites import require_guard_service
from haop.steps.peer import channel
from haop.steps.peer.settings import TABLE, link_of
from haop.system.progress import Progress

_FILES = (
    CONFIG,
    ENV,
    f"{ENV}.example",
    ".gitignore",
    f"{applied.TLS}/ca.*",
    ADOPTION.in_project,
    ORIGINAL_COMPOSE_FILE.in_project,
)
_LIMIT = "SELECT current_setting('max_slot_wal_keep_size')"


@dataclass(frozen=True, slots=True, kw_only=True)
class Offer:
    """All that a follower needs of its source, but for the data."""

    haop: str
    machine: str
    stamp: str  # tells the source's own folder from a copy
    architecture: str
    image: Image
    system: str
    bytes: int
    wal_limit: str
    port: int | None  # of its link, if it has one
    follower: str | None  # the present one
    follower_certificate: str
    awaits_divergence: bool  # that one was the source, and is not known to be fenced
    client: str | None  # the address from which it sees the other machine
    container: str  # the ID of its primary's; it shows a follower on the same Docker
    application: Survey | None
    files: Mapping[str, str] = field(repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Admission:
    """The source's answer once it has admitted a follower."""

    certificate: str
    term: int
    files: Mapping[str, str] = field(repr=False)


def describe(cluster: Cluster) -> Offer:
    """Return what a follower needs to know of this cluster, such as its image, size and configuration files.

    Changes nothing.

    Raises:
        Refused: this cluster cannot be a source.
        NoPrimary: the cluster has no primary.
    """
    project = cluster.project
    if protected := project.spec.container:
        raise Refused(protected.needs_cluster("haop follow"))
    if project.spec.deployment is not COMPOSE:
        hint = "add a host to it instead" if project.spec.hosts else "for a second machine, use a Compose cluster"
        raise Refused(
            f'only a cluster with runtime = "compose" can be followed, not "{project.spec.runtime}"', hint=hint
        )
    unfinished.require_allowed(project, "up", changing=True)
    if (paired := pairing.read(project.records)) and paired.stage is not Stage.SOURCE:
        raise Refused(f"it is the follower of {paired.peer}", hint=f"haop status; name {paired.peer} in the URL")
    require_guard_service(cluster)
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("it has no primary", hint=only_up("start it"))
    with cluster.connected(primary.name) as session:
        session.answer_seconds = 60
        size, limit = replication.total_database_bytes(session), session.execute(_LIMIT).fetchall()[0][0]
    if limit == "-1":
        hint = Hint("set max_slot_wal_keep_size in its haop.toml; then: haop up", "up")
        raise Refused("it would keep WAL without a limit while this machine is off", hint=hint)
    containers, link = cluster.runtime.containers(primary.name), link_of(project.spec)
    container = containers.inspect(primary.name) or {}
    if not (image := find_image(containers, container["Image"])):
        hint = "give its nodes the present image: haop upgrade"
        raise Refused("a build or a pull has dropped the image that its nodes run", hint=hint)
    is_paired = paired and paired.peer_certificate and not paired.is_ended
    return Offer(
        haop=__version__,
        machine=platform.node(),
        stamp=folder_stamp(project.root),
        architecture=engine.architecture(containers.client),
        image=replace(image, name=images.name_of(container["Config"])),
        system=primary.server.system_identifier,
        bytes=size,
        wal_limit=limit,
        port=link.port if link else None,
        follower=paired.peer if paired and is_paired else None,
        follower_certificate=paired.peer_certificate if paired else "",
        awaits_divergence=bool(paired and paired.awaits_divergence),
        client=_ssh_client_address(),
        container=container["Id"],
        application=survey.examine(project),
        files=_files(cluster),
    )


def measure(cluster: Cluster, *, names: Sequence[str], exclude: Sequence[str]) -> dict[str, Size]:
    """Return the sizes of the named mounts. Changes nothing."""
    project, node = cluster.project, cluster.project.spec.nodes[0].name
    record = recording.source_record(project, survey.examine(project, only_mounts=True), dict.fromkeys(names, False))
    container = cluster.runtime.containers(node).inspect(node)
    return sizes.measure(record, exclude, container["Image"] if container else node_image(project.spec))


def admit(
    cluster: Cluster,
    progress: Progress,
    *,
    machine: str,
    certificate: str,
    port: int,
    peer_port: int,
    chosen: Mapping[str, bool] | None = None,
    declined: Sequence[str] = (),
) -> Admission:
    """Open the link's port for the follower's certificate, in place of any other. Safe to repeat.

    `chosen` and `declined` are as for `recording.source_record`; without them no files are copied.

    Raises:
        Refused: the port is in use, or `haop up` refuses.
    """
    project, offer = cluster.project, describe(cluster)
    if port != offer.port and (holder := port_holder(port)):
        raise Refused(f"port {port} is in use by {holder}", hint="free it; or repeat the command with --port")
    is_known, link = offer.follower_certificate == certificate, link_of(project.spec)
    peer = str(link.peer) if is_known and link and link.peer else offer.client and f"{offer.client}:{peer_port}"
    keys: dict[str, object] = {"port": port, "peer": peer} if peer else {"port": port}
    record = None if chosen is None else recording.source_record(project, offer.application, chosen, declined)
    keys["files"] = bool(record) if offer.application else None
    if not link and offer.application and offer.application.exclude:
        keys["exclude"] = [*offer.application.exclude]
    linked = cluster.edited(Edit(CONFIG, partial(toml_text.with_table, table=TABLE, values=keys)))
    with audited(project, "follow --serve") as outcome:
        outcome.detail = f"admitted {machine} on port {port}"
        paired = pairing.read(project.records) or Pairing(stage=Stage.SOURCE, peer=machine)
        if link and (not is_known or port != offer.port):
            cluster.runtime.remove(LINK)
            CONTACT.write(project.records, None)
        own_certificate = channel.own_certificate(project.records)
        paired = replace(paired, awaits_divergence=paired.awaits_divergence and is_known)
        pairing.write(project.records, replace(paired, peer=machine, peer_certificate=certificate, is_ended=False))
        SYNCED_MOUNTS.write(project, record)
        version = applied.version(project)
        try:
            up.up(linked, progress, declarations=False)
        except Refused:
            if not link and applied.version(project) == version:
                SYNCED_MOUNTS.write(project, None)
                LINK_FOLDER.remove(project.records)
            raise
    files = {name: (project.applied / name).read_bytes().decode() for name in (CONFIG, ENV)}
    if not is_known:
        peer_files.write(project.records, PEER_FILES, {})
    return Admission(certificate=own_certificate, term=paired.term, files=files)


def folder_stamp(root: Path) -> str:
    """Return a text that tells a project folder from a copied folder: the inode and change time of `.env`."""
    with suppress(OSError):
        found = (root / ENV).stat()
        return f"{found.st_ino} {found.st_ctime_ns}"
    return ""


def _ssh_client_address() -> str | None:
    with suppress(ValueError):
        address = ipaddress.IPv4Address(os.environ.get("SSH_CONNECTION", "").partition(" ")[0])
        return None if address.is_loopback else str(address)
    return None


def _files(cluster: Cluster) -> dict[str, str]:
    """Return the files of the applied configuration that a follower needs, by name.

    The project folder may have other passwords than the data.
    """
    files = dict(cluster.runtime.applied_files())
    if (adoption := ADOPTION.path(cluster.project)).exists():
        files[ADOPTION.in_project] = adoption.read_bytes()
    names = [name for name in files if any(map(Path(name).match, _FILES))]
    return {name: files[name].decode(errors="surrogateescape") for name in names}
