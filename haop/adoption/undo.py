"""`haop adopt --undo`: returns to the single container, with all data written since the adoption.

After an adoption by dump the old volume has the data of that time only; the volume of db1 is kept. A service that has
got the cluster's version gets the cluster's data, also after an upgrade: see `destination.py`.
"""

import re
import shutil
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from haop.adoption import destination, dump, placeholder_volume, renamed, rules
from haop.adoption.container import OldContainerClient, connect_client
from haop.adoption.facts import NOTE, OldContainer, OldServer
from haop.adoption.unfinished import undone_marker
from haop.application import compose_project, database_service, override_file, override_text, stopping
from haop.application.adoption_record import AdoptedVolume, AdoptionRecord
from haop.backup.repository import local_time
from haop.cluster import Cluster, row_counters
from haop.engines.base import ignore_event
from haop.errors import CommandFailed, HaopError, Refused
from haop.model.authentication import ADMIN
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.hint import Hint
from haop.operations import down, outage, switchover, up
from haop.postgres.roles import READER
from haop.project import CONFIG, ENV, applied, guard_hold
from haop.project.audit import audited
from haop.state.core import pairing
from haop.state.core.configuration import ORIGINAL_COMPOSE_FILE, TLS_FOLDER
from haop.state.core.passwords import SECRETS_FOLDER
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK
from haop.system.files import sync_folder
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.upgrade import records as upgrades


def plan(cluster: Cluster, progress: Progress) -> AdoptionRecord:
    """The adoption to undo. Changes nothing, but may pull or build the service's image.

    Raises:
        Refused: the cluster was not adopted, its volume, container or Compose project is gone, or the single
            container could not run on the data.
    """
    root, spec = cluster.project.root, cluster.project.spec
    if not (state := AdoptionRecord.read(root)):
        back = "first return to one machine: haop move --back" if spec.hosts and spec.application.service else None
        raise Refused(f"the cluster in {root} was not made by haop adopt", hint=back)
    if follower := pairing.follower_of(cluster.project.records):
        raise Refused(f"{follower} follows this cluster", hint="first end that: haop follow --stop")
    if (lines := state.override) and override_file.is_written(lines) and override_file.is_for_hosts(lines):
        hint = "first return to this cluster: haop move --back"
        raise Refused(
            f"{lines.service} leads to the cluster in {override_file.named_folder(lines)}, which has newer data",
            hint=hint,
        )
    if state.override:
        renamed.require_same_folder(state.override, root)
    state = _with_destination(cluster, state, progress)
    if state.returns_old_data:
        with connect_client() as docker:
            if not docker.has_volume(state.taken.volume):
                hint = "create a container on a new volume, and restore a pg_dumpall into it"
                raise Refused(f"the old volume {state.taken.volume} no longer exists", hint=hint)
    if state.released and (running := [*cluster.engine.observe().reachable]):
        message = f"{running[0].name} was started after an interrupted haop adopt --undo, and may have newer data"
        raise Refused(message, hint=Hint("save what you need with pg_dump; then haop down, haop adopt --undo", "adopt"))
    if not state.override:
        with connect_client() as docker:
            try:
                docker.find(state.id)
            except Refused as error:
                hint = "create a container on a new volume, and restore a pg_dumpall into it"
                raise Refused(f"the old container {state.container} no longer exists", hint=hint) from error
    return state


def _with_destination(cluster: Cluster, state: AdoptionRecord, progress: Progress) -> AdoptionRecord:
    spec, adopted = cluster.project.spec, _adopted_version(cluster, state)
    if not state.dump and spec.application.volumes.get("db1") != state.taken.volume:
        hint = Hint(f'give db1 volume = "{state.taken.volume}" in haop.toml again, then: haop up', "up")
        raise Refused(f"db1 no longer has the adopted volume {state.taken.volume}", hint=hint)
    if state.override:
        found = destination.find(cluster, state, adopted, progress)
        if found != state.destination and (state.released or not state.moved):
            raise Refused(
                f"{state.override.service} has got another version or data directory since the interruption",
                hint=Hint("revert that in your Compose files, then: haop adopt --undo", "adopt"),
            )
        state = replace(state, destination=found)
    elif not state.dump and adopted != str(spec.postgres):
        raise Refused(
            f"{state.container} has PostgreSQL {adopted}, and cannot run on data that were upgraded to {spec.postgres}",
            hint=f"for a new container: haop down, then the commands of {NOTE} in {state.taken.volume}",
        )
    upgrade = upgrades.read(cluster.project)
    if upgrade and upgrade.has_returned and not state.returns_old_data:  # a standby's volume may have the only copy
        message = f"the nodes still have {upgrade.unused_data}, {upgrade.lost_at_finish}"
        raise Refused(message, hint="delete them first: haop upgrade --finish")
    return state


