"""Reads the snapshot that a lost machine would get, and compares it with the containers that Docker runs."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from haop.application import path_origins, yaml_nodes
from haop.application.data_directory import patterns_in
from haop.application.data_mounts import SERVICE, is_anonymous
from haop.application.declared import anonymous_name
from haop.application.mount_limits import is_in
from haop.application.mount_names import excluded_in, is_excluded
from haop.application.omissions import Omission
from haop.backup.files import choice
from haop.backup.files.layout import Layout
from haop.backup.files.manifest import CONFIGURATION, Manifest, outermost, snapshot_path
from haop.backup.files.protocol import REPAIRED, STAGING
from haop.backup.files.records import Selection
from haop.backup.files.task import Task
from haop.clients.docker import file_workers, volumes
from haop.core.state.record import converted
from haop.guard import config as guard
from haop.model.text import abridged_list, counted
from haop.restore.drill import files_worker
from haop.restore.drill.files_worker import Compare, Compared, Paths, Read
from haop.restore.drill.scratch import Needs, Scratch
from haop.restore.machine.emptied_mounts import StoredFiles
from haop.system import package

Listed = Mapping[str, Any]  # a container, as Docker lists it

_COMPOSE_FILES, _ENV_FILES = (f"com.docker.compose.project.{each}" for each in ("config_files", "environment_file"))
_SOCKET_FOLDERS = ("/run/postgresql", "/var/run/postgresql")
_WITHOUT_LOSS = {
    Omission.SYSTEM_PATH,
    Omission.DATABASE_DATA,
    Omission.BACKUPS,
    Omission.HAOP_FILES,
    Omission.IN_MEMORY,
}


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
    manifest, snapshot, exclude = stored.manifest, stored.chosen.snapshot, task.archive.exclude
    selection = task.latest(task.status.read())  # only for the paths that haop must not read, and the mounts' names
    running = [each for each in task.containers() if each["State"] == "running"]
    uncovered = [*uncovered_mounts(running, manifest, selection, exclude)]
    others = {f"/others/{number}": each for number, each in enumerate(uncovered) if _exists(scratch, each.location)}
    present = [each for each in outermost(manifest.mounts) if _exists(scratch, each.location)]
    compose_files = {
        name: path
        for name, path in compose_paths(running, manifest).items()
        if not any(is_in(path, snapshot_path(each)) for each in selection.closed) and _exists(scratch, name)
    }  # haop's own come back with its project; and a container may name a file that was deleted on purpose
    job = Compare(
        snapshot=snapshot.id,
        began=snapshot.began,
        mounts=tuple(each.path for each in manifest.mounts if any(is_in(each.path, top.path) for top in present)),
        skipped=(*map(snapshot_path, selection.private), *(f"{each.path}/{STAGING}" for each in present)),
        excluded=tuple(
            (each.path, pattern)
            for each in manifest.mounts
            for pattern in (*excluded_in(each.name, exclude), *patterns_in(each.location, selection.private_prefixes))
        ),
        in_use=manifest.database_paths,
        compose_files=tuple(compose_files.values()),
        others=tuple(others),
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
        *other_deployment(running, manifest, compose_files, found.compose_files),
    ]
    reported = {each.name for each in uncovered}
    lacks = [*_lacks(found, manifest, running, exclude, reported)]
    if found.newer.count:
        lacks.insert(0, f"what was written since {choice.moment(snapshot.began)}: {_named(found.newer, manifest)}")
    return Outcome(problems=tuple(problems), lacks=tuple(lacks), files=found.files, sampled=found.sampled)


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
            name = _name(source, mount["Destination"], service, layout)
            is_private = any(is_in(location, each) for each in selection.private)
            is_stored = not is_private and any(is_in(location, each.location) for each in manifest.mounts)
            has_no_files = (
                mount["Destination"] in _SOCKET_FOLDERS
                or (service == manifest.database and layout.limits.has_data(location))
                or (layout.limits.why_not(location) in _WITHOUT_LOSS and name not in manifest.left_out)
            )
            if not (is_stored or has_no_files or is_excluded(name, exclude) or location in seen):
                seen.add(location)
                yield Uncovered(location=location, name=name, service=service)


def _name(source: str, target: str, service: str, layout: Layout) -> str:
    if is_anonymous(source):
        return anonymous_name(target, service)
    own = (each for each in layout.declared.mounts if each.source and (each.service, each.target) == (service, target))
    if name := next((each.name for each in own if layout.site.locate(each.volume or each.source) == source), None):
        return name
    if is_in(source, layout.project.folder):
        return path_origins.relative(source, layout.project.folder)
    return source.removeprefix(f"{layout.project.name}_")


def changed_since(earlier: Manifest, containers: Sequence[Listed]) -> list[Listed]:
    """Return the containers whose image or configuration is not that of a snapshot, as far as the snapshot tells."""

    def is_same(container: Listed) -> bool:
        service = container["Labels"][SERVICE]
        image, configuration = earlier.images.get(service), container["Labels"].get(CONFIGURATION, "")
        has_same_keys = earlier.configurations.get(service, configuration) == configuration
        return bool(image and image.id == container["ImageID"] and has_same_keys)

    return [each for each in containers if not is_same(each)]


def other_deployment(
    running: Sequence[Listed], manifest: Manifest, paths: Mapping[str, str], texts: Mapping[str, str]
) -> Iterator[str]:
    """Yield how the snapshot's Compose files and images differ from those that run. Pure.

    `paths` are those of `compose_paths`, and `texts` has the snapshot's file at each of them.
    """
    for container in changed_since(manifest, running):
        service = container["Labels"][SERVICE]
        if not (image := manifest.images.get(service)):
            yield f"the snapshot is from before the service {service} was deployed"
        elif image.id != container["ImageID"]:
            yield f"{service} runs another image than the snapshot names: a lost machine would get the earlier one"
        else:
            yield f"{service} runs with other Compose files or variables than the snapshot has"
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
    labels = max(running, key=lambda each: each["Created"])["Labels"] if running else {}
    files = [each for key in (_COMPOSE_FILES, _ENV_FILES) for each in labels.get(key, "").split(",") if each]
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


def _lacks(
    found: Compared, manifest: Manifest, running: Sequence[Listed], exclude: Sequence[str], reported: set[str]
) -> Iterator[str]:
    if exclude:
        yield f"what is excluded: {', '.join(exclude)}"
    if names := [each for each in manifest.left_out if each not in {*exclude, *reported}]:
        yield f"what haop cannot back up: {', '.join(names)}"
    deployed_at = max((each["Created"] for each in running), default=0)
    for path, at in found.edited_at.items():
        if at > deployed_at + 1:  # Docker lists whole seconds
            yield f"the {path.rpartition('/')[2]} of the last deployment: the snapshot has a later edit"
    used = (manifest.images.get(each["Labels"][SERVICE]) for each in running)
    if names := sorted({each.name for each in used if each and not each.published}):
        yield f"the images that no registry has, and that must be built again: {', '.join(names)}"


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
