"""Checks for `haop adopt --undo` that the service without the override can find the data and run on them."""

from collections.abc import Mapping
from pathlib import Path, PurePosixPath
from typing import Any

from haop.application import compose_project, without_override
from haop.application.adoption_record import AdoptedVolume, AdoptionRecord, Mount
from haop.application.override import Override
from haop.clients.docker import temporary
from haop.clients.docker.containers import Containers
from haop.clients.docker.engine import translate_errors
from haop.clients.docker.volumes import exists
from haop.core.cluster import Cluster
from haop.core.runtimes.compose.preflight import pull_missing
from haop.errors import CommandFailed, Refused
from haop.model.config.sections import image_layout
from haop.model.config.spec import node_image
from haop.model.hint import Hint
from haop.system.progress import Progress

_REJECTED = 1  # the exit code of postgres; it is 2 for a file of settings that is missing


def undo_destination(
    cluster: Cluster, record: AdoptionRecord, adopted: str, progress: Progress
) -> AdoptedVolume | None:
    """Return the volume and path at which the service expects the cluster's data after `haop adopt --undo`.

    Returns None if the original path applies: the service's image still has the major version `adopted`, and either a
    dump has left the old data there, or the cluster has the same version and C library. It pulls or builds the
    service's image, if need be.

    Raises:
        Refused: the service would not start, or on an empty database; the hint says what to write.
    """
    assert record.override
    spec, override, containers = cluster.project.spec, record.override, cluster.runtime.containers("db1")
    present = str(spec.postgres)
    try:
        service = without_override.service(override, cluster.project.dot_haop)
        image = service.get("image") or f"{override.project.name}-{override.service}"
        if "build" not in service:
            pull_missing(containers, image, progress.step, service.get("platform"))
        elif _variables(containers, image).get("PG_MAJOR") != present:
            with (
                progress.step(f"build {override.service}"),
                without_override.user_project(override, cluster.project.dot_haop) as user_project,
            ):
                compose_project.build(user_project, override.service)
    except CommandFailed as error:
        hint = _then_undo("remove the cause")
        raise Refused(
            f"{override.service} would not start without haop's override: {error.message}", hint=hint
        ) from error
    version = _variables(containers, image).get("PG_MAJOR")
    has_other_libc = _has_other_libc(containers, image, node_image(spec))  # also after a minor upgrade
    if version == adopted and (record.dump or (adopted == present and not has_other_libc)):
        _require_mount(override, service, record.taken)
        return None
    if "db1" not in spec.application.volumes:
        hint = Hint("give db1 its volume in haop.toml again, then: haop up", "up")
        raise Refused("db1 no longer has a volume that outlasts the cluster", hint=hint)
    data_volume = data_volume_of(containers, image, service, spec.postgres)
    if version != present:
        problem = f"has PostgreSQL {version or 'of an unknown version'}, but the cluster's data are of {present}"
    elif not data_volume or data_volume.volume != spec.application.volumes["db1"]:
        problem = f"would not find the cluster's data, which are in {spec.application.volumes['db1']}"
    elif PurePosixPath(data_volume.before).is_relative_to(data_volume.after):
        problem = "has the folder of db1 as its PGDATA"
    elif has_other_libc:
        problem = "has another C library than the nodes, so its indexes of text would be wrong"
    else:
        _require_valid_command(containers, image, service, data_volume)
        return data_volume
    raise Refused(
        f"in your Compose files, {override.service} {problem}", hint=_compose_edit_hint(cluster, record, service)
    )


def _variables(containers: Containers, image: str) -> dict[str, str]:
    return dict(entry.partition("=")[::2] for entry in containers.image_environment(image))


def _has_other_libc(containers: Containers, image: str, nodes_image: str) -> bool:
    if containers.image_id(nodes_image) in {None, containers.image_id(image)}:
        return False
    return _has_musl(containers, image) != _has_musl(containers, nodes_image)


def _has_musl(containers: Containers, image: str) -> bool:
    code, _ = containers.run_once(image, ["sh", "-c", "ldd /bin/sh 2>&1 | grep -q musl"]) or (1, "")
    return code == 0


