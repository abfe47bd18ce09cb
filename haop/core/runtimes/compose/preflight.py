"""The checks before containers start: ports, volumes, settings, and the major version of image and data."""

import re
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Any

from haop import features
from haop.clients.postgres.log import rejected_settings
from haop.core import project as projects
from haop.core.project import CONFIG, Project
from haop.core.runtimes import trial_start
from haop.core.runtimes.base import Step
from haop.core.runtimes.compose import spare_ports
from haop.core.runtimes.local import processes
from haop.errors import HaopError, OtherVersion, Refused
from haop.model.config.sections import image_layout
from haop.model.config.sidecar_roles import RunsUserCode
from haop.model.config.spec import POSTGRES_VERSIONS, ClusterSpec, node_image, upgrade_hint
from haop.model.hint import Hint

if TYPE_CHECKING:
    from haop.clients.docker.containers import Containers

# The data directory is renamed last, so that an interrupted move is repeated, and never leaves a fence marker behind.
_MOVE = """
mkdir -p "${TO%/*}"
if [ -d "$TO" ]; then rmdir "$TO"; fi
for each in "$FROM".*; do if [ -e "$each" ]; then mv "$each" "$TO${each#"$FROM"}"; fi; done
sync -f "${TO%/*}"
mv "$FROM" "$TO"
sync -f "$TO"
"""
_BASE = """{
if [ -r /etc/os-release ]; then . /etc/os-release; fi
printf '%s\\n' "system=$ID" "release=$VERSION_ID" "python=$(python3 --version 2>/dev/null)" "user=$(id -u)"
}"""
_TRY_SETTINGS = """
file=$(mktemp -p /dev/shm)
trap 'rm -f "$file"' EXIT
printf %s "$HAOP_SETTINGS" >"$file"
postgres -C wal_level -c config_file="$file" -D /
"""
_PYTHON = (3, 11)  # compose/patroni/requirements.txt is locked for it
_WITH_PYTHON = {"debian": 12, "ubuntu": 23}  # the first releases that ship that Python


class PullFailed(Refused):
    """An image cannot be fetched from its registry."""


def published_ports(spec: ClusterSpec) -> dict[str, int]:
    """Return the published port of every service that has one."""
    sidecars = {name: port for name in spec.own_sidecars if (port := spec.sidecars[name].port)}
    return {node.name: node.port for node in spec.managed_nodes} | sidecars


def check(project: Project, containers: Containers, identity: str, settings: str) -> None:
    """Refuse an unusable Docker, resources of another cluster, ports in use, a wrong image, invalid settings.

    Raises:
        Refused: with the reason.
    """
    from haop.clients.docker.engine import require_capable  # noqa: PLC0415 - imports Docker's library, which is slow
    from haop.clients.docker.orphans import former_name  # noqa: PLC0415 - the same
    from haop.clients.docker.volumes import check_adopted  # noqa: PLC0415 - the same

    spec = project.spec
    require_capable(containers.client, needs_host_network=bool(spec.container))
    programs = RunsUserCode.among(spec.sidecars)
    wanted = {f"{name}.{key}": path for name, program in programs.items() for key, path in program.folders.items()}
    for key, folder in {"compose.init_scripts": spec.compose.init_scripts, **wanted}.items():
        if folder and not (project.root / folder).is_dir():
            hint = f"the path is relative to {CONFIG}"
            raise Refused(f"{key} in {CONFIG}: there is no folder {project.root / folder}", hint=hint)
    containers.check_all()
    if former := former_name(containers, identity, spec.name):
        raise projects.former_name(former, spec.name)
    for name in (*(node.name for node in spec.nodes), "cluster", *features.sidecars_with_data()):
        containers.volume_exists(name)
    for name, volume in spec.application.volumes.items():
        check_adopted(containers.client, name, volume)
    check_image(spec, containers)
    check_running(spec, containers)
    for name, port in published_ports(spec).items():
        if spec.application.shares_machine and name not in spec.sidecars:  # if its port is taken, it gets a spare one
            _check_running_port(containers, name, spare_ports.port_of(project, name))
        elif not _check_running_port(containers, name, port):
            _check_free_port(containers, name, port)
    if spec.parameters and not _accepts_settings(spec, containers, settings):
        check_settings(containers, node_image(spec), settings)