def _adopted_version(cluster: Cluster, state: AdoptionRecord) -> str:
    if state.dump:
        return state.dump.version
    project = cluster.project
    # Only for the record of an older release, which lacks `postgres`.
    upgraded_from = (
        int(found[1])
        for event in project.events()
        if event.action == "upgrade" and (found := re.match(r"from PostgreSQL (\d+)", event.detail or ""))
    )
    return str(state.postgres or next(upgraded_from, project.spec.postgres))


def kept_data(cluster: Cluster, state: AdoptionRecord) -> str | None:
    """The data from before an upgrade that stay in the volume; None if there are none."""
    upgrade = upgrades.read(cluster.project)
    if not upgrade or state.returns_old_data:
        return None
    return f"{upgrade.unused_data} stay in the folder {upgrade.folder(new=False)} of {state.returned.volume}"


def password_files(root: Path, spec: ClusterSpec) -> list[Path]:
    """The files and folders of the project that have passwords or keys."""
    patterns = [ENV, SECRETS_FOLDER.in_project, TLS_FOLDER.in_project, ORIGINAL_COMPOSE_FILE.in_project]
    if rules.shown_settings(spec) != spec.parameters:
        patterns.append(f"{CONFIG}*")
    return [path for pattern in patterns for path in sorted(root.glob(pattern))]


def lost_writes(cluster: Cluster, state: AdoptionRecord) -> str | None:
    """What the old container will not have; None if it gets all data."""
    if not (state.dump and state.moved) or state.destination:
        return None
    since = f"every write since {local_time(datetime.fromisoformat(state.dump.since))}"
    return f"{since}; {row_counters.written_rows(cluster, '' if state.released else state.dump.counters)}"


def execute(cluster: Cluster, state: AdoptionRecord, progress: Progress, lost: str | None = None) -> Path:
    """Return the volume to the old container. The standbys are deleted only after the old server answers.

    Returns:
        The new name of the project's folder.

    Raises:
        HaopError: a step failed; the same command resumes from there.
    """
    root, spec = cluster.project.root, cluster.project.spec
    watch = _Outage(cluster, progress).ended_on_error()
    with watch, audited(cluster.project, "adopt --undo") as outcome, connect_client() as docker:
        outcome.detail, outcome.loss = f"{state.container}, volume {state.returned.volume}", lost
        if not state.released:
            if needs_primary := state.moved and (not state.returns_old_data or _others_may_be_primary(cluster)):
                _move_primary_to_adopted_node(cluster, progress)
            with guard_hold.hold(cluster.project):
                if needs_primary and not cluster.may_be_primary("db1"):
                    raise HaopError(
                        "the guard has replaced db1 meanwhile", hint=Hint("repeat it: haop adopt --undo", "adopt")
                    )
                down.down(cluster, progress, volumes=False, report=lambda _: None)
            state = state.save(root, released=True)
        for step in (*dump.STEPS, "client", "rehearsal"):  # of a haop that was killed
            docker.remove_container(f"{spec.name}-adopt-{step}")
        if not state.returns_old_data:
            with progress.step(f"move the data back in {state.returned.volume}"):
                _move_back(cluster, state, docker)
        with progress.step(f"start {state.container}"):
            old, server = _start(docker, state)
        if AdoptedVolume.of(old.mounts, server.data, server.major) != state.returned:
            raise HaopError(
                f"{old.name} runs, but not on the data in {state.returned.volume}; the standbys are kept",
                hint=Hint(
                    f"mount it at {state.returned.mount} as before, with the same PGDATA; then: haop adopt --undo",
                    "adopt",
                ),
            )
        with progress.step(
            "delete the standbys" if state.returns_old_data else "drop haop's roles, delete the standbys"
        ):
            if not state.returns_old_data:
                secrets = cluster.secrets
                created = next((account.name for account in state.accounts if account.made), None)
                own = (secrets.replication_user, secrets.rewind_user, secrets.monitor_user, READER, ADMIN)
                docker.drop_roles(old, own, created)
            if state.override:
                docker.remove_volume(placeholder_volume.name(state.override))
            stopping.restore_restart_policies(cluster.project)
            _prepare_deletion(cluster)
            if cluster.project.is_applied or cluster.project.stack.exists():
                cluster.runtime.down(volumes=True, report=lambda _: None)
            if state.dump and not state.moved:
                docker.remove_volume(spec.application.volumes["db1"])
    # The folder has the user's settings, the passwords of backups and the audit trail; its name must be free again.
    shutil.rmtree(cluster.project.stack, ignore_errors=True)
    (root / "haop.toml").rename(root / "haop.toml.undone")
    undone = root.rename(root.with_name(f"{root.name}.undone-{SYSTEM_CLOCK.now():%Y%m%dT%H%M%S}"))
    sync_folder(undone)
    sync_folder(undone.parent)
    return undone


