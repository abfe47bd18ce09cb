"""Works out the project that `haop restore machine` writes on this machine. Changes nothing."""

import os
import secrets
import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from haop.backup import default_folder, defaults
from haop.backup import folder as repository_folder
from haop.backup.config import Archive
from haop.backup.records import STORED_FILE
from haop.backup.repository import local_time
from haop.core.operations import init, other_machine
from haop.core.operations.other_machine import parse_spec
from haop.core.project import CONFIG, ENV, STACK, Edit, env_file, identity, loading, location, private_folder, toml_text
from haop.core.project.names import ID_KEY
from haop.core.runtimes.compose import applied_volume
from haop.core.state.record import DOT_HAOP
from haop.core.state.records.configuration import ADOPTION
from haop.errors import Refused
from haop.model.config.sections import IMAGE
from haop.model.config.spec import ClusterSpec
from haop.model.hint import Hint
from haop.restore.machine import application, machine, new_cluster
from haop.restore.machine.application import Application
from haop.restore.machine.records import STORE_RESTORE
from haop.restore.machine.secrets import plan_lines
from haop.restore.machine.stored import StoredProject
from haop.restore.request import MachineRequest

END_REHEARSAL = "take the rehearsal's application down, run haop down --volumes, and delete what it has restored"


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """A project that is yet to be written."""

    stored: StoredProject
    root: Path
    repository: Path
    files: Mapping[str, str] = field(repr=False)
    application: Application | None
    changes: Sequence[str]  # of the stored haop.toml
    snapshot: str = ""  # see `StoreRestore`
    doubts: Sequence[str] = ()

    @property
    def spec(self) -> ClusterSpec:
        return parse_spec(self.files[CONFIG])

    @property
    def stand_in(self) -> list[Path]:
        """The files that haop writes in place of the application's Compose files."""
        return [*map(Path, self.application.found.stand_in)] if self.application else []

    def lines(self) -> Iterator[str]:
        """Yield what the restore will do."""
        spec = self.spec
        yield f"restore {self.stored.target} into {self.root}, with its backups in {self.repository}"
        if repository_folder.has_backups(self.repository):
            yield f"the data come from the backups in {self.repository}, and only the configuration from the store"
        if self.stored.of_hosts:
            yield "this becomes a cluster on one machine, with the hosts' databases, roles, passwords, settings and CA"
            yield f"their whole {CONFIG} is kept as {STORED_FILE.named(CONFIG).in_project}"
        elif not self.stored.files:
            yield "this becomes a new cluster, with new passwords for haop's roles and the database's owner"
        if (self.root / CONFIG).exists():
            yield f"the store's {CONFIG} replaces the folder's, which is kept in {DOT_HAOP}"
        if self.application:
            found, service = self.application.found, self.application.lost.name
            file = os.path.relpath(found.project.files[0], found.project.folder)
            if found.stand_in:
                yield f"this folder has no Compose file, so haop writes a {file} with only the database"
            if not spec.container:
                yield f"write haop's override for {service} into the Compose files, as the adoption did"
            yield f"start the service {service} of {file}, but not the application; the data go into {found.volume}"
        if spec.container:
            yield f"if {spec.container} has data here already, they are moved into another volume"
        if application.folder_name(self.stored):
            yield from plan_lines(self.root)
        yield from self.changes


def summary(stored: StoredProject) -> Iterator[str]:
    """Yield what the store has."""
    content, spec = stored.lineage.repository, stored.spec
    if stored.of_hosts:
        yield f"found backups of PostgreSQL {content.postgres or '?'}, with the configuration of a cluster over hosts"
    elif not spec:
        yield f"found backups of PostgreSQL {content.postgres or '?'}, without a configuration"
    else:
        kind = f"which protects {spec.container}" if spec.container else f"a cluster of {len(spec.nodes)} nodes"
        yield f"found {spec.name}, {kind}: PostgreSQL {spec.postgres}, database {spec.database}"
    yield f"backup history {stored.lineage}"
    yield f"backups: {len(content.backups)}, the newest of {local_time(max(each.at for each in content.backups))}"
    yield from (f"can be restored: {period}" for period in content.ranges)