def config_hash(container: Mapping[str, Any]) -> str:
    """Return the hash of the configuration from which a container was created."""
    return str(container["Config"]["Labels"].get("com.docker.compose.config-hash"))


def project_folder_of(container: Mapping[str, Any]) -> str | None:
    """Return the project folder from which a container was created; None if it has no such label."""
    stack = container["Config"]["Labels"].get("com.docker.compose.project.working_dir")
    return str(PurePosixPath(stack).parent) if stack else None


def check_data(
    spec: ClusterSpec, containers: Containers, data: PurePosixPath, cluster: PurePosixPath, step: Step
) -> None:
    """Refuse volumes of stopped containers with data of another major version or another cluster.

    The first 8 bytes of the control file are the system identifier (pg_control.h). A node without that file is left to
    its script, which refuses to start it.

    Raises:
        Refused: names the volume.
    """
    for node in spec.nodes:
        found = containers.inspect(node.name)
        if not found or found["State"]["Running"]:
            continue
        relocate_data(spec, containers, node.name, data, step)
        ours = (containers.files.read(node.name, cluster / "system_identifier") or b"").decode(errors="replace").strip()
        control = containers.files.read(node.name, data / "global" / "pg_control") or b""
        system = int.from_bytes(control[:8], sys.byteorder) if len(control) >= 8 else 0
        if ours and system and str(system) != ours:
            volume = node.volume or f"{spec.name}_{node.name}"
            raise Refused(
                f"the volume {volume} belongs to another cluster (system identifier {system}, not {ours})",
                hint=f"save what you need from it, then: docker compose -p {spec.name} down; "
                f"docker rm --force {spec.name}-keeper; docker volume rm {volume}",
            )


def explain_error(error: HaopError, images: Sequence[str]) -> HaopError:
    """Return an error of `docker compose` with a clearer message and a hint, if its cause is known.

    `images` are the missing images.
    """
    from haop.clients.docker.engine import address_pool_hint  # noqa: PLC0415 - imports Docker's library, which is slow

    if hint := address_pool_hint(error.output):
        return HaopError(f"Docker has no addresses left for a network: {error.reason}", hint=hint)
    return _explain_by_text(error, images)


def _explain_by_text(error: HaopError, images: Sequence[str]) -> HaopError:
    text = error.output
    if not images:
        return error if "no space left" not in text.lower() else HaopError(f"No space left on device: {error.message}")
    reason, wanted = error.reason, " or ".join(images)
    if any(word in text for word in ("manifest unknown", "pull access denied", "repository does not exist")):
        return Refused(f"no image {wanted}: {reason}", hint="correct the image in haop.toml, or log in: docker login")
    if any(word in text for word in ("No such image", "failed to resolve reference", "Client.Timeout", "dial tcp")):
        hint = f"check the connection to the registry: docker pull {images[0] if images else ''}"
        return PullFailed(f"cannot pull the image {wanted}: {reason}", hint=hint)
    if "no space left on device" in text.lower():
        return HaopError(f"No space left on device: {reason}", hint="see what uses the space: docker system df")
    if "incorrect label" in text:
        return Refused(
            f"the network exists and does not belong to this cluster: {reason}",
            hint="rename the cluster in haop.toml, or remove the network",
        )
    return error


def pull_missing(containers: Containers, image: str, step: Step, platform: str | None = None) -> None:
    """Pull an image that this machine lacks.

    Raises:
        Refused: it cannot be pulled.
    """
    from haop.clients.docker.compose import pull  # noqa: PLC0415 - imports Docker's library, which is slow

    if not containers.has_image(image):
        with step(f"pull {image}") as report:
            try:
                pull(image, None, report, platform)
            except HaopError as error:
                reason, hint = error.reason, f"try it: docker pull {image}"
                raise PullFailed(f"cannot pull the image {image}: {reason}", hint=hint) from error


def _check_running_port(containers: Containers, name: str, port: int) -> bool:
    """Refuse if a service runs on another port. Returns whether it runs on this one."""
    found = containers.inspect(name)
    bindings = (found["HostConfig"]["PortBindings"] or {}) if found and found["State"]["Running"] else {}
    bound = [each["HostPort"] for ports in bindings.values() for each in ports or []]
    if bound and str(port) not in bound:
        raise Refused(
            f"{name} runs on port {', '.join(bound)}; haop.toml says {port}",
            hint=f"set the port back to {', '.join(bound)}, run haop down, then change it",
        )
    return bool(bound)


