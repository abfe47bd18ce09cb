"""From a protected container to a cluster, and back: folder, repository, store, alerts and audit trail stay.

Each way stops one stack, converts the project's files, and starts the other stack. `haop.toml` is written last, and
decides what an interrupted command finds.
"""

import logging
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from haop.application import exposure
from haop.application.adoption_record import Account, AdoptionRecord
from haop.backup import folder
from haop.backup.config import Archive
from haop.clients.docker import orphans
from haop.clients.docker.containers import Containers
from haop.clients.postgres import replication
from haop.clients.postgres.roles import READER
from haop.core.cluster import Cluster
from haop.core.operations import down
from haop.core.operations.init import Protection
from haop.core.operations.status import Assessment
from haop.core.project import (
    CONFIG,
    ENV,
    STACK,
    Project,
    applied,
    env_file,
    load,
    load_folder,
    location,
    locks,
    private_folder,
    unfinished,
)
from haop.core.project.audit import record as record_event
from haop.core.state import declarations
from haop.core.state.record import DOT_HAOP, Deleted
from haop.core.state.records.configuration import ADOPTION, TLS_FOLDER
from haop.core.state.records.passwords import SECRETS_FOLDER
from haop.errors import HaopError, Refused
from haop.features import sidecar_kinds, sidecars_with_data
from haop.model import container_health
from haop.model.config import reading
from haop.model.config.container import IMAGE_PREFIX, NODE
from haop.model.config.spec import ClusterSpec
from haop.model.settings import ARCHIVE
from haop.steps.adoption import adopt, undo
from haop.steps.adoption import plan as adoption_plan
from haop.steps.adoption.container import connect_client
from haop.steps.adoption.facts import Additions, AdoptionPlan, OldContainer
from haop.steps.protect import command, conversion, plan, setup
from haop.steps.protect.client import ContainerClient
from haop.steps.protect.records import Verdict
from haop.system import state_file
from haop.system.programs import defer_signals
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_LOG = logging.getLogger(__name__)
_CATCH_UP_SECONDS = 60.0
_HOLD_WAL = "SELECT lsn FROM pg_create_physical_replication_slot('haop_adoption', true, true)"
_DROP_SLOT = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = 'haop_archive'"


@dataclass(frozen=True, slots=True)
class Undone:
    """A cluster that has given its data back to the single container."""

    project: Project
    record: AdoptionRecord

    @property
    def root(self) -> Path:
        """The path that the project's folder had before the undo."""
        return self.project.root.with_name(self.project.root.name.partition(undo.FOLDER_SUFFIX)[0])


def protection_of(spec: ClusterSpec) -> Protection:
    """Return the repository of a project, and whether it has alerts, for a plan."""
    archive = spec.sidecars.get(Archive.name)
    repository = archive.repository if isinstance(archive, Archive) else None
    return Protection(backup=repository, alerts="on" if spec.notify else None)


def find_folder(reference: str, base: Path, directory: Path | None) -> Path | None:
    """Return the folder that protects the container, or did until its adoption: `base`, one in it, or `directory`."""
    for place in (base / (directory or ""), *sorted(each.parent for each in base.glob(f"*/{CONFIG}"))):
        root = place.resolve()
        with suppress(Refused), connect_client() as docker:  # another container's, or the plan reports it
            if root in location.protected_projects(root.parent):
                found = docker.find(reference, root.parent if place == base else base)
                if plan.protects(root, found):
                    return root
            elif (root / CONFIG).exists() and (record := AdoptionRecord.read(root)) and record.was_protected:
                if reference != (record.override and record.override.service):
                    record.require_named(docker.find(reference, base).name)
                return root
    return None


def examine(cluster: Cluster) -> Additions:
    """Return what an adoption must not take for the user's own. Refuses a container with other data."""
    project, secrets = cluster.project, cluster.secrets
    unfinished.require_allowed(project, "adopt", changing=True)
    command.require_running(cluster)
    _refuse_other_data(cluster)
    own = command.additions(command.runtime_of(cluster).server.client())
    roles = (
        secrets.admin_user,
        secrets.replication_user,
        secrets.monitor_user,
        READER,
        *command.cluster_roles(own, secrets),
    )
    return Additions(roles, own.settings)


