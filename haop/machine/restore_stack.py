"""Brings one stack without a project back on a new machine, with the steps of `haop.restore.machine`."""

import shlex
from collections.abc import Collection
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path

from haop.application import mount_limits
from haop.application.compose_project import ComposeProject
from haop.application.declared import ComposeLocation
from haop.application.mount_limits import OwnFiles
from haop.application.stack import Stack
from haop.backup.choice import Target
from haop.backup.files import choice, restore
from haop.backup.files.jobs import FileRepository
from haop.backup.files.manifest import Manifest
from haop.backup.files.protocol import REHEARSAL
from haop.backup.store.access import StoreAccess
from haop.clients.docker import other_project
from haop.core.state.record import Record
from haop.errors import HaopError, Refused
from haop.machine.records import Member, Step
from haop.machine.restore_plan import Progressed
from haop.restore.machine import compose_files, files, variables, version, whole_application
from haop.restore.machine.emptied_mounts import StoredFiles, refilled
from haop.restore.machine.files import FileRestore
from haop.restore.machine.records import STORE_RESTORE, StoreRestore
from haop.restore.outcome import Kind, RestoreOutcome
from haop.restore.preflight import Preflight
from haop.system.dialogue import Operator
from haop.system.progress import Progress

END_REHEARSAL = "take that rehearsal down with its volumes, and delete its folder; then repeat this command"


@dataclass(frozen=True, slots=True, kw_only=True)
class Restored:
    """The snapshot from which a stack has come back."""

    manifest: Manifest
    ended: float


