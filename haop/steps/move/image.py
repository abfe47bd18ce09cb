"""The nodes' image in a move: it must be able to run Patroni, and the hosts must have it."""

from contextlib import suppress

from haop.clients.docker import engine, registry
from haop.core.cluster import Cluster
from haop.core.runtimes.compose import preflight
from haop.errors import HostUnreachable, Refused
from haop.model.config.hosts import VOTER
from haop.model.config.spec import node_image
from haop.system.progress import Progress

# As in hosts/initdb.sh.j2: the last line would include the file that includes this one.
_KEEP_SETTINGS = """
cd "$PGDATA"
if [ -f haop-image.conf ]; then sed '1d; $d' haop-image.conf >haop-initial.conf; fi
"""


def require_usable(old: Cluster) -> None:
    """Refuse, before anything is written, an image of this machine to which Patroni cannot be added.

    Raises:
        Refused: names the upgrade to another image.
    """
    spec = old.project.spec
    if not spec.deployment.has_service_network:
        return
    try:
        preflight.check_base(spec, old.runtime.containers(spec.nodes[0].name))
    except Refused as error:
        hint = (
            f"first change to an image made from Debian 12 or newer, with the extensions that you use: haop upgrade "
            f"--by-dump --image postgres:{spec.postgres}; then: haop upgrade --finish"
        )
        raise Refused(error.message, hint=hint) from error


def require_same_architecture(old: Cluster, new: Cluster) -> None:
    """Refuse a node's host with another processor architecture, which cannot read the data."""
    if not old.deployment.has_service_network:
        return
    ours = engine.architecture(old.runtime.containers(old.project.spec.nodes[0].name).client)
    for node in new.project.spec.nodes:
        if (theirs := engine.architecture(new.runtime.containers(node.name).client)) != ours:
            hint = "choose hosts with the same architecture, or move the data with pg_dump"
            raise Refused(f"{node.host} has the architecture {theirs}, but the data are of {ours}", hint=hint)


def send_to_hosts(old: Cluster, new: Cluster, progress: Progress) -> None:
    """Send the image to the hosts that lack it, if it was built here or they cannot pull it."""
    spec, image = new.project.spec, node_image(new.project.spec)
    if not old.deployment.has_service_network:
        return
    here = old.runtime.containers(old.project.spec.nodes[0].name)
    if not here.has_image(image):
        return
    ours = engine.architecture(here.client)
    for host in spec.hosts.machines:
        with suppress(HostUnreachable):  # the next step names it
            there = new.runtime.containers(f"{VOTER}{host.name}")
            if engine.architecture(there.client) == ours and not there.has_image(image):
                with progress.step(f"give {host.name} the image {image}") as report:
                    is_published = "@" in image or registry.pullable_digest(here.client, image, image)
                    registry.transfer(image, image if is_published else None, here, there, report)


def save_initial_settings(old: Cluster, primary: str) -> None:
    """Write the settings of the image and its init scripts to the file that Patroni's nodes read; clones copy it."""
    if old.deployment.has_service_network:
        old.runtime.containers(primary).execute(primary, "sh", "-euc", _KEEP_SETTINGS)
