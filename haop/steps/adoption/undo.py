"""`haop adopt --undo`: returns to the single container, with all data written since the adoption.

After an adoption by dump the old volume has the data of that time only; the volume of db1 is kept. A service that has
got the cluster's version gets the cluster's data, also after an upgrade: see `destination.py`.
"""

import shutil
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from haop.application import compose_project, database_service, override_file, override_text, stopping
from haop.application.adoption_record import AdoptedVolume, AdoptionRecord
from haop.backup.records import FORMER_RECOVERY_FILES, RECOVERY_FILE
from haop.backup.repository import local_time
from haop.clients.postgres.roles import READER
from haop.core.cluster import Cluster, row_counters
from haop.core.engines.base import ignore_event
from haop.core.operations import down, outage, switchover, up
from haop.core.project import CONFIG, ENV, Project, applied, guard_hold
from haop.core.project.audit import audited
from haop.core.state.records import pairing
from haop.core.state.records.configuration import ORIGINAL_COMPOSE_FILE, TLS_FOLDER
from haop.core.state.records.passwords import SECRETS_FOLDER
from haop.errors import CommandFailed, HaopError, Refused
from haop.migration.readers import layouts
from haop.model.authentication import ADMIN
from haop.model.config import hba, secret_settings
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.hint import Hint
from haop.steps.adoption import destination, dump, placeholder_volume, renamed, rules
from haop.steps.adoption.container import OldContainerClient, connect_client
from haop.steps.adoption.facts import MOVED_NOTE, OldContainer, OldServer
from haop.steps.adoption.unfinished import undone_marker
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK
from haop.system.files import sync_folder
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.upgrade import records

UNDONE_CONFIG, FOLDER_SUFFIX = f"{CONFIG}.undone", ".undone-"


def plan(cluster: Cluster, progress: Progress) -> AdoptionRecord:
    """Check that the adoption can be undone, and return its record.

    Changes nothing, but may pull or build the service's image.

    Raises:
        Refused: the cluster was not adopted, its volume, container or Compose project is gone, or the single
            container could not run on the data.
    """
    root, spec = cluster.project.root, cluster.project.spec
    if not (record := AdoptionRecord.read(root)):
        back = "first return to one machine: haop move --back" if spec.hosts and spec.application.service else None
        raise Refused(f"the cluster in {root} was not made by haop adopt", hint=back)
    if follower := pairing.follower_of(cluster.project.records):
        raise Refused(f"{follower} follows this cluster", hint="first end that: haop follow --stop")
    if (override := record.override) and override_file.is_written(override) and override_file.is_for_hosts(override):
        hint = "first return to this cluster: haop move --back"
        raise Refused(
            f"{override.service} leads to the cluster in {override_file.named_folder(override)}, which has newer data",
            hint=hint,
        )
    if record.override:
        renamed.require_same_folder(record.override, root)
        override_file.require_separable(record.override)
    record = _with_destination(cluster, record, progress)
    if record.returns_old_data:
        with connect_client() as docker:
            if not docker.has_volume(record.taken.volume):
                hint = "create a container on a new volume, and restore a pg_dumpall into it"
                raise Refused(f"the old volume {record.taken.volume} no longer exists", hint=hint)
    if record.released and (running := [*cluster.engine.observe().reachable]):
        message = f"{running[0].name} was started after an interrupted haop adopt --undo, and may have newer data"
        raise Refused(message, hint=Hint("save what you need with pg_dump; then haop down, haop adopt --undo", "adopt"))
    if not record.override:
        with connect_client() as docker:
            try:
                docker.find(record.id)
            except Refused as error:
                hint = "create a container on a new volume, and restore a pg_dumpall into it"
                raise Refused(f"the old container {record.container} no longer exists", hint=hint) from error
    return record


def _with_destination(cluster: Cluster, record: AdoptionRecord, progress: Progress) -> AdoptionRecord:
    spec, adopted = cluster.project.spec, _adopted_version(cluster, record)
    if not record.dump and spec.application.volumes.get("db1") != record.taken.volume:
        hint = Hint(f'give db1 volume = "{record.taken.volume}" in haop.toml again, then: haop up', "up")
        raise Refused(f"db1 no longer has the adopted volume {record.taken.volume}", hint=hint)
    if record.override:
        found = destination.undo_destination(cluster, record, adopted, progress)
        if found != record.destination and (record.released or not record.moved):
            raise Refused(
                f"{record.override.service} has got another version or data directory since the interruption",
                hint=Hint("revert that in your Compose files, then: haop adopt --undo", "adopt"),
            )
        record = replace(record, destination=found)
    elif not record.dump and adopted != str(spec.postgres):
        raise Refused(
            f"{record.container} has PostgreSQL {adopted}, "
            f"and cannot run on data that were upgraded to {spec.postgres}",
            hint=f"for a new container: haop down, then the commands of {MOVED_NOTE} in {record.taken.volume}",
        )
    upgrade = records.read(cluster.project)
    if upgrade and upgrade.has_returned and not record.returns_old_data:  # a standby's volume may have the only copy
        message = f"the nodes still have {upgrade.unused_data}, {upgrade.lost_at_finish}"
        raise Refused(message, hint="delete them first: haop upgrade --finish")
    return record