def data_volume_of(containers: Containers, image: str, service: Mapping[str, Any], major: int) -> AdoptedVolume | None:
    """Return the volume and path of the service's PGDATA; None if no mount contains it."""
    data = service.get("environment", {}).get("PGDATA") or _variables(containers, image).get("PGDATA", "")
    mounts = [Mount(mount.get("source", ""), str(PurePosixPath(mount["target"]))) for mount in service["volumes"]]
    of_image = Mount("", image_layout(major).mount)  # Docker puts an empty volume there, unless the service has one
    return AdoptedVolume.of([*mounts, of_image], data, major)


def _require_mount(override: Override, service: Mapping[str, Any], data_volume: AdoptedVolume) -> None:
    """Refuse a service that does not mount the adopted volume.

    With another volume, as after a rename of the project, the single container would create an empty database.
    """
    if not compose_project.mounts_of_volume(service, data_volume.volume):
        hint = f"mount it at {data_volume.mount}"
        if not data_volume.volume.startswith("/"):
            keys = f"name: {data_volume.volume} and external: true"
            hint += f"; if the folder was renamed, give the volume {keys} under the top-level key volumes"
        raise Refused(f"in your Compose files, {override.service} does not mount {data_volume.volume}", hint=hint)


def _require_valid_command(
    containers: Containers, image: str, service: Mapping[str, Any], data_volume: AdoptedVolume
) -> None:
    """Refuse if the image's PostgreSQL rejects an option of the service's command, or a file that an option names."""
    options = [*(service.get("command") or ())]
    if options and Path(options[0]).name == "postgres":
        del options[0]
    if not (options and options[0].startswith("-")):
        return
    client = containers.client
    binds = [
        f"{mount['source']}:{mount['target']}:ro"
        for mount in service["volumes"]
        if (source := mount.get("source", data_volume.volume)) != data_volume.volume
        and (Path(source).is_file() or exists(client, source))
    ]
    argv = ["postgres", "-C", "port", "-D", "/", "-c", "config_file=/dev/null", *options]
    trial = temporary.container(client, image, argv, {"binds": binds}, user="postgres")
    with translate_errors(f"check the settings with {image}"), trial as created:
        code, output = temporary.run(client, created)
    if code == _REJECTED and "could not open" not in output:  # a file that only Compose provides
        hint = _then_undo("remove that from the service's command, or from the file that it names")
        raise Refused(f"{image} rejects the service's settings: {' / '.join(output.splitlines()[-3:])}", hint=hint)


def _compose_edit_hint(cluster: Cluster, record: AdoptionRecord, service: Mapping[str, Any]) -> str:
    spec = cluster.project.spec
    volume, mount, image = spec.application.volumes["db1"], image_layout(spec.postgres).mount, node_image(spec)
    steps = []
    if "build" in service:
        steps.append(f"base its Dockerfile on PostgreSQL {spec.postgres}, as with FROM {image}")
    elif service.get("image") != image:
        steps.append(f"outside haop's override, write image: {image}")
    targets = [each["target"] for each in compose_project.mounts_of_volume(service, volume)]
    if not targets and not volume.startswith("/"):
        steps.append(f"under the top-level key volumes, give its volume name: {volume} and external: true")
    if mount not in targets:
        # A Compose file knows a volume by its key, and not by Docker's name.
        steps.append(f"mount {volume if volume.startswith('/') else 'its volume'} at {mount}")
    if "PGDATA" in service.get("environment", {}):
        steps.append("remove PGDATA")
    if not steps:
        steps.append(f"use an image of PostgreSQL {spec.postgres}, and mount nothing else below {mount}")
    if record.dump:
        steps.append(
            f"or return to PostgreSQL {record.dump.version}, and add --accept-loss to give up the later writes"
        )
    return _then_undo("; ".join(steps))


def _then_undo(steps: str) -> Hint:
    return Hint(f"{steps}; then, before any docker compose up: haop adopt --undo", "adopt")