def project_folder(stored: StoredProject, start: Path, *, has_files: bool = False) -> Path:
    """Return the project's folder: a subfolder, if `start` is an application's or has other projects' files."""
    name = stored.spec.name if stored.spec else new_cluster.name(stored)
    if identity.read_cluster_name(start) == name or STORE_RESTORE.exists(start / DOT_HAOP):
        return start
    if (start / CONFIG).exists():
        raise _taken_error(start)
    if inner := application.folder_name(stored):
        return start / inner
    others = [each for each in start.iterdir() if each.suffix != ENV and each.name != "lost+found"]
    return start / name if others or has_files else start


def make(
    stored: StoredProject,
    start: Path,
    root: Path,
    request: MachineRequest,
    *,
    awaits_files: bool = False,
    has_files: bool = False,
) -> Plan:
    """Return the plan for a new project in `root`; relative paths count from `start`.

    With `awaits_files` the application's Compose files are yet to be restored, so the plan is only a first check.
    With `has_files` they are restored, maybe into the adopted volume, which the caller then checks.

    Raises:
        Refused: this machine has the project or its data already, or lacks something that the project needs.
    """
    _require_free(root, is_stored=bool(stored.files))
    if request.postgres and stored.lineage.repository.postgres not in {None, request.postgres}:
        problem = f"--postgres: these are backups of PostgreSQL {stored.lineage.repository.postgres}"
        raise Refused(problem, hint="leave that option out")
    files = {name: stored.text(name) for name in stored.files if name != ADOPTION.in_project}
    files = files or new_cluster.project_files(stored, root, request.postgres)
    spec = parse_spec(files[CONFIG])
    if spec.deployment.in_containers:
        _require_unused_name(spec.name)
    repository, changes = _repository(request.backup, spec, start, root)
    for edit in (*stored.access.edits, *image_edits(spec, request.image)):
        files[edit.file] = edit.change(files[edit.file])
    if ID_KEY in env_file.values(files[ENV]):  # it names the state on one machine, and the old one may return
        files[ENV] = env_file.with_values(files[ENV], {ID_KEY: secrets.token_hex(8)})
    if has_files and defaults.are_files_undecided(spec):
        files[CONFIG] = toml_text.with_table(files[CONFIG], Archive.name, {"files": True})
    found = None if awaits_files else application.plan(stored, files[CONFIG], root, request.image)
    config = repository_edit(repository).change(found.config if found else files[CONFIG])
    files[CONFIG], adapted = machine.adapted(config, root)
    init.check_config(files[CONFIG])
    if not (awaits_files or has_files):
        other_machine.require_empty_volume(parse_spec(files[CONFIG]))
    return Plan(
        stored=stored, root=root, repository=repository, files=files, application=found, changes=(*changes, *adapted)
    )


def image_edits(spec: ClusterSpec, image: str | None) -> list[Edit]:
    """Return the edit that gives a cluster's nodes the image of `--image`, if that was given."""
    if image is not None and not IMAGE.fullmatch(image):
        raise Refused(f"--image: {image!r} is not the name of an image", hint=f"for example: postgres:{spec.postgres}")
    if image and not spec.deployment.in_containers:
        raise Refused("--image: this cluster runs as processes", hint="leave that option out")
    edit = Edit(CONFIG, partial(toml_text.with_key, table="compose", key="image", value=image))
    return [edit] if image and not spec.container else []


def rehearsal_edit(*, is_rehearsal: bool) -> Edit:
    """Return the edit that says whether the project is a rehearsal, or production."""
    return Edit(CONFIG, partial(toml_text.with_key, table="cluster", key="rehearsal", value=is_rehearsal or None))