def _adopted_version(cluster: Cluster, record: AdoptionRecord) -> str:
    if record.dump:
        return record.dump.version
    project = cluster.project
    return str(record.postgres or layouts.first_version(project.events(), project.spec.postgres))


def kept_data(cluster: Cluster, record: AdoptionRecord) -> str | None:
    """Return a sentence that says where `haop upgrade` has left unused data in the volume; None if it has left none."""
    upgrade = records.read(cluster.project)
    if not upgrade or record.returns_old_data:
        return None
    return f"{upgrade.unused_data} stay in the folder {upgrade.folder(new=False)} of {record.returned.volume}"


def keeps_backups(project: Project, record: AdoptionRecord) -> bool:
    """Return whether the single container takes over the cluster's backups and alerts.

    The data from before a dump are too old for `haop protect`. An adoption that never got the data has made no backup.
    """
    has_backups = project.spec.has_archive and (record.moved or record.was_protected)
    return has_backups and not record.returns_old_data


def password_files(root: Path, spec: ClusterSpec) -> list[Path]:
    """Return the files and folders of the project that have passwords or keys."""
    patterns = [ENV, SECRETS_FOLDER.in_project, TLS_FOLDER.in_project, ORIGINAL_COMPOSE_FILE.in_project]
    patterns += [RECOVERY_FILE.in_project, FORMER_RECOVERY_FILES.in_project]
    if rules.shown_settings(spec) != spec.parameters:
        patterns.append(f"{CONFIG}*")
    return [path for pattern in patterns for path in sorted(root.glob(pattern))]


def lost_writes(cluster: Cluster, record: AdoptionRecord) -> str | None:
    """Describe the writes that the undo loses; return None if the old container gets all data."""
    if not (record.dump and record.moved) or record.destination:
        return None
    since = f"every write since {local_time(datetime.fromisoformat(record.dump.since))}"
    return f"{since}; {row_counters.written_rows(cluster, '' if record.released else record.dump.counters)}"


def execute(cluster: Cluster, record: AdoptionRecord, progress: Progress, lost: str | None = None) -> OldServer:
    """Undo the adoption: give the data volume back to the old container, and start that container.

    The standbys are deleted only after the old server answers. Returns the facts about that server.
    `set_folder_aside` completes the undo, unless the container is protected afterwards.

    Raises:
        HaopError: a step failed; the same command resumes from there.
    """
    root, spec = cluster.project.root, cluster.project.spec
    watch = _Outage(cluster, progress).ended_on_error()
    with watch, audited(cluster.project, "adopt --undo") as outcome, connect_client() as docker:
        outcome.detail, outcome.loss = f"{record.container}, volume {record.returned.volume}", lost
        if not record.released:
            if needs_primary := record.moved and (not record.returns_old_data or _others_may_be_primary(cluster)):
                _move_primary_to_adopted_node(cluster, progress)
            with guard_hold.hold(cluster.project):
                if needs_primary and not cluster.may_be_primary("db1"):
                    raise HaopError(
                        "the guard has replaced db1 meanwhile", hint=Hint("repeat it: haop adopt --undo", "adopt")
                    )
                down.down(cluster, progress, volumes=False, report=lambda _: None)
            record = record.save(root, released=True)
        for step in (*dump.STEPS, "client", "rehearsal"):  # of a haop that was killed
            docker.remove_container(f"{spec.name}-adopt-{step}")
        if not record.returns_old_data:
            with progress.step(f"move the data back in {record.returned.volume}"):
                _move_back(cluster, record, docker)
        with progress.step(f"start {record.container}"):
            old, server = _start_single_container(docker, record)
        if AdoptedVolume.of(old.mounts, server.data, server.major) != record.returned:
            raise HaopError(
                f"{old.name} runs, but not on the data in {record.returned.volume}; the standbys are kept",
                hint=Hint(
                    f"mount it at {record.returned.mount} as before, with the same PGDATA; then: haop adopt --undo",
                    "adopt",
                ),
            )
        with progress.step(
            "delete the standbys" if record.returns_old_data else "drop haop's roles, delete the standbys"
        ):
            if not record.returns_old_data:
                secrets = cluster.secrets
                created = next((account.name for account in record.accounts if account.made), None)
                haop_roles = [secrets.replication_user, secrets.rewind_user, secrets.monitor_user, READER, ADMIN]
                haop_roles += [hba.LOADERS] if cluster.project.spec.hba else []
                docker.drop_roles(old, haop_roles, created)
            if record.override:
                docker.remove_volume(placeholder_volume.name(record.override))
            stopping.restore_restart_policies(cluster.project)
            _prepare_deletion(cluster)
            if cluster.project.is_applied or cluster.project.stack.exists():
                cluster.runtime.down(volumes=True, report=lambda _: None)
            if record.dump and not record.moved:
                docker.remove_volume(spec.application.volumes["db1"])
    return server


