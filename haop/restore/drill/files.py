"""Reads the snapshot that a lost machine would get, and compares it with the containers that Docker runs."""

import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from haop.application import docker_record, path_origins, shell_variables, yaml_nodes
from haop.application.data_directory import patterns_in
from haop.application.data_mounts import SERVICE, anonymous_volume_name
from haop.application.mount_names import excluded_in, image_name, is_anonymous, is_excluded
from haop.application.nesting import is_in
from haop.application.recreation import Renaming
from haop.application.stack import ObservedStack
from haop.backup.files import choice
from haop.backup.files.dumps import loading
from haop.backup.files.layout import Layout
from haop.backup.files.manifest import ROOT, Manifest, outermost, snapshot_path
from haop.backup.files.protocol import REPAIRED, STAGING
from haop.backup.files.records import Selection
from haop.backup.files.task import Task
from haop.clients.docker import file_workers, volumes
from haop.core.state.record import converted
from haop.errors import HaopError
from haop.guard import config as guard
from haop.model.text import abridged_list, counted
from haop.restore.drill import files_worker
from haop.restore.drill.files_worker import Compare, Compared, Paths, Read
from haop.restore.drill.scratch import Needs, NoRoom, Report, Scratch
from haop.restore.machine.emptied_mounts import StoredFiles
from haop.system import package

Listed = Mapping[str, Any]  # a container, as Docker lists it

_COMPOSE_FILES, _ENV_FILES = (f"com.docker.compose.project.{each}" for each in ("config_files", "environment_file"))
_SOCKET_FOLDERS = ("/run/postgresql", "/var/run/postgresql")
# A new machine has these itself, or its user brings them. The drill has its own list, to test the selection's.
_OF_ANY_MACHINE = re.compile(
    r"""/(tmp|var/tmp|var/log|var/lib|var/cache|var|home|opt|etc|usr|usr/local|etc/ssl|etc/ssl/certs)?
    |/(bin|boot|dev|lib|lib32|lib64|proc|run|sbin|snap|sys|usr/(?!local/)[^/]+
        |usr/local/(s?bin|lib|share/ca-certificates)
        |var/run|var/log/journal|var/spool/cron|var/lib/(apt|containerd|containers|docker(?!/volumes/.)|dpkg|rpm|systemd)
        |etc/(apt|ca-certificates|cron[^/]*|docker|fstab|g?shadow|group|host[^/]*|localtime|[^/]*-release|machine-id
            |mtab|nsswitch\.conf|pam\.d|passwd|pki|profile[^/]*|resolv\.conf|security|ssh|ssl/certs/ca-[^/]*|sudoers[^/]*
            |systemd|timezone|udev)
        |.*/\.(aws|docker|gitconfig|gnupg|kube|netrc|pgpass|ssh|config/(gcloud|gh|rclone|sops)|local/share/docker)
    )(/.*)?""",
    re.VERBOSE,
)
_LOAD_FACTOR = 3  # A loaded database takes up to so many times the bytes of its dump.