def of_protected(adoption: AdoptionPlan, chosen: Mapping[str, str]) -> AdoptionPlan:
    """Mark a plan as that of a protected container. The passwords that an earlier adoption chose stay in `.env`."""
    roles = {"POSTGRES_PASSWORD": "postgres", "DATABASE_PASSWORD": adoption.spec.owner}
    valid = (key for key, password in chosen.items() if adoption.environment.get(key) == password)
    earlier = (Account(name=roles[key], made=False, password_key=key) for key in valid)
    return replace(adoption, was_protected=True, accounts=tuple(dict.fromkeys((*adoption.accounts, *earlier))))


def _refuse_other_data(cluster: Cluster) -> None:
    assert cluster.project.spec.container
    for finding in container_health.assess(cluster.project.spec.container, cluster.engine.observe()):
        if finding.code == "other-data":
            raise Refused(finding.message, hint=finding.hint)


def execute(
    root: Path, adoption: AdoptionPlan | AdoptionRecord, progress: Progress, passwords: Sequence[str]
) -> Assessment:
    """Adopt a protected container. If that fails, and the cluster does not have the data, protect it again."""
    before = load_folder(root)
    if isinstance(adoption, AdoptionPlan):
        with locks.hold_project(before, "adopt"):
            _require_own_data(Cluster.of(before), progress)
    try:
        with ExitStack() as wal:
            if isinstance(adoption, AdoptionPlan):
                adoption = _become_cluster(Cluster.of(load_folder(root)), adoption, progress, wal)
            return adopt.execute(root, adoption, progress, passwords)
    except (HaopError, OSError, KeyboardInterrupt) as error:
        warning = f"there may be no backups and alerts (see: haop -C {root} status)"
        with defer_signals(), tolerated(warning, HaopError, OSError), locks.hold_project(load(root), "adopt"):
            if _protect_again(before, progress):
                error.add_note("the container is protected as before")
        raise


def _require_own_data(cluster: Cluster, progress: Progress) -> None:
    if command.runtime_of(cluster).server.examine(again=True).verdict is Verdict.UNKNOWN:
        cluster, _ = command.resume(cluster, progress)  # only the backup service can read the repository
    if why := command.other_data(cluster):
        _refuse_other_data(cluster)
        raise Refused(f"haop protect --accept-data: {why}", hint="complete it: haop protect --accept-data")


def _become_cluster(cluster: Cluster, adoption: AdoptionPlan, progress: Progress, wal: ExitStack) -> AdoptionRecord:
    """Remove the services of the protected container, and write the files of the cluster."""
    files = conversion.for_cluster(cluster.project, adoption_plan.project_files(adoption))
    with tolerated("the backups may lack the WAL of the adoption's time"):
        wal.enter_context(_holding_wal(cluster))
    project, containers = cluster.project, command.runtime_of(cluster).stack.containers
    with locks.hold_project(project, "adopt"), defer_signals():
        down.down(cluster, progress, volumes=False, report=lambda _: None)
        for name in orphans.find(containers, project.spec.name) - {*sidecars_with_data()}:
            orphans.remove(containers, project.spec.name, name)
        containers.untag(f"{IMAGE_PREFIX}{project.spec.name}")
        applied.delete(project)
        record = adoption.first_record().save(project.root)
        _write(project.root, files)
        exposure.carry_out(project.root, adoption.secrets)
    return record


@contextmanager
def _holding_wal(cluster: Cluster) -> Iterator[None]:
    """Keep the WAL that the archive lacks. The slot ends with this process, so that it cannot fill the disk."""
    with cluster.connected(NODE) as session:
        session.execute("SET idle_session_timeout = 0")
        ((kept_from,),) = session.execute(_HOLD_WAL)
        wait_until(
            lambda: replication.has_sent(session, ARCHIVE, kept_from),
            deadline=_CATCH_UP_SECONDS,
            waiting_for="the archive",
        )
        yield


