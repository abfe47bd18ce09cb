"""The files of a new follower: those of its source, with this machine's name, ports and sizes."""

import platform
import secrets
import shutil
from dataclasses import dataclass
from pathlib import Path

from haop.application import exposure
from haop.application.adoption_record import AdoptionRecord
from haop.application.records import STOPPED_APPLICATION, StoppedContainers
from haop.backup.config import Archive
from haop.core.operations import sizing
from haop.core.operations.other_machine import has_files, parse_spec, with_free_ports
from haop.core.project import CONFIG, ENV, STACK, applied, env_file, identity, private_folder, records_of, toml_text
from haop.core.state.record import DOT_HAOP
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Pairing
from haop.model.config.endpoint import EVERY_ADDRESS, LOOPBACK
from haop.model.config.sizing import settings_for_machine
from haop.model.config.spec import node_image
from haop.model.service import Endpoint
from haop.steps.follow.application.copied_folder import CopiedFolder
from haop.steps.follow.offer import Offer
from haop.steps.follow.records import REPLACED_FILE
from haop.steps.peer.settings import TABLE


@dataclass(frozen=True, slots=True, kw_only=True)
class FollowerSite:
    """The follower's project folder and cluster name, and the address of its source."""

    root: Path
    name: str
    source: Endpoint
    copy: CopiedFolder | None  # of an adopted application's folder


def follower_config(offer: Offer, site: FollowerSite) -> str:
    """Return the follower's `haop.toml`: the source's, with this machine's name, paths, ports and sizes."""
    text = toml_text.with_table(offer.files[CONFIG], TABLE, {"port": site.source.port, "peer": str(site.source)})
    spec = parse_spec(text)
    text = toml_text.with_key(text, "cluster", "name", site.name)
    if spec.compose.init_scripts:  # they run only in a new database
        text = toml_text.with_key(text, "compose", "init_scripts", None)
    if copied := site.copy:
        text = copied.relocated(text, spec.compose.networks)
        for node in spec.nodes:
            if node.volume:
                text = toml_text.with_node_key(text, node.name, "volume", copied.record.taken.volume)
    if spec.endpoint and spec.endpoint.listen not in {LOOPBACK, EVERY_ADDRESS}:  # an address of the other machine
        text = toml_text.with_key(text, "endpoint", "listen", LOOPBACK)
    if isinstance(archive := spec.sidecars.get(Archive.name), Archive) and has_files(Path(archive.repository)):
        text = toml_text.with_key(text, Archive.name, "repository", f"{archive.repository.rstrip('/')}-follower")
    machine = sizing.measure(spec, site.root)
    for key, value in (settings_for_machine(machine, len(spec.nodes)) if machine else {}).items():
        text = toml_text.with_key(text, "postgres.sizing", key, value) if key in spec.sizing else text
    return with_free_ports(text, spec, {site.source.port} if offer.machine == platform.node() else set())


def with_image(text: str, name: str) -> str:
    """Return a `haop.toml` whose nodes run the image `name`."""
    if node_image(parse_spec(text)) == name:
        return text
    return toml_text.with_key(text, "compose", "image", name)


def write(offer: Offer, site: FollowerSite, text: str, paired: Pairing) -> None:
    """Write the project folder of a new follower.

    The pairing's record comes before `haop.toml`, so that the folder is never taken for a new cluster.
    """
    root = site.root
    stopped = STOPPED_APPLICATION.read_if_intact(records_of(root))  # the containers outlast a deleted cluster
    identity.forget_project_folder(root)
    originals = {name: (root / name).read_bytes() for name in (CONFIG, ENV) if (root / name).exists()}
    private_folder.unlink(root)
    for name in (CONFIG, ENV):
        (root / name).unlink(missing_ok=True)
    for name in (STACK, DOT_HAOP):  # copies of what haop has generated on the other machine
        shutil.rmtree(root / name, ignore_errors=True)
    STOPPED_APPLICATION.write(root / DOT_HAOP, stopped and StoppedContainers(policies=stopped.policies))
    files = {name: text.encode(errors="surrogateescape") for name, text in offer.files.items()}
    for name, content in originals.items():
        if content != files[name]:
            REPLACED_FILE.named(name.lstrip(".")).write(root / DOT_HAOP, content)
    files[ENV] = env_file.with_values(offer.files[ENV], {"CLUSTER_ID": secrets.token_hex(8)}).encode()
    del files[CONFIG]
    applied.restore_missing_files(root, files)
    pairing.write(root / DOT_HAOP, paired)
    if site.copy:
        site.copy.write(root, parse_spec(text))
    if parse_spec(text).deployment.in_containers:
        adoption = AdoptionRecord.read(root)
        compose = adoption.override.project if adoption and adoption.override else None
        exposure.carry_out(root, exposure.plan_for(root, compose))
    applied.restore_missing_files(root, {CONFIG: text.encode()})