class _Outage(outage.Outage):
    """The cluster starts again until it has released the volume; from then on only the single container may."""

    def cause(self) -> str | None:
        if not (state := self._without_cluster()):
            return super().cause()
        with connect_client() as docker:
            found = docker.of_service(state.override) if state.override else {"Id": state.id}
            old = docker.find(found["Id"]) if found else None
        return None if old and old.running and not old.managed_by_haop else f"{state.container} is stopped"

    def start(self) -> None:
        if not (state := self._without_cluster()):
            try:
                super().start()
            finally:  # after that: it needs the cluster's network
                database_service.start(self.cluster, self.progress)
            return
        with connect_client() as docker, self.progress.step(f"start {state.container}"):
            docker.require_no_server(state.returned)
            if not state.returns_old_data:
                _move_back(self.cluster, state, docker)
            _start(docker, state)

    def result(self) -> str:
        where = state.container if (state := self._without_cluster()) else "the cluster"
        return f"{super().result()}, in {where}; to go on: haop adopt --undo"

    def remedy(self) -> str:
        return (
            Hint("remove the cause, then: haop adopt --undo", "adopt") if self._without_cluster() else super().remedy()
        )

    def _without_cluster(self) -> AdoptionRecord | None:
        """The record, unless the cluster has the data."""
        state = AdoptionRecord.read(self.project.root)
        return state if state and (state.released or not state.moved) else None


def _prepare_deletion(cluster: Cluster) -> None:
    """The applied copy may be the last one with the passwords of the backups."""
    project = cluster.project
    applied.restore(project.root, {name: project.text(name).encode() for name in (CONFIG, ENV)})
    if project.records != project.dot_haop and (marker := undone_marker(project)):
        with tolerated("an older copy of the folder will not know of the undo", OSError):
            state_file.replace(marker, b"")


def _others_may_be_primary(cluster: Cluster) -> bool:
    return any(cluster.may_be_primary(node.name) for node in cluster.project.spec.nodes if node.name != "db1")


def _move_back(cluster: Cluster, state: AdoptionRecord, docker: OldContainerClient) -> None:
    spec = cluster.project.spec
    slots = [*(node.slot for node in spec.nodes), *(s for each in spec.sidecars.values() for s in each.slots)]
    settings = {**spec.parameters, "listen_addresses": "*"}
    if state.override:
        settings["port"] = str(override_text.port(state.override.text))
    try:
        docker.move_back(node_image(spec), state, slots, dump.settings_text(settings))
    except Refused as error:  # the volume is unchanged
        state.save(cluster.project.root, released=False)
        again = (
            Hint("haop up, then haop adopt --undo", "adopt", "up")
            if state.moved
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


def _start(docker: OldContainerClient, state: AdoptionRecord) -> tuple[OldContainer, OldServer]:
    if compose_override := state.override:
        override_file.remove(compose_override)
        with suppress(HaopError):  # unless the endpoint has replaced it; Compose would not restore its policy
            docker.start(state.id, state.restart)
        try:
            compose_project.start(compose_override.project, compose_override.service)
        except CommandFailed as error:
            raise HaopError(
                error.message, hint=Hint("remove the cause, then complete it: haop adopt --undo", "adopt")
            ) from error
    else:
        docker.start(state.id, state.restart)
    if compose_override:
        return docker.await_server(compose_override.service, Path(compose_override.project.folder))
    return docker.await_server(state.id)