def _protect_again(before: Project, progress: Progress) -> bool:
    """Protect the container after a failed adoption. Return False if the cluster has the data."""
    cluster, record = Cluster.of(load(before.root)), AdoptionRecord.read(before.root)
    if record and not cluster.project.spec.container:
        if record.moved and (not record.released or cluster.project.is_applied):
            return False
        cluster = _abandon(cluster, record, before)
    ADOPTION.remove(before.dot_haop)
    return bool(command.resume(cluster, progress)[1].status.sender(ARCHIVE))


def _abandon(cluster: Cluster, record: AdoptionRecord, before: Project) -> Cluster:
    """Remove a cluster that has no data, and return the container's project. Fails first unless the server answers."""
    inside = _client(cluster, record)
    planned = plan.spec_of(inside.container, before.spec.name, inside.docker.query_catalogue(inside.container), None)
    inside.sql(_DROP_SLOT)
    adopt.remove_resources(cluster, record)
    files = conversion.for_container(load_folder(before.root), record, planned)
    _write(before.root, files | ({CONFIG: before.config} if before.spec.container else {}))
    cluster = Cluster.of(load(before.root))
    command.drop_cluster_roles(inside, cluster.secrets)
    return cluster


def remove_additions(cluster: Cluster, record: AdoptionRecord) -> None:
    """Remove the rules, settings and group of `haop protect` from the container of an undone adoption."""
    with tolerated(f"{record.container} keeps the rules and settings of haop protect"):
        inside = _client(cluster, record)
        inside.sql(_DROP_SLOT)  # of an adoption that was killed before it moved the data
        setup.remove(inside, cluster.secrets)


def _client(cluster: Cluster, record: AdoptionRecord) -> ContainerClient:
    return ContainerClient(
        Containers(cluster.project.spec.name, None), record.container, cluster.secrets.admin_password
    )


def plan_after_undo(root: Path, record: AdoptionRecord) -> tuple[Undone, plan.Plan, dict[str, str]]:
    """Return what `go_on` needs to protect the container to which `haop adopt --undo` has just given the data.

    Raises:
        Refused: the container cannot be protected, or the folder's configuration is not valid.
    """
    undone, override = Undone(load_folder(root), record), record.override
    with connect_client() as docker:
        found = docker.find(override.service, Path(override.project.folder)) if override else docker.find(record.id)
    return undone, *plan_return(undone, found, None)


def has_returned(project: Project) -> bool:
    """Return whether the project is that of a protected container whose adoption was undone.

    The folder also stays after `haop protect --undo`, whose deletion is then the later event.
    """
    actions = (event.action for event in project.newest_events() if event.outcome == "done")
    undos = (action for action in actions if action in {"adopt --undo", "down --volumes"})
    return bool(project.spec.container) and next(undos, None) == "adopt --undo"


def complete_return(root: Path, progress: Progress) -> tuple[Cluster, Assessment]:
    """Do what `go_on` does after it has written `haop.toml`; safe to repeat."""
    with locks.hold_project(project := load(root), "protect"):
        if record := AdoptionRecord.read(root):
            _delete_leftovers(root)  # Only now: by these files, commands have found the cluster's folder.
            record_event(project, "protect", record.container, node=NODE)
            ADOPTION.remove(project.dot_haop)
        return command.resume(Cluster.of(project), progress)


def find_undone(found: OldContainer, base: Path, name: str | None) -> Undone | None:
    """Return the container's last undone cluster in `base`, if that had backups of the container's major version."""
    configs = base.resolve().glob(f"*{undo.FOLDER_SUFFIX}*/{undo.UNDONE_CONFIG}")
    for config in sorted(configs, key=lambda each: each.parent.suffix, reverse=True):
        record = AdoptionRecord.read(config.parent)
        if not (record and record.container == found.name and (config.parent / ENV).exists()):
            continue
        try:
            text = reading.read_text(location.require_trusted(config.parent) / config.name)
            spec = ClusterSpec.from_toml(reading.parse(text), sidecar_kinds())
        except (OSError, ValueError) as error:
            raise Refused(f"{config}: {error}", hint="correct that file, or move its folder away") from error
        if Archive.name in spec.sidecars and name in {None, spec.name} and str(spec.postgres) == found.version:
            return Undone(Project(config.parent, spec, config=text), record)
    return None