def repository_edit(repository: Path) -> Edit:
    """Return the edit that names the folder for backups. The store has a second copy, so any disk will do."""
    values = {"repository": str(repository), "accept_same_disk": True}
    return Edit(CONFIG, partial(toml_text.with_table, table=Archive.name, values=values))


def _repository(given: str | None, spec: ClusterSpec, start: Path, root: Path) -> tuple[Path, list[str]]:
    """Return the folder for backups: the given one, else the lost machine's, else a new one; and any remark."""
    is_beside_compose = root.parent == start and bool(
        (spec.container and spec.container.project) or spec.application.service
    )
    if given is not None:
        folder = repository_folder.check_new(start, given, root, may_have_backups=True)
        if is_beside_compose and folder.is_relative_to(start) and not repository_folder.has_backups(folder):
            message = f"--backup: {folder} is in the Compose folder: a build could copy all data into an image"
            raise Refused(message, hint="choose a folder outside of it, or leave that option out")
        return folder, []
    archive, remarks = spec.sidecars.get(Archive.name), []
    default = default_folder.preferred(spec.name, [start] if is_beside_compose else [root])
    candidates = [*([default_folder.unused(default)] if default else []), start.parent / f"{spec.name}-backups"]
    if isinstance(archive, Archive) and os.path.isdir((former := Path(archive.repository)).parent):  # noqa: PTH112 - it never raises
        candidates.insert(0, former)
        if other_machine.has_files(former):
            remarks.append(
                f"{former} has files; only if that is the lost machine's own disk, and no rehearsal's folder, it has "
                f"the last seconds too: --backup {shlex.quote(str(former))}"
            )
    if is_beside_compose:
        # The application's Compose files are restored there.
        candidates = [candidate for candidate in candidates if not candidate.is_relative_to(start)]
    for candidate in candidates:
        with suppress(Refused):
            if not other_machine.has_files(folder := repository_folder.check_new(start, str(candidate), root)):
                return folder, remarks
    raise Refused("the restore needs a folder for backups", hint="name an empty one: --backup DIR")


def _require_free(root: Path, *, is_stored: bool) -> None:
    """Refuse a folder with a whole project. A checkout, which lacks `.env` and `.haop`, gets the stored files."""
    if os.path.lexists(root) and not root.is_dir():
        raise Refused(f"{root} is a file", hint="move it away, or restore in another folder")
    if not os.access(root if root.exists() else root.parent, os.W_OK | os.X_OK):
        raise Refused(f"cannot write to {root}", hint="restore in a folder that is yours")
    is_checkout = is_stored and (root / CONFIG).exists()
    names = (ENV, DOT_HAOP) if is_checkout else (ENV, DOT_HAOP, CONFIG, STACK)
    is_half_written = STORE_RESTORE.exists(root / DOT_HAOP) and not (root / ENV).exists()
    lost = private_folder.NAMES if private_folder.is_missing(root) else ()  # in a copy of the lost machine's folder
    if any(os.path.lexists(root / name) for name in names if name not in lost) and not is_half_written:
        raise _taken_error(root)
    location.require_trusted_destination(root)


def _taken_error(root: Path) -> Refused:
    if (project := loading.peek(root)) and project.spec.rehearsal:
        hint = Hint(
            f"to go on with its data: haop restore machine --production; to restore anew, first {END_REHEARSAL}",
            "restore",
        )
        return Refused(f"{root} has an earlier restore, which is a rehearsal", hint=hint)
    hint = Hint(
        "to restore with its own files: haop restore cluster --latest; "
        f"to restore with the store's files, move that folder out of {root.parent}, where a build could copy it",
        "restore",
    )
    return Refused(f"{root} is a project already", hint=hint)


def _require_unused_name(name: str) -> None:
    if name in applied_volume.clusters():
        raise Refused(
            f"this machine has {name} already",
            hint="for a rehearsal beside it, run in the folder that haop list shows: haop copy FOLDER --offsite; "
            f"if it is a rehearsal, {END_REHEARSAL}",
        )
