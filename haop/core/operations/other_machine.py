"""Checks and adapts a `haop.toml` that comes from another machine."""

from collections.abc import Collection
from pathlib import Path

from haop.clients.docker import volumes
from haop.clients.docker.daemon import Docker
from haop.core.operations.init import free_ports
from haop.core.project import toml_text
from haop.errors import Refused
from haop.features import sidecar_kinds
from haop.model.config import reading
from haop.model.config.sidecar_roles import adopted_service_of
from haop.model.config.spec import ClusterSpec


def parse_spec(text: str) -> ClusterSpec:
    """Parse the text of a `haop.toml`."""
    return ClusterSpec.from_toml(reading.parse(reading.normalise_text(text)), sidecar_kinds())


def require_empty_volume(spec: ClusterSpec) -> None:
    """Refuse if this machine has the adopted volume already."""
    for volume in spec.application.volumes.values():
        is_folder = volume.startswith("/")
        if has_files(Path(volume)) if is_folder else volumes.exists(Docker().client, volume):
            hint = (
                "move it away"
                if is_folder
                else f"if you do not need it: docker compose down; docker volume rm {volume}"
            )
            raise Refused(f"{volume} exists on this machine, and may have a database", hint=hint)


def has_files(folder: Path) -> bool:
    """Return whether a folder has content; a folder that cannot be read counts as having some."""
    try:
        return any(each.name != "lost+found" for each in folder.iterdir())
    except FileNotFoundError:
        return False
    except OSError:  # a repository belongs to the servers' user
        return True


def with_free_ports(text: str, spec: ClusterSpec, reserved: set[int]) -> str:
    """Return a `haop.toml` with free ports in place of those that are in use here, or `reserved`."""
    sidecars = [sidecar for sidecar in spec.sidecars.values() if sidecar.port and not adopted_service_of(sidecar)]
    wanted = [*(node.port for node in spec.managed_nodes), *(each.port for each in sidecars)]
    chosen: dict[int, int] = {}
    for port in wanted:
        others = {*wanted, *chosen.values(), *(spec.endpoint.ports if spec.endpoint else ())} - {port}
        chosen[port] = _free_port(port, others | reserved)
    if [*chosen.values()] == wanted:
        return text
    for node in spec.managed_nodes:
        text = toml_text.with_node_key(text, node.name, "port", chosen[node.port])
    for each in sidecars:
        text = toml_text.with_key(text, each.table or each.name, each.port_key, chosen[each.port])
    return text


def _free_port(port: int, taken: Collection[int]) -> int:
    while (port := free_ports(1, port)) in taken:
        port += 1
    return port