def plan_return(undone: Undone, found: OldContainer, database: str | None) -> tuple[plan.Plan, dict[str, str]]:
    """Return the plan and the files with which the container takes over the backups of its undone cluster."""
    former, secrets = undone.project, undone.project.secrets()
    if undone.root != former.root and undone.root.exists():
        raise Refused(f"{undone.root} is in the way of {former.root.name}", hint="move it away")
    planned = plan.examine(found, undone.root, database, former.spec)
    roles = (secrets.replication_user, secrets.monitor_user)
    inside = ContainerClient(Containers(former.spec.name, None), found.id)
    server, own = inside.docker.query_catalogue(found), command.additions(inside)
    if taken := [name for name in roles if server.role(name) and name not in own.roles]:
        hint = f"drop the role if the undo has left it; else write another name into {former.root / ENV}"
        raise Refused(f"{found.name} has a role {taken[0]}, whose name haop needs", hint=hint)
    folder.require_mounted(Cluster.of(former))
    for path in inside.shell('ls -d "$PGDATA"/*/global "$PGDATA"/*/*/global 2>/dev/null || true').splitlines():
        message = "%s in %s has old data of a restore or an upgrade; every backup includes them until you delete them"
        _LOG.warning(message, path.removesuffix("/global"), found.name)
    return replace(planned, roles=roles), conversion.for_container(former, undone.record, planned.spec)


def go_on(
    undone: Undone, planned: plan.Plan, files: Mapping[str, str], progress: Progress
) -> tuple[Cluster, Assessment]:
    """Turn the folder of an undone cluster into the project of the protected container, and start its services."""
    former = undone.project
    with defer_signals():
        if former.root == undone.root:  # A folder that was set aside has that copy already.
            mode = (former.root / CONFIG).stat().st_mode & 0o777
            state_file.replace(former.root / undo.UNDONE_CONFIG, former.config, mode=mode)
        private_folder.settle(former.root)
        # Until haop.toml is replaced, the same command opens the cluster again, and needs its passwords for that.
        removed = env_file.values(former.text(ENV)).keys() - env_file.values(files[ENV]).keys()
        for_both = env_file.with_values_of(files[ENV], former.text(ENV), [*removed])
        _write_environment(former.root, {**files, ENV: for_both})
        _write_config(former.root, files[CONFIG])
        _write_environment(former.root, files)
        former.root.rename(undone.root)
        exposure.carry_out(undone.root, planned.secrets)
    return complete_return(undone.root, progress)


def _write(root: Path, files: Mapping[str, str]) -> None:
    """Replace the project's files, and delete what only the stopped stack has needed."""
    private_folder.settle(root)
    _delete_leftovers(root)
    _write_environment(root, files)
    _write_config(root, files[CONFIG])


def _delete_leftovers(root: Path) -> None:
    for occasion in (Deleted.WITH_DATA, Deleted.WITH_ALL_DATA):
        declarations.delete(root / DOT_HAOP, occasion)
    for entry in (SECRETS_FOLDER, TLS_FOLDER):
        entry.remove(root / DOT_HAOP)
    shutil.rmtree(root / STACK, ignore_errors=True)


def _write_environment(root: Path, files: Mapping[str, str]) -> None:
    _replace_keeping_mode(root / f"{ENV}.example", files[f"{ENV}.example"])
    state_file.replace((root / ENV).resolve(), files[ENV], mode=0o600)


def _write_config(root: Path, text: str) -> None:
    """Replace `haop.toml`, which decides from then on whether the project is a cluster or a protected container."""
    _replace_keeping_mode(root / CONFIG, text)


def _replace_keeping_mode(path: Path, text: str) -> None:
    former = (file for file in (path, path.with_name(f"{path.name}.undone")) if file.exists())
    state_file.replace(path.resolve(), text, mode=next((file.stat().st_mode & 0o777 for file in former), 0o644))