def _check_free_port(containers: Containers, name: str, port: int) -> None:
    """Refuse a port that another container publishes or a process listens on."""
    from haop.clients.docker import listing  # noqa: PLC0415 - imports Docker's library, which is slow

    listed = (c for c in containers.client.containers() if any(p.get("PublicPort") == port for p in c["Ports"] or ()))
    others = listing.running(containers.client, listed)
    holder = f"the container {others[0]['Names'][0].lstrip('/')}" if others else None
    if holder := holder or processes.port_holder(port):
        raise Refused(
            f"port {port} of {name} is in use by {holder}", hint=f"stop it, or give {name} another port in haop.toml"
        )


def _accepts_settings(spec: ClusterSpec, containers: Containers, settings: str) -> bool:
    """Return whether a running node with the desired image accepts the PostgreSQL settings.

    This spares `check_settings` and its container.
    """
    image = containers.image_id(node_image(spec))
    for node in spec.nodes:
        found = containers.inspect(node.name)
        if found and found["State"]["Status"] == "running" and found["Image"] == image:
            with suppress(HaopError):  # `check_settings` finds the reason
                containers.execute(node.name, "sh", "-ec", _TRY_SETTINGS, variables={"HAOP_SETTINGS": settings})
                return True
    return False


def check_settings(containers: Containers, image: str, settings: str) -> None:
    """Check the settings with PostgreSQL itself before they are written, if its image is on this machine.

    Raises:
        Refused: PostgreSQL rejects them.
    """
    path = PurePosixPath("/tmp/postgresql.conf")  # noqa: S108 - in a temporary container
    argv = ["postgres", "-C", "wal_level", "-c", f"config_file={path}", "-D", "/"]
    if problem := containers.failure_output(image, argv, path, settings):
        raise rejected_settings(problem, str(path))


def start_failure(
    spec: ClusterSpec, containers: Containers, settings: str, secrets: Mapping[PurePosixPath, str]
) -> str | None:
    """Return why a server does not start in a container like a node's; None also if the machine lacks the image."""
    from haop.clients.docker import trial_container  # noqa: PLC0415 - imports Docker's library, which is slow

    script = trial_start.script(f"/usr/lib/postgresql/{spec.postgres}/bin" if spec.hosts else None, settings, secrets)
    output = trial_container.failure_output(containers, spec, script, trial_start.SECONDS)
    return None if output is None else trial_start.reason(output)


def check_image(spec: ClusterSpec, containers: Containers, built: str | None = None) -> None:
    """Refuse an image whose PostgreSQL has another major version than `haop.toml`, if the image is on that machine.

    Args:
        spec: the cluster.
        containers: the containers of the machine.
        built: an image that was built from the nodes' image, to check in its place.

    Raises:
        Refused: names both versions.
    """
    image = built or node_image(spec)
    if f"PG_MAJOR={spec.postgres}" in containers.image_environment(image):
        return
    # Patroni runs the programs in the folder of the version, and an image may have several; node.sh uses PATH.
    folder = f"/usr/lib/postgresql/{spec.postgres}/bin:" if spec.hosts else ""
    _, output = containers.run_once(image, ["sh", "-c", f'PATH="{folder}$PATH" postgres --version']) or (0, "")
    if (found := re.search(r"\(PostgreSQL\) (\d+)", output)) and int(found[1]) != spec.postgres:
        raise OtherVersion(
            f"the image {node_image(spec)} has PostgreSQL {found[1]}; haop.toml says postgres = {spec.postgres}",
            hint=Hint(
                f"if the cluster is new or was created with this image: haop down, set postgres = {found[1]} in "
                f"haop.toml, haop up (its data are kept); otherwise choose an image of PostgreSQL {spec.postgres}",
                "up",
            ),
            found=int(found[1]),
        )