RESTORED = Record("restored.json", Restored, about="What a restored stack's first snapshot compares.", secret=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """What the restore of the machine asks for one stack."""

    member: Member
    folder: str  # on this machine
    starts: bool
    time: datetime | None = None
    name: str | None = None  # of a restore point
    store_time: datetime | None = None
    shared: tuple[str, ...] = ()  # its places that other stacks use, too


def repository_of(member: Member, store_time: datetime | None = None) -> FileRepository:
    """Return a member's repository for a restore, which needs no record of this machine."""
    access = StoreAccess.from_variables(member.store)
    return FileRepository.in_store(f"haop-{member.name}", "restore", access.offsite, access.variables, store_time)


def choose(repository: FileRepository, member: Member, target: Target, progress: Progress) -> StoredFiles:
    """Choose the snapshot for a target. A lost machine that has returned may have written later ones."""
    listing = restore.list_snapshots(repository, target.time, progress)
    own = choice.of_cluster(listing.snapshots, member.id, None)
    if not (snapshots := [snapshot for snapshot in own if REHEARSAL not in snapshot.tags]):
        raise Refused(f"the store has no snapshot of {member.name}", hint="if objects were deleted: --store-as-of TIME")
    chosen = choice.without_database(snapshots, target)
    manifest = restore.read_manifest(repository, listing, chosen.snapshot, progress)
    return StoredFiles(repository, chosen, manifest, target == Target(), snapshots)


def run(request: Request, operator: Operator) -> RestoreOutcome:
    """Restore the files, the images, the dumps and the containers. It goes on if it is repeated."""
    member, checks = request.member, Preflight(Kind.STACK, operator)
    target, repository = Target(time=request.time, name=request.name), repository_of(member, request.store_time)
    if not Stack(ComposeProject(name=member.project, folder="", files=())).observe().containers:
        STORE_RESTORE.remove(member.records)  # The owner may have deleted what an earlier call has restored.
    begun = STORE_RESTORE.read_if_intact(member.records)
    stored = refilled(choose(repository, member, target, operator), operator)
    manifest, snapshot = stored.manifest, stored.chosen.snapshot
    project = project_at(manifest, request.folder)
    planned = files.plan_within(stored, ComposeLocation.of(project), mount_limits.of_machine(OwnFiles(), project, ()))
    checks.check_files(stored.chosen, manifest)
    problems = [f"{path} was not restored: it is {why} here" for path, why in planned.declined.items()]
    if not (begun and begun.snapshot == snapshot.id):
        if not (differences := _restore_files(planned, request.shared, checks, operator)):
            STORE_RESTORE.write(
                member.records, StoreRestore(url="", digest="", is_new_cluster=False, snapshot=snapshot.id)
            )
        problems += differences
    variables.restore(manifest, planned.site, operator)
    problems += whole_application.provide(planned, project, operator)
    problems += whole_application.load_dumps(planned, member.records, operator)
    whole_application.create_containers(planned, project, manifest.images.keys(), checks, operator)
    for problem in problems:
        checks.missing(problem)
    for remark in (*stored.chosen.remarks(), *choice.dump_ages(manifest)):
        checks.note(remark)
    RESTORED.write(member.records, Restored(manifest=manifest, ended=snapshot.ended))
    restored, command = [f"the files of {choice.moment(snapshot.began)}"], start_command(project, manifest)
    if checks.is_amiss:
        checks.missing("the application may not fit its files, and was not started")
        return checks.outcome(restored, f"see to what is missing; then: {command} && haop protect --all")
    if not request.starts:
        return checks.outcome(restored, f"once it runs, it may send real mail; to start it: {command}")
    _start(project, manifest, checks, operator)
    return checks.outcome(restored)


def end_rehearsal(member: Member, progress: Progressed, operator: Operator) -> RestoreOutcome:
    """Start a stack that an earlier call has restored. Refuses files that are older than the store's."""
    checks = Preflight(Kind.STACK, operator)
    repository, is_own = repository_of(member), member.step is Step.FILES
    snapshots = choice.of_cluster(restore.list_snapshots(repository, None, operator).snapshots, member.id, None)
    if is_own and any(snapshot.ended > progress.at for snapshot in snapshots):
        raise Refused("the store has later files than the rehearsal", hint=END_REHEARSAL)
    for lack in progress.lacks:
        checks.missing(lack)
    if snapshots and not progress.lacks:  # A cluster without an application has none.
        stored = choose(repository, member, Target(), operator)
        checks.check_files(stored.chosen, stored.manifest)
        _start(project_at(stored.manifest, progress.folder), stored.manifest, checks, operator)
    return RestoreOutcome(kind=Kind.STACK, restored=(), remarks=checks.remarks)


def start_command(project: ComposeProject, manifest: Manifest) -> str:
    """Return the shell command that starts a restored stack, from any folder."""
    command = whole_application.command_to_start(Stack(project), manifest)
    return f"cd {shlex.quote(project.folder)} && {command}" if manifest.has_compose_files else command


def project_at(manifest: Manifest, folder: str) -> ComposeProject:
    """Return a snapshot's Compose project in a folder of this machine. It keeps its name, and so its volumes do."""
    recorded = ComposeProject(**manifest.project)
    if not (manifest.has_compose_files and folder):
        return recorded
    return replace(compose_files.moved(recorded, Path(folder)), name=recorded.name)


def _start(project: ComposeProject, manifest: Manifest, checks: Preflight, progress: Progress) -> None:
    """Start the services that ran at the snapshot, and observe them. Raises `HaopError` if they do not run."""
    if not manifest.running:
        checks.note("it is stopped, as it was at its snapshot", f"to start it: {start_command(project, manifest)}")
        return
    try:
        with other_project.opened(project.name) as docker:  # Docker may wait a minute before its next restart.
            for container in (container for container in docker.containers() if container.state == "restarting"):
                docker.stop(container)
        version.start(project, manifest, progress)
        version.require_running(project, manifest, progress)
    except HaopError as error:
        message = f"its files are back, but the application does not run: {error.message}"
        raise HaopError(message, hint="see why: docker compose logs; then repeat this command") from error
    checks.note("the application runs")


def _restore_files(planned: FileRestore, shared: Collection[str], checks: Preflight, progress: Progress) -> list[str]:
    """Restore the places, and return how they differ from the snapshot.

    Another stack may have brought a shared place back, and may run on it. That place only gets the files that it lacks.
    """
    own = replace(planned, places=[place for place in planned.places if place.mount.location not in shared])
    common = replace(planned, places=[place for place in planned.places if place.mount.location in shared])
    own.require_unused()
    differences = [*own.run(progress)] if own.places else []
    for difference in common.run(progress) if common.places else ():
        checks.note(f"it shares a mount with another stack; {difference}")
    return differences