@dataclass(frozen=True, slots=True, kw_only=True)
class Uncovered:
    """A mount of a running container that lies in no mount of the snapshot."""

    location: str  # a path, or a volume
    name: str  # as `exclude` takes it
    service: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The result of the comparison."""

    problems: tuple[str, ...]
    lacks: tuple[str, ...]
    files: int
    sampled: int


def read(scratch: Scratch, stored: StoredFiles, reserve: int) -> Read:
    """Read all data of the snapshots as a stream. With a `reserve` of 0, restic keeps no cache."""
    return _run(scratch, stored, reserve, None, Read, mounts={})


def compare(scratch: Scratch, stored: StoredFiles, task: Task, reserve: int) -> Outcome:
    """Compare a snapshot with the running containers, and with the files that they have mounted."""
    assert scratch.docker
    manifest, snapshot, exclude = stored.manifest, stored.chosen.snapshot, task.archive.exclude
    selection = task.latest(task.status.read())  # only for the paths that haop must not read, and the mounts' names
    observed = task.stack.observe()
    running = [each for each in observed.containers if each["State"] == "running"]
    record = ObservedStack(running).record(scratch.docker)
    uncovered = [*uncovered_mounts(running, manifest, selection, exclude)]
    others = {f"/others/{number}": each for number, each in enumerate(uncovered) if _exists(scratch, each.location)}
    present = [each for each in outermost(manifest.mounts) if _exists(scratch, each.location)]
    compose_files = {
        name: path
        for name, path in compose_paths(running, manifest).items()
        if not any(is_in(path, snapshot_path(each)) for each in selection.closed) and _exists(scratch, name)
    }  # haop's own come back with its project; and a container may name a file that was deleted on purpose
    excluded = (
        (each.path, pattern)
        for each in manifest.mounts
        for pattern in (*excluded_in(each.name, exclude), *patterns_in(each.location, selection.private_prefixes))
    )
    job = Compare(
        snapshot=snapshot.id,
        began=snapshot.began,
        mounts=tuple(each.path for each in manifest.mounts if any(is_in(each.path, top.path) for top in present)),
        skipped=(*map(snapshot_path, selection.private), *(f"{each.path}/{STAGING}" for each in present)),
        excluded=(*excluded, *manifest.live_files),
        in_use=manifest.database_paths,
        compose_files=tuple(compose_files.values()),
        others=tuple(others),
        attachments=tuple(manifest.stored_images.values()),
    )
    sources = {each.location: each.path for each in present} | {each.location: at for at, each in others.items()}
    found = _run(scratch, stored, reserve, job, Compared, mounts=sources)
    problems = [
        *(f"the snapshot is incomplete: {each}" for each in manifest.problems),
        *([choice.DAMAGED] if REPAIRED in snapshot.tags else []),
        *(
            f"the snapshot lacks {each.name}, which {each.service} mounts; to do without it, add it to exclude "
            "under [backup]"
            for each in map(others.__getitem__, found.uncovered)
        ),
        *_file_problems(found, manifest),
        *docker_record.differences(manifest.docker, record),
        *missing_images([*observed.adopted, *running], manifest, found.attachments, exclude),
        *other_files(running, manifest, compose_files, found.compose_files),
    ]
    lacks = [f"what is excluded: {', '.join(exclude)}"] if exclude else []
    if found.newer.count:
        lacks.insert(0, f"what was written since {choice.moment(snapshot.began)}: {_named(found.newer, manifest)}")
    return Outcome(problems=tuple(problems), lacks=tuple(lacks), files=found.files, sampled=found.sampled)


def load_dumps(scratch: Scratch, stored: StoredFiles, room: int, report: Report) -> Iterator[str]:
    """Load each dump into a temporary server, and yield why one cannot be loaded.

    Raises:
        NoRoom: their files would take more than `room` bytes.
    """

    def go_on(progress: str) -> None:
        scratch.check()
        report(progress)

    manifest, same_place = stored.manifest, Renaming(project=stored.manifest.project["name"])
    for service in loading.within(manifest, ROOT):
        if manifest.dumps[service].bytes * _LOAD_FACTOR > room:
            raise NoRoom(f"Docker's disk lacks the room to load the dump of {service}")
        try:
            with loading.loaded(stored.repository, manifest, service, same_place, go_on, purpose="drill"):
                pass
        except HaopError as error:
            yield error.message


def missing_images(
    running: Sequence[Listed], manifest: Manifest, present: Collection[str], exclude: Sequence[str]
) -> Iterator[str]:
    """Yield a sentence for each running image that the store lacks, unless it is excluded. Pure."""
    for container in running:
        name = image_name(container["Labels"][SERVICE])
        if manifest.stored_images.get(container["ImageID"]) not in present and name not in exclude:
            yield f"the store lacks the {name}; to do without it, add that name to exclude under [backup]"


def uncovered_mounts(
    running: Sequence[Listed], manifest: Manifest, selection: Selection, exclude: Sequence[str]
) -> Iterator[Uncovered]:
    """Yield the containers' mounts that the snapshot lacks, and that the owner has not excluded. Pure."""
    layout, seen = Layout.of(selection), set[str]()
    assert layout
    for container in running:
        service = container["Labels"][SERVICE]
        for mount in (each for each in container["Mounts"] if each["Type"] in {"bind", "volume"}):
            source = mount.get("Name") or mount["Source"]
            location = layout.limits.bound.get(source, source)
            name = _name(mount, container, layout)
            is_private = any(is_in(location, each) for each in selection.private)
            is_stored = not is_private and any(is_in(location, each.location) for each in manifest.mounts)
            has_no_files = (
                mount["Destination"] in _SOCKET_FOLDERS
                or (service == manifest.database and layout.limits.has_data(location))
                or _OF_ANY_MACHINE.fullmatch(location)
                or (any(is_in(location, path) for path in selection.closed) and name not in manifest.left_out)
                or location.startswith(layout.limits.volume_prefixes)
            )
            if not (is_stored or has_no_files or is_excluded(name, exclude) or location in seen):
                seen.add(location)
                yield Uncovered(location=location, name=name, service=service)


def _name(mount: Listed, container: Listed, layout: Layout) -> str:
    source: str = mount.get("Name") or mount["Source"]
    target, service = mount["Destination"], container["Labels"][SERVICE]
    if is_anonymous(source):
        return anonymous_volume_name(mount, container)
    own = (each for each in layout.declared.mounts if each.source and (each.service, each.target) == (service, target))
    if name := next((each.name for each in own if layout.site.locate(each.volume or each.source) == source), None):
        return name
    if is_in(source, layout.project.folder):
        return path_origins.relative(source, layout.project.folder)
    return source.removeprefix(f"{layout.project.name}_")


def created_since(earlier: Manifest, containers: Sequence[Listed]) -> list[Listed]:
    """Return the containers that a snapshot has not recorded."""
    recorded = {details["Id"] for details in earlier.docker.containers}
    return [container for container in containers if container["Id"] not in recorded]