def check_base(spec: ClusterSpec, containers: Containers) -> None:
    """Refuse an image to which Patroni cannot be added, if the image is on that machine.

    Raises:
        Refused: the image is not based on Debian (Alpine, for example), or `obstacle` gives a reason.
    """
    image, folder = node_image(spec), f"/usr/lib/postgresql/{spec.postgres}/bin"
    if not (done := containers.run_once(image, ["sh", "-c", f"command -v apt-get && test -d {folder} && {_BASE}"])):
        return
    foreign = f"that needs apt-get and PostgreSQL in {folder}, which Alpine images do not have"
    if reason := foreign if done[0] else obstacle(done[1]):
        raise Refused(
            f"Patroni cannot be added to the image {image}: {reason}",
            hint=f"set image under [compose] to one made from Debian 12 or newer, such as postgres:{spec.postgres}",
        )


def obstacle(output: str) -> str | None:
    """Return why Patroni cannot run in a Debian or Ubuntu image, given the output of `_BASE`; None if it can."""
    found = dict(line.partition("=")[::2] for line in output.splitlines())
    if python := re.fullmatch(r"Python (\d+)\.(\d+).*", found["python"]):
        if (int(python[1]), int(python[2])) < _PYTHON:
            return f"that needs Python 3.11 or newer, and it has {python[0]}"
    elif (release := re.match(r"\d+", found["release"])) and int(release[0]) < _WITH_PYTHON.get(found["system"], 0):
        return f"that needs Python 3.11 or newer, which {found['system'].title()} {found['release']} does not have"
    return None if found["user"] == "999" else f"its user postgres has the number {found['user']}, not 999"


def check_running(spec: ClusterSpec, containers: Containers) -> None:
    """Refuse a major version in `haop.toml` that does not fit the data directories of the running nodes.

    haop would not find their files.

    Raises:
        Refused: names the node.
    """
    wanted = PurePosixPath(image_layout(spec.postgres).data).parent
    for node in spec.nodes:
        if not (found := containers.inspect(node.name)) or not found["State"]["Running"]:
            continue
        data = dict(entry.partition("=")[::2] for entry in found["Config"]["Env"])["PGDATA"]
        _check_data_version(spec, containers, node.name, PurePosixPath(data))
        if PurePosixPath(data).parent != wanted:
            raise Refused(
                f"{node.name} runs with its data in {data}; with postgres = {spec.postgres} they are in {wanted}",
                hint="set postgres back, run haop down, then change it",
            )


def relocate_data(spec: ClusterSpec, containers: Containers, name: str, data: PurePosixPath, step: Step) -> None:
    """Move a stopped node's data directory to `data` within its volume; refuse data of another major version.

    The data are in another version's folder if the cluster was created while `postgres` did not match the image.

    Raises:
        Refused: names the volume.
    """
    if not (location := find_data(spec, containers, name, data)):
        return
    if _check_data_version(spec, containers, name, location) and location != data:
        from haop.clients.docker.helpers import run_isolated  # noqa: PLC0415 - imports Docker's library, which is slow

        with step(f"move the data of {name} from {location} to {data}, in the same volume") as report:
            for _ in run_isolated(
                containers,
                node_image(spec),
                ("sh", "-euc", _MOVE),
                report,
                folders={},
                volumes_from=name,
                environment={"FROM": str(location), "TO": str(data)},
                capabilities=("DAC_OVERRIDE", "FOWNER"),
            ):
                pass


def _check_data_version(spec: ClusterSpec, containers: Containers, name: str, data: PurePosixPath) -> bool:
    """Refuse a data directory of another major version. Returns whether it states its version."""
    version = (containers.files.read(name, data / "PG_VERSION") or b"").decode(errors="replace").strip()
    if version and version != str(spec.postgres):
        volume = spec.node(name).volume or f"{spec.name}_{name}"
        raise Refused(
            f"the volume {volume} has data of PostgreSQL {version}; haop.toml says {spec.postgres}",
            hint=f"set postgres = {version} in haop.toml again, with an image of that version"
            + upgrade_hint(version, spec.postgres),
        )
    return bool(version)


def find_data(spec: ClusterSpec, containers: Containers, name: str, data: PurePosixPath) -> PurePosixPath | None:
    """Return the data directory in a node's volume, in the folder of any version; None if the volume has none."""
    mount = PurePosixPath(image_layout(spec.postgres).mount)
    layouts = (image_layout(version, adopted=bool(spec.application.volumes)) for version in POSTGRES_VERSIONS)
    locations = dict.fromkeys((data, *(mount / PurePosixPath(each.data).relative_to(each.mount) for each in layouts)))
    return next(
        (location for location in locations if containers.files.size(name, location / "PG_VERSION") is not None), None
    )