def set_folder_aside(project: Project) -> Path:
    """Rename the folder of an undone adoption, and return its new path.

    The folder has the user's settings, the passwords of backups and the audit trail; its name must be free again.
    """
    root = project.root
    shutil.rmtree(project.stack, ignore_errors=True)
    (root / CONFIG).rename(root / UNDONE_CONFIG)
    undone = root.rename(root.with_name(f"{root.name}{FOLDER_SUFFIX}{SYSTEM_CLOCK.now():%Y%m%dT%H%M%S}"))
    sync_folder(undone)
    sync_folder(undone.parent)
    return undone


class _Outage(outage.Outage):
    """Ends the outage of a failed undo: starts the cluster or, once the volume is released, the single container."""

    def cause(self) -> str | None:
        if not (record := self._record_unless_cluster_has_data()):
            return super().cause()
        with connect_client() as docker:
            found = docker.of_service(record.override) if record.override else {"Id": record.id}
            old = docker.find(found["Id"]) if found else None
        return None if old and old.running and not old.managed_by_haop else f"{record.container} is stopped"

    def start(self) -> None:
        if not (record := self._record_unless_cluster_has_data()):
            try:
                super().start()
            finally:  # after that: it needs the cluster's network
                database_service.start(self.cluster, self.progress)
            return
        with connect_client() as docker, self.progress.step(f"start {record.container}"):
            docker.require_no_server(record.returned)
            if not record.returns_old_data:
                _move_back(self.cluster, record, docker)
            _start_single_container(docker, record)

    def result(self) -> str:
        where = record.container if (record := self._record_unless_cluster_has_data()) else "the cluster"
        return f"{super().result()}, in {where}; to go on: haop adopt --undo"

    def remedy(self) -> str:
        return (
            Hint("remove the cause, then: haop adopt --undo", "adopt")
            if self._record_unless_cluster_has_data()
            else super().remedy()
        )

    def _record_unless_cluster_has_data(self) -> AdoptionRecord | None:
        """Return the adoption record if the cluster has released the data or never got them; else None."""
        record = AdoptionRecord.read(self.project.root)
        return record if record and (record.released or not record.moved) else None


def _prepare_deletion(cluster: Cluster) -> None:
    """Restore a missing `haop.toml` or `.env` to the project folder, and mark the adoption as undone.

    The applied configuration may be the last to have the passwords of the backups.
    """
    project = cluster.project
    applied.restore_missing_files(project.root, {name: project.text(name).encode() for name in (CONFIG, ENV)})
    if project.records != project.dot_haop and (marker := undone_marker(project)):
        with tolerated("an older copy of the folder will not know of the undo", OSError):
            state_file.replace(marker, b"")


def _others_may_be_primary(cluster: Cluster) -> bool:
    return any(cluster.may_be_primary(node.name) for node in cluster.project.spec.nodes if node.name != "db1")


def _move_back(cluster: Cluster, record: AdoptionRecord, docker: OldContainerClient) -> None:
    spec = cluster.project.spec
    slots = [*(node.slot for node in spec.nodes), *spec.sidecar_slots]
    settings = {**secret_settings.resolved(spec.parameters, cluster.secrets.values), "listen_addresses": "*"}
    if record.override:
        settings["port"] = str(override_text.port(record.override.text))
    try:
        docker.move_back(node_image(spec), record, slots, dump.settings_text(settings))
    except Refused as error:  # the volume is unchanged
        record.save(cluster.project.root, released=False)
        again = (
            Hint("haop up, then haop adopt --undo", "adopt", "up")
            if record.moved
            else "complete the adoption, then undo it"
        )
        raise HaopError(error.message, hint=again) from error


def _move_primary_to_adopted_node(cluster: Cluster, progress: Progress) -> None:
    status = cluster.engine.observe()
    if not status.primary and [node.name for node in status.nodes if cluster.may_be_primary(node.name)] == ["db1"]:
        return  # it has the newest data, and may be unable to start
    if not status.primary or (status.primary.name != "db1" and not status.streams("db1")):
        status = up.up(cluster, progress).status
    if not status.primary or status.primary.name != "db1":
        switchover.execute(cluster, switchover.plan(cluster, "db1"), progress, ignore_event)


def _start_single_container(docker: OldContainerClient, record: AdoptionRecord) -> tuple[OldContainer, OldServer]:
    if override := record.override:
        override_file.remove(override)
        with suppress(HaopError):  # unless the endpoint has replaced it; Compose would not restore its policy
            docker.start(record.id, record.restart)
        try:
            compose_project.start(override.project, override.service)
        except CommandFailed as error:
            raise HaopError(
                error.message, hint=Hint("remove the cause, then complete it: haop adopt --undo", "adopt")
            ) from error
    else:
        docker.start(record.id, record.restart)
    if override:
        return docker.await_server(override.service, Path(override.project.folder))
    return docker.await_server(record.id)