def other_files(
    running: Sequence[Listed], manifest: Manifest, paths: Mapping[str, str], texts: Mapping[str, str]
) -> Iterator[str]:
    """Yield why a restore could not use the snapshot's Compose files. Pure.

    `paths` are those of `compose_paths`, and `texts` has the snapshot's file at each of them.
    """
    stored = {name: texts[path] for name, path in paths.items() if path in texts}
    is_yaml = {name: name.endswith((".yml", ".yaml", ".json")) for name in stored}
    variables = shell_variables.find(
        (text for name, text in stored.items() if is_yaml[name]),
        (text for name, text in stored.items() if not is_yaml[name]),
        manifest.docker,
    )
    if variables.unknown:
        names = ", ".join(variables.unknown)
        yield f"the Compose files need {names}, which no file and no container has; set that in .env"
    if missing := [name for name, path in paths.items() if path not in texts]:
        yield f"the snapshot lacks the Compose files {', '.join(missing)}"
    for container in running:
        service, files = container["Labels"][SERVICE], container["Labels"].get(_COMPOSE_FILES, "").split(",")
        named = [name for each in files if (name := _declared_image(texts.get(paths.get(each, ""), ""), service))]
        used = manifest.images.get(service)
        if named and used and "$" not in named[-1] and _full_name(named[-1]) != _full_name(used.name):
            yield f"the snapshot's Compose files give {service} the image {named[-1]}, and it runs {used.name}"


def compose_paths(running: Sequence[Listed], manifest: Manifest) -> dict[str, str]:
    """Return the files with which the newest container was started, each with its path in the snapshot."""
    if not (running and manifest.has_compose_files):
        return {}
    labels = max(running, key=lambda each: each["Created"])["Labels"]
    listed = (labels.get(_COMPOSE_FILES, ""), labels.get(_ENV_FILES) or f"{manifest.project['folder']}/.env")
    files = [file for names in listed for file in names.split(",") if file]
    named, real = manifest.project["folder"], next((m.location for m in manifest.mounts if m.name == "."), None)
    return {
        each: snapshot_path(real + each.removeprefix(named) if real and is_in(each, named) else each) for each in files
    }


def _declared_image(text: str, service: str) -> str:
    try:
        node = yaml_nodes.parse(text)
        for key in (0, "services", service, "image"):
            node = node.entries()[key]
    except yaml_nodes.YamlError, KeyError:
        return ""
    return node.text


def _full_name(image: str) -> str:
    """Return an image's name in one spelling.

    >>> _full_name("docker.io/library/redis"), _full_name("localhost:5000/shop:2")
    ('redis:latest', 'localhost:5000/shop:2')
    """
    name = image.removeprefix("docker.io/").removeprefix("library/")
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"


def _file_problems(found: Compared, manifest: Manifest) -> Iterator[str]:
    if found.missing.count:
        yield f"the snapshot lacks files that are older than it: {_named(found.missing, manifest)}"
    if found.different.count:
        yield f"files have another content in the snapshot than in production: {_named(found.different, manifest)}"
    for mount in manifest.mounts:
        if mount.is_data and (count := found.emptied.get(mount.path)):
            yield f"{mount.name} is empty in production, and has {counted(count, 'file')} in the snapshot"


def _named(paths: Paths, manifest: Manifest) -> str:
    names = [(mount := manifest.mount_of(each)).name + each.removeprefix(mount.path) for each in paths.first]
    return abridged_list(names, paths.count)


def _exists(scratch: Scratch, location: str) -> bool:
    assert scratch.docker
    if location.startswith("/"):
        return file_workers.has_folder(scratch.docker, guard.image()["image"], location)
    return volumes.exists(scratch.docker.client, location)


def _run[T](
    scratch: Scratch,
    stored: StoredFiles,
    reserve: int,
    job: Compare | None,
    result: type[T],
    *,
    mounts: Mapping[str, str],
) -> T:
    assert scratch.docker
    needs = Needs(
        purpose="files",
        reserve=reserve,
        image=stored.repository.image(scratch.docker),
        capabilities=("CHOWN", "DAC_OVERRIDE", "FOWNER"),
        network=scratch.store_network,
        read_only=mounts,
    )
    with scratch.open(needs) as sandbox:
        request = json.dumps(
            {"job": job, "snapshot": stored.chosen.snapshot.id, "has_room": bool(reserve)}, default=asdict
        ).encode()
        scratch.put(sandbox, {package.ARCHIVE: package.archive(is_compressed=False), files_worker.JOB_FILE: request})
        variables = {
            "PYTHONPATH": f"{sandbox.shared}/{package.ARCHIVE}",
            "LC_ALL": "C.UTF-8",
            files_worker.STORE_VARIABLE: json.dumps(stored.repository.store, default=asdict),
        }
        printed = sandbox.run("python3", "-PB", "-m", files_worker.__name__, variables=variables)
    return converted(json.loads(printed), result)
